//! The configuration and the keys of `electrode archive`. Both may change while it runs.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::Result;
use electrode_client::GroupKey;
use electrode_config::Config;
use electrode_replica::StatusReport;
use electrode_wire::{Key, Keys};

use crate::member::{config_and_keys, known_addresses};

pub(super) struct Access {
    config_file: Option<PathBuf>,
    key_file: Option<PathBuf>,
    config: Config,
    keys: Keys,
    pub(super) addresses: Vec<SocketAddr>,
    /// Why the files couldn't be read the last time.
    error: Option<String>,
}

impl Access {
    pub(super) fn read(config_file: Option<PathBuf>, key_file: Option<PathBuf>) -> Result<Access> {
        let (config, keys) = config_and_keys(config_file.clone(), key_file.as_deref())?;
        Ok(Access {
            addresses: known_addresses(&config)?,
            config_file,
            key_file,
            config,
            keys,
            error: None,
        })
    }

    /// Reads the files again, and returns whether they have changed. Wrong ones are logged and ignored.
    pub(super) fn reload(&mut self) -> bool {
        let reloaded = self.try_reload().map_err(|error| format!("{error:#}"));
        let error = reloaded.clone().err();
        if let Some(error) = error.as_ref().filter(|_| error != self.error) {
            eprintln!("warning: {error}; the earlier configuration and keys stay in use");
        }
        self.error = error;
        reloaded == Ok(true)
    }

    fn try_reload(&mut self) -> Result<bool> {
        let (config, keys) = config_and_keys(self.config_file.clone(), self.key_file.as_deref())?;
        let old = (&self.config.replicas, self.config.encrypt, self.keys);
        if (&config.replicas, config.encrypt, keys) == old {
            return Ok(false);
        }
        (self.addresses, self.config, self.keys) = (known_addresses(&config)?, config, keys);
        eprintln!("reloaded the configuration and the keys");
        Ok(true)
    }

    /// Follows names whose addresses have changed.
    pub(super) fn resolve_again(&mut self) {
        if let Ok((addresses, _)) = self.config.resolve_known() {
            self.addresses = addresses;
        }
    }

    /// The key that most of these replicas accept, and whether any does. A report is not
    /// authenticated, so it can switch encryption on, but not off.
    pub(super) fn key_for(&self, reports: &[&StatusReport]) -> (GroupKey, bool) {
        let accepting = |key: &Key| {
            let accepts = |it: &&&StatusReport| match *key == Key::UNKEYED {
                true => it.keys.is_empty(),
                false => it.keys.contains(&key.name()),
            };
            reports.iter().filter(accepts).count()
        };
        let is_better = |other: &Key| accepting(other) > accepting(&self.keys.own);
        let key = self.keys.other.filter(is_better).unwrap_or(self.keys.own);
        let is_required = reports.iter().any(|it| it.encryption == "required");
        let encrypts = self.config.encrypt || is_required && key != Key::UNKEYED;
        (GroupKey { key, encrypts }, accepting(&key) > 0)
    }
}

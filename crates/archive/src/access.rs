//! The configuration and the keys of `electrode archive`. Both may change while it runs.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Result;
use electrode_client::GroupKey;
use electrode_config::{Config, Resolver};
use electrode_replica::StatusReport;
use electrode_replica::query::{Answer, ask_group};
use electrode_wire::{ClientKey, Key, Keys};

/// Reads the configuration and the keys from their files.
pub type Load = Box<dyn Fn() -> Result<(Config, Keys)>>;

fn resolver(config: &Config) -> Result<Resolver> {
    let resolver = Resolver::new(config)?;
    for failure in resolver.failures() {
        log!("warning: {failure}");
    }
    Ok(resolver)
}

/// The configuration and the keys by which an archiver reaches its group.
pub struct Access {
    load: Load,
    config: Config,
    keys: Keys,
    pub(super) addresses: Vec<SocketAddr>,
    /// Why the files couldn't be read the last time.
    error: Option<String>,
}

impl Access {
    /// Reads the files for the first time.
    pub fn read(load: Load) -> Result<Access> {
        let (config, keys) = load()?;
        Ok(Access {
            addresses: resolver(&config)?.addresses(),
            load,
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
            log!("warning: {error}; the earlier configuration and keys stay in use");
        }
        self.error = error;
        reloaded == Ok(true)
    }

    fn try_reload(&mut self) -> Result<bool> {
        let (config, keys) = (self.load)()?;
        let old = (&self.config.replicas, self.config.encrypt, self.keys);
        if (&config.replicas, config.encrypt, keys) == old {
            return Ok(false);
        }
        (self.addresses, self.config, self.keys) = (resolver(&config)?.addresses(), config, keys);
        log!("reloaded the configuration and the keys");
        Ok(true)
    }

    /// Follows names whose addresses have changed.
    pub(super) fn resolve_again(&mut self) {
        let before = std::mem::take(&mut self.addresses);
        self.addresses = Resolver::starting_from(&self.config, before).refresh();
    }

    /// The status of the group at these addresses. During a rotation the replicas may accept only the second key.
    pub(super) fn status(
        &self,
        addresses: &[SocketAddr],
        timeout: Duration,
    ) -> Result<Vec<Answer>> {
        let ask = |key| ask_group(addresses, ClientKey::of_group(key).as_ref(), timeout);
        let answers = ask(self.keys.own)?;
        let needs_key =
            |answer: &Answer| answer.report.as_ref().is_ok_and(|report| report.needs_key);
        match self.keys.other {
            Some(other) if answers.iter().any(needs_key) => Ok(ask(other)?),
            _ => Ok(answers),
        }
    }

    /// The key that most of these replicas accept, and whether any does. A report is not
    /// authenticated, so it can switch encryption on, but not off.
    pub(super) fn key_for(&self, reports: &[&StatusReport]) -> (GroupKey, bool) {
        let accepting = |key: &Key| {
            let accepts = |it: &&&StatusReport| match *key == Key::UNKEYED {
                true => it.keys.is_empty() && !it.needs_key,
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

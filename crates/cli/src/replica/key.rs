//! The group's keys: from the named file, the service manager's credentials, or the file beside the configuration.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use electrode::Config;
use electrode_replica::key_files::read_group_keys;
use electrode_wire::{Key, Keys};

use super::credentials::{GROUP_KEY, named_or_secret};
use crate::arguments::config_path;

/// Loads a configuration, and lets `--group-key-file` or the credential take the place of the key beside it.
pub(crate) fn load_config(file: Option<PathBuf>, named: Option<&Path>) -> Result<Config> {
    let mut config = Config::load(config_path(file))?;
    config.key_file = named_or_secret(&named.map(Path::to_owned), GROUP_KEY).or(config.key_file);
    Ok(config)
}

/// The keys of a configuration from [`load_config`], or none.
pub(crate) fn group_keys(config: &Config) -> Result<Keys> {
    let Some(file) = &config.key_file else {
        return Ok(Key::UNKEYED.into());
    };
    let shown = file.display();
    let keys = read_group_keys(file).with_context(|| format!("the group key file {shown}"))?;
    // A credential's directory protects it.
    let is_credential = file.parent() == super::credentials::directory().as_deref();
    if !is_credential
        && file
            .metadata()
            .is_ok_and(|metadata| metadata.mode() & 0o077 != 0)
    {
        tracing::warn!(
            "{shown} holds the group key, and other users can read it: chmod 600 {shown}"
        );
    }
    let is_text = |key: &Key| (key.0.iter()).all(|byte| byte.is_ascii_graphic() || *byte == b' ');
    if keys.other.iter().chain([&keys.own]).any(is_text) {
        tracing::warn!(
            "the group key is 16 characters of text, and anyone who sees a packet can test guesses: rotate to a key from \
             `electrode keygen`"
        );
    }
    Ok(keys)
}

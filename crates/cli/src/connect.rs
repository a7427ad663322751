//! The client of a group, for the commands that ask one.

use std::path::PathBuf;

use anyhow::Context;
use electrode::{Client, ClientKey, Config};

use crate::arguments::{client_key, config_path};

/// A client of the group that these options name.
///
/// # Errors
/// The configuration or the key is wrong, or the system provides no sockets.
pub(crate) fn connect(
    config: Option<&PathBuf>,
    key_file: Option<&PathBuf>,
) -> anyhow::Result<Client> {
    let config = Config::load(config_path(config.cloned()))?;
    crate::cluster::client(&config, key_for(&config, key_file)?.as_ref())
}

/// The key that the options name.
///
/// # Errors
/// It is wrong, or there is none and the configuration needs one.
pub(crate) fn key_for(
    config: &Config,
    key_file: Option<&PathBuf>,
) -> anyhow::Result<Option<ClientKey>> {
    let key = client_key(key_file.cloned())?;
    if key.is_some() || !config.encrypt {
        return Ok(key);
    }
    let beside = config.key_file.as_ref().context(
        "the configuration says `encrypt`: copy the file group-key beside it, or give a key with --client-key-file",
    )?;
    Ok(Some(electrode::read_group_key(beside)?))
}

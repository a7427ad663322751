//! Who may use the replica's own port.

use std::path::Path;
use std::sync::Arc;

use electrode_client::EncryptionError;
use electrode_driver::NOWHERE;
use electrode_wire::cipher::IS_BUILT;
use electrode_wire::{ClientKeys, Key};

use super::Process;
use crate::error::RunError;
use crate::{Options, key_files};

/// What status and the log say while the native port gets round the Redis port's users.
pub const OPEN_PORT: &str = "Redis clients need a password, but anyone can read and write all data at the native \
    port; close it with a group key and --require-client-key";

/// Refuses settings that would protect nothing, and a port that other machines could use without a key.
pub(super) fn check(options: &Options) -> Result<(), RunError> {
    if options.encrypt && !IS_BUILT {
        return Err(EncryptionError::NotBuilt.into());
    }
    let has_key = options.keys.own != Key::UNKEYED;
    if options.encrypt && !has_key {
        return Err(RunError::NoGroupKey("`encrypt` in the configuration"));
    }
    if options.require_client_key && !has_key {
        return Err(RunError::NoGroupKey("requiring a client key"));
    }
    if options.encrypt || options.require_client_key || options.insecure {
        return Ok(());
    }
    let mut members = options
        .replicas
        .iter()
        .filter(|address| **address != NOWHERE);
    match members.find(|address| !address.ip().to_canonical().is_loopback()) {
        Some(address) => Err(RunError::OpenPort(*address)),
        None => Ok(()),
    }
}

/// The keys of clients in this file, or why there are none. `None`: clients need no key.
pub(super) fn read_client_keys(
    file: Option<&Path>,
    is_required: bool,
) -> Result<Option<Arc<ClientKeys>>, String> {
    let read = file.map(key_files::read_client_keys).transpose();
    let mut keys = read.map_err(|error| error.to_string())?;
    if is_required {
        keys.get_or_insert_default().anyone = false;
    }
    Ok(keys.map(Arc::new))
}

impl Process<'_> {
    /// Users and keys can change while the replica runs.
    pub(super) fn look_at_access(&mut self) {
        let is_open = self.driver.door().is_open_to_anyone();
        let is_bypassed = is_open && self.port.as_ref().is_some_and(|it| it.has_users());
        if !std::mem::replace(&mut self.linux.bypasses_users, is_bypassed) && is_bypassed {
            tracing::warn!("{OPEN_PORT}");
        }
    }
}

//! Reports to the embedding program how far the replica has executed its log.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use electrode_driver::{Driver, Encryption};
use electrode_vr::{Context, ReplicaId};
use electrode_wire::Key;

/// The replica after a turn of its event loop.
#[derive(Clone, Copy, Debug)]
pub struct Progress<'a> {
    /// The number and the times of the last executed op.
    pub last: Context,
    /// This replica's index.
    pub index: ReplicaId,
    /// Each member's address, by index.
    pub addresses: &'a [SocketAddr],
    /// The group's key.
    pub key: Key,
    /// Whether a client has to encrypt.
    pub encrypts: bool,
}

/// Receives the progress after each turn, on the replica's thread.
#[derive(Clone)]
pub struct OnProgress(pub Arc<dyn Fn(Progress<'_>) + Send + Sync>);

impl OnProgress {
    pub(crate) fn report(&self, driver: &Driver<'_>) {
        let door = driver.door();
        self.0(Progress {
            last: driver.core().last_executed(),
            index: door.index(),
            addresses: door.addresses(),
            key: door.keys().own,
            encrypts: door.encryption() != Encryption::Off,
        });
    }
}

impl fmt::Debug for OnProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OnProgress")
    }
}

//! Reports to the embedding program how far the replica has executed its log.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use electrode_driver::{Driver, Encryption};
use electrode_vr::{Context, OpNumber, ReplicaId, Status};
use electrode_wire::Key;

/// The replica after a turn of its event loop.
#[derive(Clone, Copy, Debug)]
pub struct Progress<'a> {
    /// The number and the times of the last executed op.
    pub last: Context,
    /// Whether it has caught up with its group since its start. Until then it may be replaying old ops.
    pub has_caught_up: bool,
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

/// Makes the reports.
pub(crate) struct ProgressWatch {
    subscriber: OnProgress,
    /// The end of the log when the replica first took part.
    first_end: Option<OpNumber>,
    has_caught_up: bool,
}

impl ProgressWatch {
    pub(crate) fn new(subscriber: OnProgress) -> ProgressWatch {
        ProgressWatch {
            subscriber,
            first_end: None,
            has_caught_up: false,
        }
    }

    pub(crate) fn report(&mut self, driver: &Driver<'_>) {
        let core = driver.core();
        let (status, _) = core.status_and_view();
        if !self.has_caught_up && status == Status::Normal && !core.is_catching_up() {
            // A later view may have a shorter log.
            let end = core.op().min(*self.first_end.get_or_insert(core.op()));
            self.has_caught_up = core.commit() >= end;
        }
        let door = driver.door();
        self.subscriber.0(Progress {
            last: core.last_executed(),
            has_caught_up: self.has_caught_up,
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

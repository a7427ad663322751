//! The Redis server with its sockets, as the replica's event loop serves it.

use std::os::fd::{AsFd, OwnedFd};

pub use rustix::event::epoll::EventFlags;

/// A Redis server and its sockets. Its descriptor is readable while one of them needs attention.
pub trait RedisPort: electrode_driver::LocalClient + AsFd {
    /// The descriptor is readable. The next poll looks at the sockets.
    fn on_readable(&mut self);
    /// It may add edge-triggered connections to the replica's epoll, each with its number plus `base`. That saves
    /// a system call for each wake-up.
    ///
    /// # Errors
    /// It can't add to the epoll.
    fn share_epoll(&mut self, epoll: OwnedFd, base: u64) -> std::io::Result<()>;
    /// Whether other threads bring its input at present. Polling would take their processor, and make their batches smaller.
    fn uses_threads(&self) -> bool {
        false
    }
    /// Such a connection has changed.
    fn on_client(&mut self, id: u64, flags: EventFlags);
    /// Takes no further command from now on. Returns whether its clients have all their replies, or have had time
    /// enough. That time is short if it `delays_save` of a state that no other replica keeps.
    fn drain(&mut self, delays_save: bool) -> bool;
    /// Whether its clients have to authenticate.
    fn has_users(&self) -> bool;
    /// Brings its report of a cluster up to date.
    fn report_cluster(&mut self, report: &mut Option<crate::ClusterReport>);
    /// What it adds to `/metrics`.
    fn metrics(&self) -> Vec<crate::Metric>;
}

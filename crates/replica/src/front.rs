//! A front with sockets of its own, served in the replica's event loop.

use std::os::fd::{AsFd, OwnedFd};

pub use rustix::event::epoll::EventFlags;

/// A front whose descriptor is readable while one of its sockets needs attention.
pub trait Front: electrode_driver::Front + AsFd {
    /// The descriptor is readable. The next poll looks at the sockets.
    fn on_readable(&mut self);
    /// It may add edge-triggered connections to the replica's epoll, each with its number plus `base`. That saves
    /// a system call for each wake-up.
    fn share_epoll(&mut self, _epoll: OwnedFd, _base: u64) {}
    /// Such a connection has changed.
    fn on_client(&mut self, _id: u64, _flags: EventFlags) {}
    /// Takes no further command from now on. Returns whether its clients have all their replies, or have had time
    /// enough.
    fn drain(&mut self) -> bool;
    /// Whether its clients have to authenticate.
    fn has_users(&self) -> bool {
        false
    }
    /// Brings its report of a cluster up to date.
    fn report_cluster(&mut self, _report: &mut Option<crate::ClusterReport>) {}
    /// What it adds to `/metrics`.
    fn metrics(&self) -> Vec<crate::Metric> {
        Vec::new()
    }
}

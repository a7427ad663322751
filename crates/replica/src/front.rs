//! A front with sockets of its own, served in the replica's event loop.

use std::os::fd::AsFd;

/// A front whose descriptor is readable while one of its sockets needs attention.
pub trait Front: electrode_driver::Front + AsFd {
    /// The descriptor is readable. The next poll looks at the sockets.
    fn on_readable(&mut self);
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

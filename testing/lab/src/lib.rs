//! Test tools around a local group (`electrode-local`): faults on links and disks.

#![forbid(unsafe_code)]

mod faults;

pub use electrode_local::*;
pub use faults::{FaultCounts, Faults, HostFaults, Link};

/// True for root. Otherwise reports the calling test as skipped, since `what` needs root.
#[must_use]
pub fn root_or_skip(what: &str) -> bool {
    electrode_testkit::require(is_root(), &format!("{what} needs root"))
}

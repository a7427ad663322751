//! Test tools around a local group (`electrode-local`): faults on links and disks.

#![forbid(unsafe_code)]

mod disk;
mod fake;
mod faults;
mod group;
mod ingress;
mod memory_limit;
mod process;
mod procfs;
mod wait;
mod watch;

pub use disk::{Disk, Frozen, Full, Slow};
pub use electrode_local::*;
pub use fake::{FakeGroup, Trouble};
pub use faults::{FaultCounts, Faults, HostFaults, Link};
pub use group::TestGroup;
pub use ingress::attach_first_at_ingress;
pub use memory_limit::MemoryLimit;
pub use process::ran_in_own_process;
pub use wait::{patience, slowness, wait_for, wait_until};
pub use watch::{Kernel, Seen, Watch};

/// True for root. Otherwise reports the calling test as skipped, since `what` needs root.
#[must_use]
pub fn root_or_skip(what: &str) -> bool {
    electrode_testkit::require(is_root(), &format!("{what} needs root"))
}

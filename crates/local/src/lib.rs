//! Network namespaces on one machine: hosts and links.
//!
//! A [`Lab`] is a switch and any number of [`Host`]s, each in a network namespace of its own with
//! one interface `eth0`. The demo, the benchmarks and the tests run real replicas in them. All
//! parts of a lab are gone when it is dropped, and also when its process is interrupted or killed:
//! a keeper process outlives it just long enough.
//!
//! A lab never touches the machine's own interfaces, routes or settings, and kills only processes
//! that run in its namespaces.

#![forbid(unsafe_code)]

mod child;
mod disk;
mod error;
mod guard;
mod host;
mod ip;
mod keeper;
mod leftovers;
mod namespace;
mod program;
mod switch;

pub use child::Child;
pub use disk::{Disk, Frozen, Full, Slow};
pub use error::LabError;
pub use guard::{has_time_namespaces, is_root};
pub use host::{Host, HostOptions};
pub use keeper::clean_on_signals;
pub use leftovers::sweep;
pub use program::Loaded;
pub use switch::Lab;

//! Network namespaces on one machine: hosts and links.
//!
//! A [`Lab`] is a switch and any number of [`Host`]s, each in a network namespace of its own with
//! one interface `eth0`. The demo, the benchmarks and the tests run real replicas in them. All
//! parts of a lab are gone when it is dropped, and also when its process is interrupted or killed:
//! a keeper process outlives it just long enough.
//!
//! A [`Group`] runs replica processes on a lab's hosts.
//!
//! A lab never touches the machine's own interfaces, routes or settings, and kills only processes
//! that run in its namespaces.

#![forbid(unsafe_code)]

mod child;
mod claim;
pub mod cpu;
mod error;
mod group;
mod guard;
mod host;
mod ip;
mod keeper;
mod launch;
mod leftovers;
mod namespace;
mod program;
mod switch;

pub use child::Child;
pub use error::LabError;
pub use group::{Group, PORT, State, are_ready, is_ready};
pub use guard::{has_time_namespaces, is_root};
pub use host::{Host, HostOptions};
pub use keeper::clean_on_signals;
pub use launch::Launch;
pub use leftovers::sweep;
pub use program::Loaded;
pub use switch::Lab;

//! Tools for testing your state machine. They need the feature `testing`:
//!
//! ```toml
//! [dev-dependencies]
//! electrode = { version = "0.2", features = ["testing"] }
//! ```
//!
//! - [`Simulation`] runs it in Electrode's deterministic simulator, through crashes, partitions,
//!   checkpoints and restores. It finds divergence, incomplete snapshots and panics, and with
//!   [`Simulation::upgrade`] the mistakes of a rolling upgrade.
//! - [`Group`] runs real replicas on threads of the test, for the code around the state machine.

mod group;
mod simulation;

pub use group::{Group, GroupError};
pub use simulation::{Failure, FailureKind, Random, Report, Simulation};

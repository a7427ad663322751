//! The checkpoints and the committed log of a running group, as files in a directory (docs/operating/archive.md).
//!
//! This crate is internal to Electrode: its API may change with every release.

mod access;
mod follower;
mod listing;
mod manifest;
mod metrics;
mod moment;
mod reader;
mod record;
mod replicas;
mod writer;

pub use access::{Access, Load};
pub use follower::{Settings, run as follow};
pub use listing::{Filter, print as list};
pub use metrics::Metrics;
pub use moment::{Moment, Place};
pub use reader::{Archive as Reader, warn_of_quota};

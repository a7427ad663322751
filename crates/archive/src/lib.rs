//! The checkpoints and the committed log of a running group, as files in a directory (docs/operating/backups.md).
//!
//! This crate is internal to Electrode: its API may change with every release.

/// Logs a line. The thread of a cluster's shard starts it with its name.
macro_rules! log {
    ($($text:tt)*) => {
        match std::thread::current().name().filter(|name| name.starts_with("shard")) {
            Some(shard) => eprintln!("{shard}: {}", format_args!($($text)*)),
            None => eprintln!($($text)*),
        }
    };
}

mod access;
mod cluster;
mod cut;
mod follower;
mod listing;
mod manifest;
mod metrics;
mod moment;
mod reader;
mod record;
mod replaced;
mod replicas;
mod writer;

pub use access::{Access, Load};
pub use cluster::{
    ClusterSettings, is_of_cluster, list as list_cluster, parts, run as follow_cluster,
};
pub use cut::{Cut, cut, cut_before};
pub use follower::{Settings, run as follow};
pub use listing::{Filter, print as list};
pub use metrics::Metrics;
pub use moment::{Moment, Place, Places};
pub use reader::{Archive as Reader, warn_of_quota};
pub use replaced::{
    earlier_archives, is_being_renewed, is_of_other_groups, latest_moments, renew, set_aside,
};

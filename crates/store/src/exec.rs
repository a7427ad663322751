//! Executes ops on the data, and saves and restores it.

pub(crate) mod batch;
pub(crate) mod cost;
pub(crate) mod eviction;
mod keys;
pub(crate) mod listing;
pub(crate) mod machine;
pub(crate) mod measurement;
pub(crate) mod migrated;
pub(crate) mod quota;
pub(crate) mod reload;
pub(crate) mod shared_string;
pub(crate) mod snapshot;
pub(crate) mod spool;

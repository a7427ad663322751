//! State machines to replicate: [`Null`], which echoes, and [`Kv`], a key-value store that also
//! executes Redis's data commands.
//!
//! | what | where |
//! | --- | --- |
//! | keys and values in memory | `data` |
//! | the commands, a file for each family | [`commands`]; a row of their table is a [`command`] |
//! | ops, snapshots, the quota | `exec`; the Redis server's ops are in [`batch`] |
//! | the settings in the state | [`settings`], [`users`] |
//! | slots, and their moves between groups | [`cluster`] |
//! | following another server | [`follow`] |
//! | the commands for a Redis that follows this store | [`delta`] |
//! | RDB files and DUMP payloads | [`rdb`] |

#![forbid(unsafe_code)]

pub mod batch;
pub mod cluster;
pub mod command;
pub mod commands;
mod data;
pub mod delta;
mod exec;
pub mod follow;
#[doc(hidden)]
pub mod lazy_free;
pub mod lookups;
pub mod null;
pub mod rdb;
pub mod settings;
pub mod stopwatch;
pub mod users;
pub mod watch;

pub use data::defrag::Pass as Defragmentation;
pub use electrode_store_api::{
    Compare, KvOp, KvResult, KvTxn, TxnResult, answer, error_kind, kv, level, pipeline, slot,
};
pub use exec::batch::{Mark, Stage, attempt_of};
pub use exec::eviction::Policy;
pub use exec::listing::{Write, op_before};
pub use exec::machine::Kv;
pub use exec::measurement::{Measurement, Voter};
pub use exec::reload::Reload;
pub use exec::shared_string::SharedString;
pub use exec::spool::Spool;
pub use null::Null;

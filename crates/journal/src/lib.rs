//! The files of a replica: its promise, and in disk mode its log. This crate says which bytes are
//! written to which files, and what a start makes of the files that it finds.
//!
//! It does no I/O of its own. [`Files`] is the file system: a directory in a replica, and one that
//! forgets unsynced bytes ([`forgetful`]) in tests and in the simulator. The driver decides when to
//! write, and which messages wait for it.

#![forbid(unsafe_code)]

mod ahead;
pub mod author;
mod backlog;
mod checkpoint;
mod disk_log;
mod error;
mod files;
pub mod forgetful;
mod format;
mod format_1;
mod log_writer;
mod mark;
mod migration;
mod opening;
mod pace;
mod pieces;
mod promise;
mod promise_writer;
mod read_only;
mod record;
mod replay;
mod rewrite;
pub mod saved;
#[doc(hidden)]
pub mod sources;
#[doc(hidden)]
pub mod space;
pub mod stopped;
mod tail_copy;
#[cfg(test)]
mod tests;
mod witness;

pub use checkpoint::{CheckpointWriter, TEMPORARY};
pub use disk_log::{DiskLog, Identity};
pub use error::DiskError;
pub use files::Files;
pub use format::{FORMAT, FORMAT_WITH_XXH3, release_of, written_by_another};
pub use log_writer::{Checkpointer, LogWriter, Written};
pub use mark::{Mark, Marker, TRUST};
pub use opening::{Opened, Opening};
pub use promise::{Kept, PROMISE, PromiseFile, Promised, promised, read_promise};
pub use promise_writer::PromiseStep;
pub use read_only::ReadOnly;
pub use replay::Found;
pub use tail_copy::{CopyFault, CopyId, CopyName, TailCopy};
pub use witness::Check;

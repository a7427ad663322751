//! The state machine that the command replicates: the store, with what Redis adds to it
//! (docs/internals/redis-port.md).
//!
//! | what | where |
//! | --- | --- |
//! | the store, with long ops on other threads | [`Machine`] |
//! | Lua scripts, which the primary runs | [`scripts`] |
//! | users and their permissions | [`acl`] |
//! | settings and users in the replicated state | [`settings`] |
//! | the commands that the store doesn't execute | [`table`] |

#![forbid(unsafe_code)]

pub mod acl;
pub mod clock;
mod headroom;
mod job;
mod machine;
mod overgrowth;
pub mod scripts;
pub mod settings;
mod spill;
pub mod table;
pub mod time_slice;

pub use headroom::Resident;
pub use job::{Job, Workers};
pub use machine::Machine;
pub use spill::Spools;

/// The version of Redis whose commands the server has. Client libraries choose their commands by it.
pub const REDIS_VERSION: &str = "7.4.0";

/// The longest command or transaction, in bytes.
pub const MAX_COMMAND_BYTES: usize = 128 << 20;

//! The load generator.
//!
//! - [`bench`](mod@bench) is `electrode bench`: thousands of sessions on one thread and one socket, in a closed
//!   or an open loop, with verified replies and histograms.
//! - [`Load`] runs in the background while its caller injects faults. It drives any [`Connection`]
//!   (the client library, Redis, etcd) in a closed loop, and keeps the times of each request.

#![forbid(unsafe_code)]

mod background;
pub mod bench;
mod replies;
mod statistics;

pub use background::{Connection, Load, Outcome};
pub use replies::Replies;
pub use statistics::{median, quantile};

//! The send path: datagrams, and TCP streams for long messages (docs/internals/transport.md).
//!
//! To the protocol a stream is one more way for a message to be late or lost. The caller owns the
//! [`Sockets`], the [`Wire`] and the clock. A client has an [`Endpoint`]. A replica has [`Streams`], and
//! sends by datagram whatever they don't take.
//!
//! A stream carries messages in one direction, exactly as datagrams have them. In the other direction go
//! little-endian words: a greeting, a challenge, and from then on the number of bytes received.
//!
//! This crate is internal to Electrode: its API may change with every release.

#![forbid(unsafe_code)]

mod backoff;
mod cargo;
mod clients;
mod endpoint;
mod incoming;
mod lanes;
mod outgoing;
mod sockets;
mod streams;
mod wire;

pub use cargo::{Cargo, rank};
pub use clients::{CLIENT_BACKLOG_BYTES, CLIENT_STREAMS};
pub use endpoint::Endpoint;
pub use outgoing::{BACKLOG_BYTES, Frame};
pub use sockets::{Event, Id, Sockets};
pub use streams::{Counts, PENDING, Route, Streams};
pub use wire::{TooLong, Wire, send_all};

/// Nanoseconds in a millisecond.
const MS: u64 = 1_000_000;

/// The first word that a replica writes to a new connection.
const GREETING: u64 = u64::from_le_bytes(*b"ELCTSTR1");

/// How long a connection may take until it is a stream, in nanoseconds.
const HANDSHAKE: u64 = 2000 * MS;

/// In place of an acknowledgement, the receiver's reply to a message that offers GMAC.
const TAKES_GMAC: u64 = u64::MAX;

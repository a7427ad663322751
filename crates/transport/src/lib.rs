//! TCP streams for long messages between replicas (docs/internals/transport.md, "Streams").
//!
//! To the protocol a stream is one more way for a message to be late or lost. The caller owns the
//! [`Sockets`] and the clock, and sends by datagram whatever [`Streams::route`] doesn't take.
//!
//! A stream carries messages in one direction, exactly as datagrams have them. In the other direction go
//! little-endian words: a greeting, a challenge, and from then on the number of bytes received.
//!
//! This crate is internal to Electrode: its API may change with every release.

#![forbid(unsafe_code)]

mod cargo;
mod incoming;
mod outgoing;
mod sockets;
mod streams;

pub use cargo::Cargo;
pub use outgoing::{BACKLOG_BYTES, Frame};
pub use sockets::{Event, Id, Sockets};
pub use streams::{Counts, PENDING, Route, Streams};

/// Nanoseconds in a millisecond.
const MS: u64 = 1_000_000;

/// The first word that a replica writes to a new connection.
const GREETING: u64 = u64::from_le_bytes(*b"ELCTSTR1");

/// How long a connection may take until it is a stream, in nanoseconds.
const HANDSHAKE: u64 = 2000 * MS;

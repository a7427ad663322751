//! Cuts long messages into parts. No datagram of ours is longer than a packet: a longer message
//! goes in parts, each with a header and a check of its own.
//!
//! [`Parts`] does this for one process. It cuts messages that are too long and remembers them for a
//! while, joins the parts that arrive, asks for missing ones, and sends exactly those again. It has
//! no socket and no clock: datagrams and times go in, and datagrams come out of [`Parts::poll`].
//! Replicas, clients, tools and the simulator all use it.
//!
//! | what | where |
//! | --- | --- |
//! | the longest packet for each path | `paths` |
//! | one message that is arriving, and those of all senders | `assembly`, `pool` |
//! | messages that were sent lately, for receivers that lack a part | `sent` |
//! | parts that wait, so that a burst doesn't flood its receiver | `queue` |
//!
//! Replicas and clients never get into each other's way. Messages between replicas have pools, and
//! a memory of sent messages, of their own. Those between replicas and clients are apart, since
//! anybody may send them.

#![forbid(unsafe_code)]

mod assembly;
mod parts;
mod paths;
mod pool;
mod queue;
mod sent;

pub use parts::{Bounds, Counts, Parts, Refused, Whole};
pub use paths::{FULL_IPV4, FULL_IPV6, SMALL, full_packet};

/// Nanoseconds in a microsecond and in a millisecond.
const US: u64 = 1_000;
const MS: u64 = 1_000_000;

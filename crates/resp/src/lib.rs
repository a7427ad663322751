//! Redis's protocol in front of a group: existing programs speak to it by their client libraries.
//!
//! [`Connection`] is a client's connection without I/O: the protocol (RESP2, RESP3 and inline
//! commands), users, and the commands that concern the connection itself. It passes all others to
//! the group's store (`electrode_apps`), those that arrived together as one op. [`Server`] runs
//! connections over TCP on threads of its own, and shares one session of the client library between
//! all of them.

#![forbid(unsafe_code)]

pub mod call;
mod clients;
mod connection;
pub mod encode;
mod group;
mod hub;
pub mod parser;
#[cfg(test)]
mod real_redis;
pub mod room;
mod scripts;
mod server;
mod service;
mod stream;
mod table;
#[cfg_attr(not(feature = "tls"), path = "no_tls.rs")]
pub mod tls;
pub mod users;

pub use connection::{Connection, Step};
pub use server::{Server, StartError};
pub use service::{REDIS_VERSION, Service, Settings};

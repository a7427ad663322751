//! Client library: sessions, retries and deadlines.
//!
//! [`Session`] is the client's half of the protocol, without I/O or clock. [`Client`] runs one over
//! UDP on smol. Every request ends at its deadline at the latest, and an error says whether the
//! operation may have been executed.

#![forbid(unsafe_code)]

mod admin_socket;
mod client;
pub mod datagrams;
pub mod encryption;
mod error;
mod load;
pub mod membership;
mod routes;
pub mod session;
pub mod state_reader;
#[doc(hidden)]
pub mod tcp;
pub mod train;
#[doc(hidden)]
pub mod unbatched;

pub use admin_socket::{AdminReply, AdminSocket};
pub use client::{Client, ConnectError, Options, Reader};
pub use electrode_config::Resolver;
pub use electrode_wire::ClientKey;
pub use encryption::{EncryptionError, GroupKey};
pub use error::RequestError;
pub use membership::{Membership, MembershipError};
pub use session::Session;
pub use state_reader::StateReader;

//! Sockets: real ones, with TLS, and those of the simulator.

#[cfg(feature = "tls")]
mod certificate;
pub mod memory;
pub(crate) mod server;
#[cfg_attr(not(feature = "tls"), path = "net/no_tls.rs")]
pub mod tls;

//! Sockets: real ones, with TLS, and those of the simulator.

#[cfg(feature = "tls")]
mod certificate;
pub mod linux;
pub mod memory;
#[cfg_attr(not(feature = "tls"), path = "net/no_tls.rs")]
pub mod tls;

//! Replicas and clients on a network in memory.

mod clients;
mod net;
mod streams;

//! The store through Redis's protocol, beside Valkey with two replicas.
//!
//! Valkey answers a write before its replicas have it. With `WAIT 1 0` behind the write one of them
//! has it, as with a group of three.

pub(crate) mod cluster;
pub(crate) mod commands;
mod connections;
pub(crate) mod follower;
pub(crate) mod footprint;
pub(crate) mod gain;
pub(crate) mod links;
pub(crate) mod memory;
pub(crate) mod moving;
pub(crate) mod production;
pub(crate) mod reads;
pub(crate) mod resync;
mod servers;
pub(crate) mod spec;
pub(crate) mod zones;

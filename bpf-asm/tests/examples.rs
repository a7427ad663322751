//! Tests the examples for XDP on the harness with prepared packets, and in the kernel, where the
//! results have to be the same. The other examples are attached to their hooks.

pub(crate) mod attached;
pub(crate) mod frames;
pub(crate) mod harness;
mod helpers;
mod kernel;

//! Tests each feature of the typed builder in the kernel: aya loads the programs, BPF_PROG_TEST_RUN
//! runs them, and the results are compared with the expected ones.
//!
//! These tests need root, and print a notice without it.

mod arithmetic;
mod assignments;
mod atomics;
mod calls;
mod content;
mod contexts;
mod control;
mod functions;
mod globals;
mod helpers;
pub(crate) mod kernel;
mod large;
mod maps;
mod packets;
mod refused;
mod timers;
mod types;
mod warnings;

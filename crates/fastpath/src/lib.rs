//! Electrode's fast path: the eBPF programs, the maps that they share with user space, and user
//! space's half of the protocol between them ([`host`]). The rules that they keep are in
//! docs/internals/fast-path.md (R1 to R18).

#![forbid(unsafe_code)]

pub mod abi;
pub mod counters;
pub mod host;
pub mod programs;

//! The reference interpreter. It runs programs in plain Rust, without root, and is stricter than
//! the kernel.
//!
//! A [`Machine`] has the state that CPUs share: maps, programs, clock, random numbers. A [`Run`] is
//! one program on one virtual CPU. It can be stepped, so a test can interleave runs with each other
//! and with user space in any order. Most tests need less: see [`harness`](crate::harness).
//!
//! Registers and stack slots hold numbers, or pointers with a region and an offset ([`Value`]);
//! pointers have no numeric address. If a program breaks a rule of the verifier *on the path
//! taken*, the run ends with a [`Fault`]. The rules cover reads of unwritten registers and stack
//! bytes, bounds, null pointers, look-ups that were not compared with null, packet pointers from
//! before a helper that moved the packet, pointers that leak, and records left open. The kernel
//! lets privileged programs leak addresses; the interpreter doesn't.
//!
//! Differences from a kernel: memory is sequentially consistent; an LRU map evicts exactly the
//! least recently used entry; a bloom filter has no false positives; the unwritten bytes of a
//! reserved record keep their old content.

pub(crate) mod arithmetic;
mod context;
mod cpu;
mod event;
mod execute;
mod fault;
mod frame;
mod helper;
mod image;
mod machine;
mod map;
mod memory;
mod packet;
mod route;
mod run;
mod state;
mod timer;
mod value;

use context::Context;
pub use cpu::{MAX_TAIL_CALLS, MAY_GOTO_ROUNDS};
pub use event::EventInput;
pub use fault::{Fault, FaultKind, Place};
pub use frame::{MAX_FRAMES, STACK_BYTES};
pub use image::{LoadError, MAX_INSNS};
pub use machine::{MAX_CPUS, Machine, Map, ProgramId};
pub use map::{Errno, MAX_MAP_BYTES, MapError, RingRecord};
pub use packet::{
    Checksum, HEADROOM, Input, MAX_PACKET_BYTES, Output, OutputKind, SkbInput, XDP_LINEAR_BYTES,
    XdpInput,
};
pub use route::{DEFAULT_MTU, Route, RouteAnswer};
pub use run::{Access, MAX_TRACE_STEPS, Point, Progress, Run, Step};
pub use state::{DEFAULT_BUDGET, MAX_PRINTED_LINES};
pub use value::{Pointer, Region, Value};

/// The parts of the interpreter that other engines of this crate use.
#[cfg(feature = "rbpf")]
pub(crate) mod internals;

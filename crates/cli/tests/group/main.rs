//! Real groups under faults: the shipped binary, a network namespace per replica, and the programs
//! in the kernel.
//!
//! Every test needs root, and prints a notice without it. The tests run one at a time, because each
//! needs the whole machine. The rules (R1 to R10) are those of `docs/internals/fast-path.md`.

mod backup;
mod chaos;
mod clocks;
mod counter;
mod group;
mod in_parts;
mod interface;
mod keys;
mod kill;
mod load;
mod members;
mod mixed;
mod network;
mod pause;
mod replacement;
mod sizes;
mod transfer;

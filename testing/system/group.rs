//! Real groups under faults: the shipped binary, a network namespace per replica, and the programs
//! in the kernel.
//!
//! Every test needs root. The rules (R1 to R18) are those of `docs/internals/fast-path.md`.

mod absent_names;
mod backup;
mod bad_links;
mod clocks;
mod counter;
mod encryption;
mod firewall;
mod harness;
mod hooks;
mod in_parts;
mod interface;
mod keys;
mod kill;
mod load;
mod loading;
mod members;
mod mixed;
mod names;
mod network;
mod pause;
mod pod;
mod replacement;
mod restored_numbers;
mod sizes;
mod streams;
mod transfer;
mod vanished_files;
mod whole_requests;

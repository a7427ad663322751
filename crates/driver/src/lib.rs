//! The driver runs the protocol core. It decides the order of inputs (ring, socket, disk, quorum
//! slots, tick), carries out each effect, and looks at the kernel's part before the thread sleeps.
//!
//! It has no socket, no disk, no clock and no programs: those are a [`System`]'s. In the replica
//! the system is Linux. The simulator has network cards, disks and clocks of its own, and watches
//! through the same trait. So the simulated code is the code that ships. The driver is generic over
//! the system: in the shipped replica nothing is dispatched at run time, and hooks that do nothing
//! cost nothing.
//!
//! The driver and its system share the work as follows:
//!
//! - **Turns.** The driver decides about the turn, its rounds, and which input comes before which.
//!   The system says whether socket or disk have something, and receives the batch.
//! - **Effects.** The driver carries out every effect, step by step: which messages leave before a
//!   promise, which wait for one, what a fence waits for, which slots are free. The system has the
//!   encoded datagrams on their way, the promise's file and the log, and the programs that go on
//!   meanwhile.
//! - **Time.** The driver decides when to read the clock, and has every deadline that is a
//!   replica's. The system has the clock.
//! - **Messages.** The driver has decoding, admission, clients' addresses and the envelope
//!   ([`Door`]). The system has bytes; one without bytes gives messages.
//! - **Fast path.** The driver decides when fence, arm, claim, slots and wake word are touched
//!   (`fastpath::host`). The system has the memory and the ring, and chooses the carrier of a
//!   broadcast.
//! - **Sleep.** The driver decides whether to sleep, and until when. The system sleeps.
//!
//! The driver never decides anything that the core decides, and never reorders the core's effects.

#![forbid(unsafe_code)]

mod clients;
mod door;
mod driver;
mod stopped;
mod system;

pub use door::{Door, Encryption, NOWHERE, Received, Secret};
pub use driver::{
    Armed, BATCH, Counts, DISK_HANGS, DISK_RESEND, Driver, Gate, HELD, HELD_BYTES, HELD_FOR,
    Health, Interest, Local, LocalClient, Ready, Rest, Setup, Taken,
};
pub use stopped::Stopped;
pub use system::{
    Clock, Fallible, Happened, Kernel, Network, Observer, ReplyTo, Storage, System, Wait, Waiting,
};

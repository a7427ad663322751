//! The maps, and the ways out of a program, each of which has a counter.

use bpf_asm::builder::Field;
use bpf_asm::lang::*;

use crate::abi::delegation::{Delegated, Scratch};
use crate::abi::{Block, Heard, OP_BITS, PEERS, Peer, RING_BYTES, SLOTS, Shared, Target};
use crate::counters::Counters;

const SHARED: Array<Shared> = Array::new("shared", 1).mmapable();
const SLOT_WORDS: Array<u64> = Array::new("slots", SLOTS).mmapable();
pub(super) const HEARD: Array<Heard> = Array::new("heard", PEERS as u32).mmapable();
pub(super) const TARGETS: Array<Target> = Array::new("targets", PEERS as u32).mmapable();
const DELEGATED: Array<Delegated> = Array::new("delegated", 1).mmapable();
const SCRATCH: Array<Scratch> = Array::per_cpu("scratch", 1);
const COUNTERS: Array<Counters> = Array::per_cpu("counters", 1);
pub(super) const RING: RingBuf = RingBuf::new("ring", RING_BYTES);
pub(super) const PROGRAMS: ProgArray = ProgArray::new("programs", super::TABLE.len() as u32);

pub(super) type Counter = Field<Counters, u64>;

/// Counts one on this CPU.
#[function]
pub(super) fn count(counter: Counter) {
    *counter.of_mut(COUNTERS.get_mut(0).unwrap()) += 1;
}

/// Counts, and ends the program.
#[function]
pub(super) fn leave(counter: Counter, action: u32) -> ! {
    count(counter);
    exit(action)
}

/// The same where that is rare.
#[function]
pub(super) fn refuse(counter: Counter, action: u32) -> ! {
    cold_path();
    leave(counter, action)
}

/// The words that the programs share with user space.
#[function]
pub(super) fn shared() -> &'static mut Shared {
    SHARED.get_mut(0).unwrap()
}

#[function]
pub(super) fn delegated() -> &'static mut Delegated {
    DELEGATED.get_mut(0).unwrap()
}

#[function]
pub(super) fn scratch() -> &'static mut Scratch {
    SCRATCH.get_mut(0).unwrap()
}

/// An op's quorum slot.
#[function]
pub(super) fn slot_of(op: u64) -> &'static mut u64 {
    SLOT_WORDS.get_mut(op as u32 & (SLOTS - 1)).unwrap()
}

/// The word of a slot without acks, as [`crate::abi::slot`] makes it.
#[function]
pub(super) fn opened_slot(generation: u64, op: u64) -> u64 {
    (generation << 32 | op & 0xffff_ffff) << 16
}

/// Reads a word by a fully ordered atomic.
#[function]
pub(super) fn ordered(word: &mut u64) -> u64 {
    atomic_fetch_add(word, 0)
}

impl Shared {
    /// The present generation, by an ordered read.
    #[function]
    pub(super) fn present_generation(&mut self) -> u64 {
        ordered(&mut self.tail) >> OP_BITS
    }

    /// The block of a generation. No program writes blocks, so the reference may outlast the borrow.
    #[function]
    pub(super) fn block_of(&self, generation: u64) -> &'static Block {
        reborrow_from_map(&self.blocks[generation as usize & 1])
    }
}

impl Block {
    /// This replica's address. It never changes, so it is right even in a torn block or one of another generation.
    #[function]
    pub(super) fn own_address(&self) -> &Peer {
        &self.peers[self.index as usize & (PEERS - 1)]
    }
}

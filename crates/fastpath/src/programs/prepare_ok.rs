//! `prepare_ok` (ingress, primary): marks a backup's ack in the op's quorum slot. Only the ack that
//! completes a quorum reaches user space, as a small notice, and only if user space sleeps. In disk
//! mode two acks do: one completes the quorum with the primary's own copy, which may not be durable
//! yet, and one more makes that copy superfluous.

use bpf_asm::builder::BPF_RB_FORCE_WAKEUP;
use bpf_asm::lang::*;
use electrode_vr::rules::{Rule, kept};
use electrode_wire::header::HEADER_BYTES;

use super::header::{ack_kind, message};
use super::helpers::output;
use super::ingress::Ingress;
use super::maps::{HEARD, leave, opened_slot, ordered, refuse, shared, slot_of};
use super::peer::{Refused, admit};
use super::siphash::key_of;
use crate::abi::{
    FLAG_COUNT, OP_BITS, OP_MASK, PEERS, RECORD_NOTICE, RecordHeader, SLOTS, Shared, WAKE_ON_QUORUM,
};
use crate::counters::Counters;

/// Tries for a slot's word before the ack is passed.
const TRIES: u64 = 4;

/// The bits of a slot's word that hold the acks.
const ACKS: u64 = 0xffff;

const REFUSED: Refused = Refused {
    group: Counters::prepare_ok_group,
    index: Counters::prepare_ok_index,
    source: Counters::prepare_ok_source,
    check: Counters::prepare_ok_check,
};

#[program(K::HOOK, otherwise = K::PASS, target = &super::target())]
pub(super) fn prepare_ok<K: Ingress>(ctx: &Ctx<K>) -> u32 {
    let (shared, marked) = count_ack(ctx);
    tell_user_space(ctx, shared, marked)
}

/// An ack that was just marked in its slot.
#[derive(Clone, Copy, Typed)]
pub(super) struct Marked {
    pub(super) op: u64,
    /// The number of acks in the slot, and those that a quorum needs with and without the primary's copy.
    pub(super) acks: u32,
    pub(super) quorum: u32,
    sufficient: u32,
    /// The sender's bit, if it holds a read lease.
    holder: u64,
    /// This replica.
    pub(super) index: u32,
}

/// Marks the ack in its slot. One that doesn't count ends the program.
#[function]
pub(super) fn count_ack<K: Ingress>(ctx: &Ctx<K>) -> (&'static mut Shared, Marked) {
    let Some((parsed, header)) = message(ctx) else {
        refuse(Counters::dispatch_foreign, K::PASS)
    };
    if parsed.payload != HEADER_BYTES {
        refuse(Counters::prepare_ok_malformed, K::DROP);
    }
    let shared = shared();
    let tail = ordered(&mut shared.tail);
    let (generation, newest) = (tail >> OP_BITS, tail & OP_MASK);
    let block = shared.block_of(generation);
    let (view, key, index) = (block.view, key_of(&block.key), block.index);
    let (quorum, sufficient, voters) = (block.quorum, block.sufficient, u64::from(block.voters));
    if block.generation != generation || block.flags & FLAG_COUNT == 0 {
        refuse(Counters::prepare_ok_fenced, K::PASS);
    }
    if header.kind != ack_kind(block.flags) {
        leave(Counters::prepare_ok_durable, K::PASS);
    }
    let sender = admit::<K>(header, parsed.source, block, key, REFUSED);
    if build_time!(kept(Rule::KernelCountsOneView)) {
        if header.view > view {
            refuse(Counters::prepare_ok_newer, K::PASS);
        } else if header.view < view {
            refuse(Counters::prepare_ok_older, K::DROP);
        }
    }
    let bit = 1 << sender;
    if voters & bit == 0 {
        refuse(Counters::prepare_ok_learner, K::PASS);
    }
    let (op, progress) = (header.op, header.first);
    if op > progress || progress > newest {
        refuse(Counters::prepare_ok_malformed, K::DROP);
    }
    // A backup with an empty log answers an idle primary with op 0. No slot matches it, so it
    // is passed to user space as a life sign.
    if newest - op >= u64::from(SLOTS) {
        refuse(Counters::prepare_ok_no_slot, K::PASS);
    }
    note_life_sign(sender, generation, progress, header.client);
    let acks = mark::<K>(slot_of(op), opened_slot(generation, op), bit);
    let holder = voters >> PEERS & bit;
    (
        shared,
        Marked {
            op,
            acks,
            quorum,
            sufficient,
            holder,
            index,
        },
    )
}

/// Sets the backup's bit in a slot that was opened for its op, and returns the number of acks.
#[function]
fn mark<K: Ingress>(slot: &mut u64, opened: u64, bit: u64) -> u32 {
    for _ in 0..TRIES {
        let word = *slot;
        if word & !ACKS != opened {
            refuse(Counters::prepare_ok_no_slot, K::PASS);
        }
        if word & bit != 0 {
            leave(Counters::prepare_ok_surplus, K::DROP);
        }
        if !build_time!(kept(Rule::SlotByExchange)) {
            atomic_fetch_or(slot, bit);
            leave(Counters::prepare_ok_counted, K::DROP);
        }
        if atomic_compare_exchange(slot, word, word | bit) == word {
            return ((word | bit) & ACKS).count_ones();
        }
    }
    refuse(Counters::prepare_ok_race, K::PASS)
}

/// R9: notes a life sign of the backup and its progress, before the ack is dropped. An ack that
/// echoes no new sign may be a replayed one: it counts like any other, but restarts no timer.
#[function]
fn note_life_sign(sender: u64, generation: u64, progress: u64, sign: u64) {
    let heard = HEARD.get_mut(sender as u32 & (PEERS as u32 - 1)).unwrap();
    let (old, old_sign, new) = (heard.op, heard.sign, generation << OP_BITS | progress);
    // The op never goes back within a generation. If two CPUs write at once, the higher one may be
    // lost; the next ack repairs that.
    if new > old || old >> OP_BITS != generation {
        heard.op = new;
    }
    if sign > old_sign || old >> OP_BITS != generation || !build_time!(kept(Rule::SignsCountOnce)) {
        heard.sign = sign;
        heard.at = ktime_ns();
    }
}

/// Wakes user space for an ack that may decide the op, if it sleeps. If it is awake, it reads the slots before
/// it sleeps.
#[function]
pub(super) fn tell_user_space<K: Ingress>(ctx: &Ctx<K>, shared: &mut Shared, marked: Marked) -> ! {
    if marked.acks < marked.quorum {
        leave(Counters::prepare_ok_counted, K::DROP);
    }
    // From `quorum` to `sufficient`, each ack may decide the op: only the primary knows
    // whether its own copy is durable. So may any later ack of a lease holder.
    if marked.acks > marked.sufficient && marked.holder == 0 {
        leave(Counters::prepare_ok_surplus, K::DROP);
    }
    // This atomic comes after the exchange of the slot, and user space writes the word before it
    // reads the slots. So one of the two sees the other.
    if ordered(&mut shared.wake) & WAKE_ON_QUORUM == 0 {
        leave(Counters::prepare_ok_completed, K::DROP);
    }
    let notice = RecordHeader {
        generation: RECORD_NOTICE,
        length: marked.op,
    };
    if !output(ctx, &notice, size_of::<RecordHeader>(), BPF_RB_FORCE_WAKEUP) {
        refuse(Counters::prepare_ok_full, K::PASS);
    }
    leave(Counters::prepare_ok_noticed, K::DROP)
}

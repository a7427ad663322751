//! `prepare_ok` (ingress, primary): marks a backup's ack in the op's quorum slot. Only the ack that
//! completes a quorum reaches user space, as a small notice, and only if user space sleeps. In disk
//! mode two acks do: one completes the quorum with the primary's own copy, which may not be durable
//! yet, and one more makes that copy superfluous.

use bpf_asm::builder::Field;
use bpf_asm::builder::{BPF_RB_FORCE_WAKEUP, BuildError, Cond, Function, Ptr, Val, program};
use bpf_asm::field;
use bpf_asm::program::Program;
use electrode_vr::rules::{Rule, kept};
use electrode_wire::header::{HEADER_BYTES, Header};

use super::frames::parse;
use super::header::number;
use super::ingress::Ingress;
use super::peer::{Refused, admit};
use super::{HEARD, RING, SLOT_WORDS, header, leave, ordered_tail, shared};
use crate::abi::{
    Block, FLAG_COUNT, Heard, OP_BITS, OP_MASK, PEERS, RECORD_NOTICE, RecordHeader, SLOTS, Shared,
    WAKE_ON_QUORUM,
};
use crate::counters::Counters;

/// Tries for a slot's word before the ack is passed.
const TRIES: u64 = 4;

const REFUSED: Refused = Refused {
    group: Counters::prepare_ok_group,
    index: Counters::prepare_ok_index,
    source: Counters::prepare_ok_source,
    check: Counters::prepare_ok_check,
    malformed: Counters::prepare_ok_malformed,
};

pub(super) fn build<K: Ingress>() -> Result<Program, BuildError> {
    counting::<K>("prepare_ok", |_, _| {})
}

/// An ack that was just marked in its slot.
pub(super) struct Marked<'f> {
    pub(super) shared: Ptr<'f, Shared>,
    pub(super) op: Val<'f, u64>,
    /// Whether a quorum has the op now.
    pub(super) is_quorum: Cond<'f>,
    /// This replica.
    pub(super) index: Val<'f, u32>,
}

/// The program that counts acks. `marked` may end it; otherwise user space gets the quorum.
pub(super) fn counting<K: Ingress>(
    name: &str,
    marked: for<'f> fn(Function<'f, K>, &Marked<'f>),
) -> Result<Program, BuildError> {
    program(K::HOOK, name, |f| {
        let foreign = || leave(f, Counters::dispatch_foreign, K::PASS);
        let malformed = || leave(f, Counters::prepare_ok_malformed, K::DROP);
        let packet = f.packet();
        let parsed = parse(f, &packet, foreign);
        let header = header::view(&packet, parsed.udp, foreign);
        f.require(parsed.payload.eq(HEADER_BYTES as u64), malformed);

        let shared = shared(f);
        let tail = ordered_tail(shared);
        let generation = tail >> u64::from(OP_BITS);
        let newest = tail & OP_MASK;
        let block = shared.at(Shared::blocks).index_masked(generation);
        let current_view = block.load(Block::view);
        let key = [0, 1].map(|at| block.at(Block::key).element(at).read());
        let index = block.load(Block::index);
        let quorum = block.load(Block::quorum).cast::<u64>();
        let sufficient = block.load(Block::sufficient).cast::<u64>();
        let voters = block.load(Block::voters).cast::<u64>();
        let fenced = block.load(Block::generation).ne(generation)
            | (block.load(Block::flags) & FLAG_COUNT).eq(0);
        f.if_rare(fenced, || leave(f, Counters::prepare_ok_fenced, K::PASS));
        let sender = admit(f, &packet, header, &parsed, block, key, &REFUSED);
        let view = number(header, field!(Header, view));
        if kept(Rule::KernelCountsOneView) {
            f.if_rare(view.gt(current_view), || {
                leave(f, Counters::prepare_ok_newer, K::PASS)
            });
            f.if_rare(view.lt(current_view), || {
                leave(f, Counters::prepare_ok_older, K::DROP)
            });
        }
        f.if_rare((voters >> sender & 1).eq(0), || {
            leave(f, Counters::prepare_ok_learner, K::PASS)
        });
        let op = number(header, field!(Header, op));
        let progress = number(header, field!(Header, first));
        // A backup with an empty log answers an idle primary with op 0. No slot matches it, so it
        // is passed to user space as a life sign.
        f.if_rare(op.gt(progress) | progress.gt(newest), malformed);
        let no_slot = || leave(f, Counters::prepare_ok_no_slot, K::PASS);
        f.if_rare((newest - op).ge(u64::from(SLOTS)), no_slot);

        let sign = number(header, field!(Header, client));
        heard(f, sender, generation, progress, sign);

        let slot = SLOT_WORDS.lookup(f, (op & u64::from(SLOTS - 1)).cast::<u32>(), no_slot);
        let opened = ((generation << 32) | (op & 0xffff_ffff)) << 16;
        let bit = f.value(1u64) << sender;
        let holders = voters >> PEERS as u64;
        f.loop_up_to(TRIES, |_, _| {
            let word = slot.read();
            f.if_rare((word & !0xffffu64).ne(opened), no_slot);
            f.if_((word & bit).ne(0), || {
                leave(f, Counters::prepare_ok_surplus, K::DROP)
            });
            mark(f, slot, word, bit, |acks| {
                let is_quorum = acks.eq(quorum);
                marked(
                    f,
                    &Marked {
                        shared,
                        op,
                        is_quorum,
                        index,
                    },
                );
                f.if_(acks.lt(quorum), || {
                    leave(f, Counters::prepare_ok_counted, K::DROP)
                });
                // From `quorum` to `sufficient`, each ack may decide the op: only the primary knows
                // whether its own copy is durable. So may any later ack of a lease holder.
                f.if_(acks.gt(sufficient) & (holders & bit).eq(0), || {
                    leave(f, Counters::prepare_ok_surplus, K::DROP)
                });
                completed(f, shared, op);
            });
        });
        leave(f, Counters::prepare_ok_race, K::PASS);
    })
}

/// Sets the backup's bit in the slot's word, if the word is still the same, and gives `then` the
/// number of acks.
fn mark<'f, K: Ingress>(
    f: Function<'f, K>,
    slot: Ptr<'f, u64>,
    word: Val<'f, u64>,
    bit: Val<'f, u64>,
    then: impl FnOnce(Val<'f, u64>),
) {
    let marked = word | bit;
    if !kept(Rule::SlotByExchange) {
        slot.fetch_or(Field::whole(), bit);
        leave(f, Counters::prepare_ok_counted, K::DROP);
    }
    f.if_(slot.compare_exchange_whole(word, marked).eq(word), || {
        then(f.count_ones(marked & 0xffff));
    });
}

/// R9: notes a life sign of the backup and its progress, before the ack is dropped. An ack that
/// echoes no new sign may be a replayed one: it counts like any other, but restarts no timer.
fn heard<'f, K: Ingress>(
    f: Function<'f, K>,
    sender: Val<'f, u64>,
    generation: Val<'f, u64>,
    progress: Val<'f, u64>,
    sign: Val<'f, u64>,
) {
    let index = (sender & (PEERS as u64 - 1)).cast::<u32>();
    let heard = HEARD.lookup(f, index, || f.ret(K::PASS));
    let word = (generation << u64::from(OP_BITS)) | progress;
    let old = heard.load(Heard::op);
    // The op never goes back within a generation. If two CPUs write at once, the higher one may be
    // lost; the next ack repairs that.
    let grown = word.gt(old) | (old >> u64::from(OP_BITS)).ne(generation);
    let anew = sign.gt(heard.load(Heard::sign)) | (old >> u64::from(OP_BITS)).ne(generation);
    f.if_(grown, || heard.store(Heard::op, word));
    let anew = if kept(Rule::SignsCountOnce) {
        anew
    } else {
        sign.eq(sign)
    };
    f.if_(anew, || {
        heard.store(Heard::sign, sign);
        heard.store(Heard::at, f.ktime_ns());
    });
}

/// Wakes user space for a completed quorum, if it sleeps. If it is awake, it reads the slots before
/// it sleeps.
fn completed<'f, K: Ingress>(f: Function<'f, K>, shared: Ptr<'f, Shared>, op: Val<'f, u64>) {
    // This atomic comes after the exchange of the slot, and user space writes the word before it
    // reads the slots. So one of the two sees the other.
    let asleep = (shared.fetch_add(Shared::wake, 0u64) & WAKE_ON_QUORUM).ne(0);
    f.if_(!asleep, || {
        leave(f, Counters::prepare_ok_completed, K::DROP)
    });
    let notice = f.stack::<RecordHeader>();
    notice.store(RecordHeader::generation, RECORD_NOTICE);
    notice.store(RecordHeader::length, op);
    let sent = RING.output(f, notice, BPF_RB_FORCE_WAKEUP);
    f.if_rare(sent.is_negative(), || {
        leave(f, Counters::prepare_ok_full, K::PASS)
    });
    leave(f, Counters::prepare_ok_noticed, K::DROP);
}

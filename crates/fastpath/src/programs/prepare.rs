//! `prepare` (ingress, backup): stores a Prepare in the ring and answers it. The steps and their order
//! are in docs/internals/fast-path.md, "One tail word".

use bpf_asm::builder::{
    BPF_RB_AVAIL_DATA, BPF_RB_FORCE_WAKEUP, BPF_RB_NO_WAKEUP, BuildError, Cond, Function, Packet,
    Ptr, Record, Val, Var, View, program,
};
use bpf_asm::field;
use bpf_asm::program::Program;
use electrode_vr::rules::{Rule, kept};
use electrode_wire::header::{
    ENTRY_HEADER_BYTES, EntryHeader, HEADER_BYTES, Header, Kind as Message,
};
use zerocopy::byteorder::little_endian::U64;

use super::answer::{Frame, answer};
use super::frames::{Parsed, UDP_MAX, is_peer, parse};
use super::header::{CHECK_WORD, HEADER_MAX, Words, number, set};
use super::ingress::Ingress;
use super::siphash::SipHash;
use super::{RING, header, leave, ordered_tail, shared};
use crate::abi::{
    BATCH_OPS, Block, FLAG_ANSWER, FLAG_OTHER_KEY, FLAG_STORE, MESSAGE_BYTES, OP_BITS, OP_MASK,
    PEERS, Record as RingRecord, RecordHeader, SMALL_MESSAGE_BYTES, STALE_INTERVAL_NS, Shared,
    WAKE_ON_STORE,
};
use crate::counters::Counters;

/// Unread bytes of the ring at which user space is woken, a quarter of it. Only the record that
/// reaches this wakes it. Later ones don't, since one wake-up is under way, and each would cost the
/// sender time: on one machine all of this runs in its send call. (Two CPUs that store at once may
/// each take the other's record for the one that reached it. Then user space looks only after
/// `EXECUTION_LAG` of the driver.)
const WAKE_BYTES: u64 = crate::abi::RING_BYTES as u64 / 4;

/// The kernel's log, as this round of the program found it.
pub(super) struct Found<'f> {
    pub(super) tail: Val<'f, u64>,
    pub(super) generation: Val<'f, u64>,
    pub(super) last_op: Val<'f, u64>,
    block: Ptr<'f, Block>,
    pub(super) copied: Copied<'f>,
}

/// The fields that are copied from a block.
pub(super) struct Copied<'f> {
    view: Val<'f, u64>,
    pub(super) key: [Val<'f, u64>; 2],
    primary: Val<'f, u64>,
    index: Val<'f, u32>,
    pub(super) answers: Cond<'f>,
}

/// The fields that outlive a round, for the answer.
pub(super) struct Answered<'f> {
    udp: Var<'f, u64>,
    ip: Var<'f, u64>,
    family: Var<'f, u32>,
    index: Var<'f, u32>,
    key: [Var<'f, u64>; 2],
}

pub(super) fn build<K: Ingress>() -> Result<Program, BuildError> {
    program(K::HOOK, "prepare", |f| {
        let foreign = || leave(f, Counters::dispatch_foreign, K::PASS);
        let shared = shared(f);
        // The last op that the answer claims.
        let newest = f.var(0u64);
        let done = f.var(0u32);
        let answered = Answered::new(f);
        // A second round follows a lost race, at most once.
        f.loop_up_to(2, |_, retry| {
            let packet = f.packet();
            let parsed = parse(f, &packet, foreign);
            let header = header::view(&packet, parsed.udp, foreign);
            let found = look(f, shared);
            refuse_strangers(f, header, &parsed, &found);
            let (first, last) = ops(f, header, &parsed);
            verify(f, header, &parsed, &found);
            walk_entries(f, &parsed, last - first + 1);
            refuse_other_primaries(f, &parsed, shared, &found.copied);
            // The packet is known to be the primary's now.
            answered.keep(&parsed, &found.copied);
            f.if_(last.le(found.last_op), || {
                duplicate(f, shared, &found);
                newest.set(found.last_op);
                done.set(1);
                retry.break_();
            });
            refuse_gap(f, first, found.last_op);
            let new_tail = (found.generation << u64::from(OP_BITS)) | last;
            let stored = f.var(0u32);
            f.if_else(
                parsed.payload.le(SMALL_MESSAGE_BYTES as u64),
                || {
                    store::<{ SMALL_MESSAGE_BYTES / 8 }, K>(
                        f, &parsed, shared, found.tail, new_tail, stored,
                    )
                },
                || {
                    store::<{ MESSAGE_BYTES / 8 }, K>(
                        f, &parsed, shared, found.tail, new_tail, stored,
                    )
                },
            );
            f.if_(stored.ne(0), || {
                super::count(f, Counters::prepare_stored);
                // In disk mode a stored Prepare isn't durable yet. The packet itself wakes user
                // space, which answers.
                f.if_rare(!found.copied.answers, || f.ret(K::PASS));
                newest.set(last);
                done.set(1);
                retry.break_();
            });
        });
        f.if_rare(done.eq(0), || leave(f, Counters::prepare_race, K::PASS));
        answered.answer(f, newest.get());
    })
}

impl<'f> Answered<'f> {
    pub(super) fn new<K: Ingress>(f: Function<'f, K>) -> Answered<'f> {
        Answered {
            udp: f.var(0u64),
            ip: f.var(0u64),
            family: f.var(0u32),
            index: f.var(0u32),
            key: [f.var(0u64), f.var(0u64)],
        }
    }

    pub(super) fn keep(&self, parsed: &Parsed<'f>, copied: &Copied<'f>) {
        self.udp.set(parsed.udp);
        self.ip.set(parsed.ip);
        self.family.set(parsed.family);
        self.index.set(copied.index);
        self.key[0].set(copied.key[0]);
        self.key[1].set(copied.key[1]);
    }

    /// Answers the Prepare in the packet, and ends the program. `newest` is the last op that is
    /// stored.
    pub(super) fn answer<K: Ingress>(&self, f: Function<'f, K>, newest: Val<'f, u64>) {
        let frame = Frame {
            ip: self.ip.get(),
            udp: self.udp.get(),
            family: self.family.get(),
            key: self.key.map(Var::get),
        };
        answer_prepare(f, frame, self.index.get(), newest);
    }
}

/// Reads the tail and the block of its generation; a fenced program ends here.
pub(super) fn look<'f, K: Ingress>(f: Function<'f, K>, shared: Ptr<'f, Shared>) -> Found<'f> {
    let tail = ordered_tail(shared);
    let generation = tail >> u64::from(OP_BITS);
    let last_op = tail & OP_MASK;
    let block = shared.at(Shared::blocks).index_masked(generation);
    let copied = Copied {
        view: block.load(Block::view),
        key: [0, 1].map(|at| block.at(Block::key).element(at).read()),
        primary: block.load(Block::primary).cast::<u64>(),
        index: block.load(Block::index),
        answers: (block.load(Block::flags) & FLAG_ANSWER).ne(0),
    };
    let fenced = if kept(Rule::KernelRefusesFenced) {
        block.load(Block::generation).ne(generation) | (block.load(Block::flags) & FLAG_STORE).eq(0)
    } else {
        block.load(Block::replicas).eq(0)
    };
    f.if_rare(fenced, || leave(f, Counters::prepare_fenced, K::PASS));
    Found {
        tail,
        generation,
        last_op,
        block,
        copied,
    }
}

/// Refuses messages of other groups, and from addresses that aren't their sender's.
pub(super) fn refuse_strangers<'f, K: Ingress>(
    f: Function<'f, K>,
    header: View<'_, 'f, Header>,
    parsed: &Parsed<'f>,
    found: &Found<'f>,
) {
    let group = found.block.load(Block::group);
    f.if_rare(number(header, field!(Header, group)).ne(group), || {
        leave(f, Counters::prepare_group, K::PASS);
    });
    let sender = header.load(field!(Header, sender)).cast::<u64>();
    let bad_index = || leave(f, Counters::prepare_index, K::DROP);
    let peer = found.block.at(Block::peers).index(sender, bad_index);
    f.if_rare(!is_peer(peer, parsed.family, parsed.source), || {
        leave(f, Counters::prepare_source, K::DROP);
    });
    // A newer view is user space's business.
    let view = number(header, field!(Header, view));
    if kept(Rule::KernelRefusesNewerView) {
        f.if_rare(view.gt(found.copied.view), || {
            leave(f, Counters::prepare_newer, K::PASS)
        });
    }
}

/// The first and the last op, if a Prepare of this size may have them.
fn ops<'f, K: Ingress>(
    f: Function<'f, K>,
    header: View<'_, 'f, Header>,
    parsed: &Parsed<'f>,
) -> (Val<'f, u64>, Val<'f, u64>) {
    let malformed = || leave(f, Counters::prepare_malformed, K::DROP);
    let first = number(header, field!(Header, first));
    let last = number(header, field!(Header, op));
    let commit = number(header, field!(Header, commit));
    let range = first.eq(0)
        | first.gt(last)
        | last.gt(OP_MASK)
        | (last - first).ge(BATCH_OPS)
        | commit.gt(OP_MASK);
    f.if_rare(range, malformed);
    f.if_rare(parsed.payload.gt(MESSAGE_BYTES as u64), || {
        leave(f, Counters::prepare_large, K::PASS);
    });
    f.if_rare((parsed.payload & 7).ne(0), malformed);
    (first, last)
}

/// Refuses a message whose check is wrong.
pub(super) fn verify<'f, K: Ingress>(
    f: Function<'f, K>,
    header: View<'_, 'f, Header>,
    parsed: &Parsed<'f>,
    found: &Found<'f>,
) {
    let claimed = number(header, field!(Header, check));
    let check = check_of(f, parsed, found.copied.key);
    if kept(Rule::KernelRefusesDamaged) {
        f.if_rare(claimed.ne(check), || {
            // To hash the whole message once more would make the program twice as long.
            f.if_(
                (found.block.load(Block::flags) & FLAG_OTHER_KEY).ne(0),
                || {
                    leave(f, Counters::prepare_other_key, K::PASS);
                },
            );
            leave(f, Counters::prepare_check, K::DROP);
        });
    }
}

/// Refuses an older view's message, which writes a word and so waits for the check, and those of
/// any replica but the view's primary.
pub(super) fn refuse_other_primaries<'f, K: Ingress>(
    f: Function<'f, K>,
    parsed: &Parsed<'f>,
    shared: Ptr<'f, Shared>,
    copied: &Copied<'f>,
) {
    let packet = f.packet();
    let malformed = || leave(f, Counters::prepare_malformed, K::DROP);
    let header = header::view(&packet, parsed.udp, malformed);
    let view = number(header, field!(Header, view));
    if kept(Rule::KernelRefusesOlderView) {
        f.if_rare(view.lt(copied.view), || older_view(f, shared));
    }
    // Each view has another primary. So this test has to go with either rule about views.
    if kept(Rule::KernelRefusesNewerView) && kept(Rule::KernelRefusesOlderView) {
        let sender = header.load(field!(Header, sender)).cast::<u64>();
        f.if_rare(sender.ne(copied.primary), || {
            leave(f, Counters::prepare_index, K::DROP)
        });
    }
}

/// A duplicate is answered again, if the generation is still the same.
pub(super) fn duplicate<'f, K: Ingress>(
    f: Function<'f, K>,
    shared: Ptr<'f, Shared>,
    found: &Found<'f>,
) {
    super::count(f, Counters::prepare_duplicate);
    let same = (ordered_tail(shared) >> u64::from(OP_BITS)).eq(found.generation);
    f.if_rare(!(same & found.copied.answers), || {
        leave(f, Counters::prepare_fenced, K::PASS)
    });
}

/// After a gap, user space fetches the missing ops.
pub(super) fn refuse_gap<'f, K: Ingress>(
    f: Function<'f, K>,
    first: Val<'f, u64>,
    last_op: Val<'f, u64>,
) {
    if kept(Rule::KernelRefusesGap) {
        f.if_rare(first.gt(last_op + 1), || {
            leave(f, Counters::prepare_gap, K::PASS)
        });
    }
}

/// Drops a message of an older view, but passes one per interval, so that user space tells a
/// deposed primary.
fn older_view<'f, K: Ingress>(f: Function<'f, K>, shared: Ptr<'f, Shared>) {
    let now = f.ktime_ns();
    let passed = shared.load(Shared::stale_passed);
    f.if_((now - passed).gt(STALE_INTERVAL_NS), || {
        shared.store(Shared::stale_passed, now);
        leave(f, Counters::prepare_older_passed, K::PASS);
    });
    leave(f, Counters::prepare_older, K::DROP);
}

/// Computes the check over the whole message, word by word.
fn check_of<'f, K: Ingress>(
    f: Function<'f, K>,
    parsed: &Parsed<'f>,
    key: [Val<'f, u64>; 2],
) -> Val<'f, u64> {
    let packet = f.packet();
    let short = || leave(f, Counters::prepare_malformed, K::DROP);
    let hash = SipHash::new(f, key);
    let words = packet.view_with::<Words>(parsed.udp, UDP_MAX, 8, short);
    for at in (0..HEADER_BYTES / 8).filter(|at| *at != CHECK_WORD) {
        hash.word(words.element(at).read());
    }
    let end = body_end(&packet, parsed, short);
    let at = f.var(parsed.udp + HEADER_BYTES as u64);
    f.loop_up_to((MESSAGE_BYTES - HEADER_BYTES) as u64 / 8, |_, lp| {
        f.if_(at.ge(end), || lp.break_());
        let word = packet.view_with::<u64>(at.get(), UDP_MAX + MESSAGE_BYTES as u64, 8, short);
        hash.word(word.read());
        at.set(at + 8);
    });
    hash.finish(parsed.payload - 8)
}

/// The offset of the message's end, from the start of the packet.
///
/// Each loop over the message calls this again, with a new packet pointer. The verifier learns an
/// exact length in each iteration, and would follow the rest of the program once per length if that
/// value were used again.
fn body_end<'f>(packet: &Packet<'f>, parsed: &Parsed<'f>, short: impl Fn()) -> Val<'f, u64> {
    let header = header::view(packet, parsed.udp, short);
    header
        .load(field!(Header, length))
        .to_native()
        .cast::<u64>()
        + HEADER_BYTES as u64
        + parsed.udp
}

/// R8: there are as many entries as ops, their lengths add up to the body's, and the padding is
/// zeros. User space refuses any other message, and it can't refuse one that was acknowledged.
fn walk_entries<'f, K: Ingress>(f: Function<'f, K>, parsed: &Parsed<'f>, entries: Val<'f, u64>) {
    let packet = f.packet();
    let malformed = || leave(f, Counters::prepare_malformed, K::DROP);
    let end = body_end(&packet, parsed, malformed);
    let at = f.var(parsed.udp + HEADER_BYTES as u64);
    f.loop_up_to(BATCH_OPS, |entry, lp| {
        f.if_(entry.ge(entries), || lp.break_());
        let header =
            packet.view_with::<EntryHeader>(at.get(), UDP_MAX + MESSAGE_BYTES as u64, 8, malformed);
        let length = header
            .load(field!(EntryHeader, length))
            .to_native()
            .cast::<u64>();
        f.require(length.le(MESSAGE_BYTES as u64), malformed);
        // The last word of the entry. 1 to 8 of its bytes are the op's: 8 if there is no padding,
        // also for an empty op, whose last word is its header's. The word is shifted twice, since a
        // shift by 64 isn't defined.
        let last = at.get() + (ENTRY_HEADER_BYTES as u64 - 8) + ((length + 7) & !7u64);
        let word = packet.view_with::<u64>(last, UDP_MAX + MESSAGE_BYTES as u64, 8, malformed);
        let but_one = ((length - 1) & 7) << 3;
        f.require(((word.read() >> but_one) >> 8).eq(0), malformed);
        at.set(last + 8);
    });
    f.require(at.eq(end), malformed);
}

/// Reserves a record, copies the message, exchanges the tail, and submits the record. Sets `stored`
/// if the exchange succeeded; a lost race leaves it 0.
fn store<'f, const WORDS: usize, K: Ingress>(
    f: Function<'f, K>,
    parsed: &Parsed<'f>,
    shared: Ptr<'f, Shared>,
    tail: Val<'f, u64>,
    new_tail: Val<'f, u64>,
    stored: Var<'f, u32>,
) {
    let record = record::<WORDS, K>(f, parsed, tail >> u64::from(OP_BITS), || {
        if !kept(Rule::StoredBeforeAck) {
            shared.compare_exchange(Shared::tail, tail, new_tail);
        }
    });
    let (tail, new_tail) = if kept(Rule::TailOfOneGeneration) {
        (tail, new_tail)
    } else {
        let now = ordered_tail(shared);
        (now, (now & !OP_MASK) | (new_tail & OP_MASK))
    };
    let old = shared.compare_exchange(Shared::tail, tail, new_tail);
    f.if_else(
        old.eq(tail),
        || {
            submit(f, shared, record);
            stored.set(1);
        },
        || {
            if kept(Rule::LostRaceDiscarded) {
                record.discard(BPF_RB_NO_WAKEUP);
            } else {
                record.submit(BPF_RB_NO_WAKEUP);
            }
        },
    );
}

/// Reserves a record, and copies the message into it. If there is no room, `full` is the last thing
/// that the program does.
pub(super) fn record<'f, const WORDS: usize, K: Ingress>(
    f: Function<'f, K>,
    parsed: &Parsed<'f>,
    generation: Val<'f, u64>,
    full: impl FnOnce(),
) -> Record<'f, RingRecord<WORDS>> {
    let record: Record<'f, RingRecord<WORDS>> = RING.reserve(f, || {
        full();
        leave(f, Counters::prepare_full, K::PASS);
    });
    let front = record.ptr().at(field!(RingRecord<WORDS>, header));
    front.store(RecordHeader::generation, generation);
    front.store(RecordHeader::length, parsed.payload);
    let short = || {
        record.discard(BPF_RB_NO_WAKEUP);
        leave(f, Counters::prepare_malformed, K::DROP);
    };
    let words = record.ptr().at(field!(RingRecord<WORDS>, words));
    let packet = f.packet();
    let end = body_end(&packet, parsed, short);
    let at = f.var(parsed.udp);
    f.loop_up_to(WORDS as u64, |word, lp| {
        f.if_(at.ge(end), || lp.break_());
        let from = packet.view_with::<u64>(at.get(), UDP_MAX + 8 * WORDS as u64, 8, short);
        words.index(word, short).write(from.read());
        at.set(at + 8);
    });
    record
}

/// Submits a record that counts as stored now, so that no failure may discard it any more.
pub(super) fn submit<'f, const WORDS: usize, K: Ingress>(
    f: Function<'f, K>,
    shared: Ptr<'f, Shared>,
    record: Record<'f, RingRecord<WORDS>>,
) {
    let unread = RING.query(f, BPF_RB_AVAIL_DATA);
    // The ring stores 8 bytes before each record.
    let with_this_one = size_of::<RingRecord<WORDS>>() as u64 + 8;
    let wake =
        (shared.load(Shared::wake) & WAKE_ON_STORE).ne(0) | (unread - WAKE_BYTES).lt(with_this_one);
    let flags = f.choose(wake, BPF_RB_FORCE_WAKEUP, BPF_RB_NO_WAKEUP);
    record.submit(flags);
}

/// Turns the Prepare in the packet into its PrepareOk, and sends it back. On a failure the packet
/// is dropped, and the primary sends again.
fn answer_prepare<'f, K: Ingress>(
    f: Function<'f, K>,
    frame: Frame<'f>,
    index: Val<'f, u32>,
    newest: Val<'f, u64>,
) {
    let failed = || leave(f, Counters::prepare_unanswered, K::DROP);
    // Cuts the frame at the header's end, which removes the body and any padding.
    let packet = f.packet();
    let end = frame.udp + (8 + HEADER_BYTES) as u64;
    let by = end - packet.length();
    let moved = K::resize(f, packet, by);
    f.if_rare(moved.is_negative(), failed);

    answer(f, frame, failed, |header| {
        header.store(field!(Header, kind), Message::PrepareOk as u8);
        header.store(field!(Header, sender), index.cast::<u8>());
        header.store(field!(Header, flags), 0);
        set(f, header, field!(Header, first), newest);
        if !kept(Rule::KernelAnswersAskedOp) {
            set(f, header, field!(Header, op), newest);
        }
        if !kept(Rule::ViewReadOnce) {
            let shared = shared(f);
            let now = ordered_tail(shared) >> u64::from(OP_BITS);
            let block = shared.at(Shared::blocks).index_masked(now);
            set(f, header, field!(Header, view), block.load(Block::view));
        }
        set(f, header, field!(Header, commit), 0u64);
        // `client` stays: the answer echoes the life sign.
        set(f, header, field!(Header, request), 0u64);
        header.store(field!(Header, length), f.value(0u32).to_le());
    });
    K::send_back(f, Counters::prepare_acked, failed);
}

const _: () =
    assert!(HEADER_MAX + (MESSAGE_BYTES as u64) < 1 << 16 && PEERS == 16 && size_of::<U64>() == 8);

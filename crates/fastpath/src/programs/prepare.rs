//! `prepare` (ingress, backup): stores a Prepare in the ring and answers it. The steps and their order
//! are in docs/internals/fast-path.md, "One tail word".

use bpf_asm::builder::{BPF_RB_FORCE_WAKEUP, BPF_RB_NO_WAKEUP};
use bpf_asm::lang::*;
use electrode_vr::rules::{Rule, kept};
use electrode_wire::header::{ENTRY_HEADER_BYTES, HEADER_BYTES};

use super::answer::answer;
use super::frames::{Frame, Parsed};
use super::header::{EntryHeader, Header, ack_kind, header_at, is_padded, message, padded};
use super::helpers::unread_bytes;
use super::ingress::Ingress;
use super::maps::{Counter, RING, count, ordered, refuse, shared};
use super::siphash::{Key, SipHash, key_of};
use crate::abi::{
    BATCH_OPS, Block, FLAG_ANSWER, FLAG_OTHER_KEY, FLAG_STORE, MESSAGE_BYTES, OP_BITS, OP_MASK,
    RING_BYTES, Record, SMALL_MESSAGE_BYTES, STALE_INTERVAL_NS, Shared, WAKE_ON_STORE,
};
use crate::counters::Counters;

/// Unread bytes of the ring at which user space is woken, a quarter of it. Only the record that
/// reaches this wakes it. Later ones don't, since one wake-up is under way, and each would cost the
/// sender time: on one machine all of this runs in its send call. (Two CPUs that store at once may
/// each take the other's record for the one that reached it. Then user space looks only after
/// `EXECUTION_LAG` of the driver.)
const WAKE_BYTES: u64 = RING_BYTES as u64 / 4;

/// The words of the two sizes of [`Record`], the first two of which are its header.
const SMALL_RECORD: usize = size_of::<Record<{ SMALL_MESSAGE_BYTES / 8 }>>() / 8;
pub(super) const LARGE_RECORD: usize = size_of::<Record<{ MESSAGE_BYTES / 8 }>>() / 8;

#[program(K::HOOK, otherwise = K::PASS, target = &super::target())]
pub(super) fn prepare<K: Ingress>(ctx: &mut Ctx<K>) -> u32 {
    let (frame, signer, newest) = accept(ctx, shared());
    acknowledge(ctx, frame, signer, newest)
}

/// Appends the Prepare to the log, unless that has it. Returns what the answer needs.
#[function]
fn accept<K: Ingress>(ctx: &Ctx<K>, shared: &mut Shared) -> (Frame, Signer, u64) {
    // A second round follows a lost race, at most once.
    for _ in 0..2_u64 {
        let Some((parsed, header)) = message(ctx) else {
            refuse(Counters::dispatch_foreign, K::PASS)
        };
        let log = Log::find::<K>(shared);
        log.refuse_strangers::<K>(header, parsed);
        let (first, last) = ops::<K>(header, parsed.payload);
        log.verify(ctx, header, parsed);
        if !has_entries(ctx, parsed.frame, last - first + 1).unwrap_or(false) {
            refuse(Counters::prepare_malformed, K::DROP);
        }
        log.refuse_other_primaries(ctx, parsed.frame, shared);
        if last <= log.last_op {
            log.note_duplicate::<K>(shared);
            return (parsed.frame, log.signer(), log.last_op);
        }
        log.refuse_gap::<K>(first);
        if parsed.payload <= SMALL_MESSAGE_BYTES {
            if !log.append::<K, SMALL_RECORD>(ctx, parsed, shared, last) {
                continue;
            }
        } else if !log.append::<K, LARGE_RECORD>(ctx, parsed, shared, last) {
            continue;
        }
        log.note_stored::<K>(Counters::prepare_stored);
        return (parsed.frame, log.signer(), last);
    }
    refuse(Counters::prepare_race, K::PASS)
}

/// The kernel's log as the program found it, with copies from the block of its generation.
#[derive(Clone, Copy, Typed)]
pub(super) struct Log {
    pub(super) tail: u64,
    pub(super) generation: u64,
    pub(super) last_op: u64,
    block: &'static Block,
    view: u64,
    pub(super) key: Key,
    primary: u32,
    pub(super) index: u32,
    flags: u64,
}

/// What an answer needs of the block.
#[derive(Clone, Copy, Typed)]
pub(super) struct Signer {
    index: u32,
    key: Key,
    flags: u64,
}

impl Log {
    #[function]
    pub(super) fn signer(self) -> Signer {
        Signer {
            index: self.index,
            key: self.key,
            flags: self.flags,
        }
    }

    /// Reads the tail and the block of its generation; a fenced program ends here.
    #[function]
    pub(super) fn find<K: Ingress>(shared: &mut Shared) -> Log {
        let tail = ordered(&mut shared.tail);
        let block = shared.block_of(tail >> OP_BITS);
        let log = Log {
            tail,
            generation: tail >> OP_BITS,
            last_op: tail & OP_MASK,
            block,
            view: block.view,
            key: key_of(&block.key),
            primary: block.primary,
            index: block.index,
            flags: block.flags,
        };
        if match build_time!(kept(Rule::KernelRefusesFenced)) {
            true => block.generation != log.generation || block.flags & FLAG_STORE == 0,
            false => block.replicas == 0,
        } {
            refuse(Counters::prepare_fenced, K::PASS);
        }
        log
    }

    /// Refuses messages of other groups, and from addresses that aren't their sender's.
    #[function]
    pub(super) fn refuse_strangers<K: Ingress>(self, header: &Header, parsed: Parsed) {
        if header.group != self.block.group {
            refuse(Counters::prepare_group, K::PASS);
        }
        let Some(peer) = self.block.peers.get(usize::from(header.sender)) else {
            refuse(Counters::prepare_index, K::DROP)
        };
        if !parsed.source.is(peer) {
            refuse(Counters::prepare_source, K::DROP);
        }
        // A newer view is user space's business.
        if header.view > self.view && build_time!(kept(Rule::KernelRefusesNewerView)) {
            refuse(Counters::prepare_newer, K::PASS);
        }
    }

    /// Refuses a message whose check is wrong.
    #[function]
    pub(super) fn verify<K: Ingress>(self, ctx: &Ctx<K>, header: &Header, parsed: Parsed) {
        let claimed = header.check;
        let Some(check) = check_of(ctx, header, parsed, self.key) else {
            refuse(Counters::prepare_malformed, K::DROP)
        };
        if check != claimed && build_time!(kept(Rule::KernelRefusesDamaged)) {
            cold_path();
            // To hash the whole message once more would make the program twice as long.
            if self.block.flags & FLAG_OTHER_KEY != 0 {
                refuse(Counters::prepare_other_key, K::PASS);
            }
            refuse(Counters::prepare_check, K::DROP);
        }
    }

    /// Refuses an older view's message, which writes a word and so waits for the check, and those of
    /// any replica but the view's primary.
    #[function]
    pub(super) fn refuse_other_primaries<K: Ingress>(
        self,
        ctx: &Ctx<K>,
        frame: Frame,
        shared: &mut Shared,
    ) {
        let Some(header) = header_at(ctx, frame.udp) else {
            refuse(Counters::prepare_malformed, K::DROP)
        };
        if header.view < self.view && build_time!(kept(Rule::KernelRefusesOlderView)) {
            cold_path();
            // One in each interval is passed, so that user space tells a deposed primary.
            let now = ktime_ns();
            if now - shared.stale_passed > STALE_INTERVAL_NS {
                shared.stale_passed = now;
                refuse(Counters::prepare_older_passed, K::PASS);
            }
            refuse(Counters::prepare_older, K::DROP);
        }
        // Each view has another primary. So this test has to go with either rule about views.
        if u32::from(header.sender) != self.primary
            && build_time!(kept(Rule::KernelRefusesNewerView) && kept(Rule::KernelRefusesOlderView))
        {
            refuse(Counters::prepare_index, K::DROP);
        }
    }

    /// A duplicate is answered again, if the generation is still the same.
    #[function]
    pub(super) fn note_duplicate<K: Ingress>(self, shared: &mut Shared) {
        count(Counters::prepare_duplicate);
        if shared.present_generation() != self.generation || self.flags & FLAG_ANSWER == 0 {
            refuse(Counters::prepare_fenced, K::PASS);
        }
    }

    /// After a gap, user space fetches the missing ops.
    #[function]
    pub(super) fn refuse_gap<K: Ingress>(self, first: u64) {
        if first > self.last_op + 1 && build_time!(kept(Rule::KernelRefusesGap)) {
            refuse(Counters::prepare_gap, K::PASS);
        }
    }

    /// Copies the message into a record, exchanges the tail, and submits the record. False: the race for the tail is lost.
    #[function]
    fn append<K: Ingress, const WORDS: usize>(
        self,
        ctx: &Ctx<K>,
        parsed: Parsed,
        shared: &mut Shared,
        last: u64,
    ) -> bool {
        let new_tail = self.generation << OP_BITS | last;
        let Some(record) = record_of::<K, WORDS>(ctx, parsed, self.generation) else {
            if !build_time!(kept(Rule::StoredBeforeAck)) {
                atomic_compare_exchange(&mut shared.tail, self.tail, new_tail);
            }
            refuse(Counters::prepare_full, K::PASS)
        };
        let (tail, new_tail) = if build_time!(kept(Rule::TailOfOneGeneration)) {
            (self.tail, new_tail)
        } else {
            let now = ordered(&mut shared.tail);
            (now, now & !OP_MASK | last)
        };
        if atomic_compare_exchange(&mut shared.tail, tail, new_tail) == tail {
            publish(ctx, shared, record);
            return true;
        }
        match build_time!(kept(Rule::LostRaceDiscarded)) {
            true => discard(record, BPF_RB_NO_WAKEUP),
            false => submit(record, BPF_RB_NO_WAKEUP),
        }
        false
    }

    /// In disk mode a stored Prepare isn't durable yet. The packet itself wakes user space, which answers.
    #[function]
    pub(super) fn note_stored<K: Ingress>(self, counter: Counter) {
        count(counter);
        if self.flags & FLAG_ANSWER == 0 {
            cold_path();
            exit(K::PASS);
        }
    }
}

/// The first and the last op, if a Prepare of this size may have them.
#[function]
fn ops<K: Ingress>(header: &Header, bytes: usize) -> (u64, u64) {
    let (first, last) = (header.first, header.op);
    if first == 0
        || first > last
        || last > OP_MASK
        || last - first >= BATCH_OPS
        || header.commit > OP_MASK
    {
        refuse(Counters::prepare_malformed, K::DROP);
    }
    if bytes > MESSAGE_BYTES {
        refuse(Counters::prepare_large, K::PASS);
    }
    if bytes & 7 != 0 {
        refuse(Counters::prepare_malformed, K::DROP);
    }
    (first, last)
}

/// The offset of the message's end, from the start of the packet.
///
/// Each loop over the message reads this again. The verifier learns an exact length in each iteration, and would
/// follow the rest of the program once per length if that value were used again.
#[function]
fn end_of<K: Ingress>(ctx: &Ctx<K>, frame: Frame) -> Option<usize> {
    Some(frame.udp + 8 + header_at(ctx, frame.udp)?.message_bytes())
}

/// Computes the check over the whole message, word by word.
#[function]
fn check_of<K: Ingress>(ctx: &Ctx<K>, header: &Header, parsed: Parsed, key: Key) -> Option<u64> {
    let mut hash = SipHash::new(key);
    header.add_to(&mut hash);
    let end = end_of(ctx, parsed.frame)?;
    let mut at = parsed.frame.udp + (8 + HEADER_BYTES);
    for _ in 0..(MESSAGE_BYTES - HEADER_BYTES) / 8 {
        if at >= end {
            break;
        }
        hash.word(*ctx.packet(at)?);
        at += 8;
    }
    Some(hash.finish(0, parsed.payload as u64 - 8))
}

/// R8: there are as many entries as ops, their lengths add up to the body's, and the padding is
/// zeros. User space refuses any other message, and it can't refuse one that was acknowledged.
#[function]
fn has_entries<K: Ingress>(ctx: &Ctx<K>, frame: Frame, entries: u64) -> Option<bool> {
    let end = end_of(ctx, frame)?;
    let mut at = frame.udp + (8 + HEADER_BYTES);
    for entry in 0..BATCH_OPS {
        if entry >= entries {
            break;
        }
        let length = ctx.packet::<EntryHeader>(at)?.length as usize;
        if length > MESSAGE_BYTES {
            return None;
        }
        at += ENTRY_HEADER_BYTES + padded(length);
        if !is_padded(*ctx.packet(at - 8)?, length) {
            return None;
        }
    }
    Some(at == end)
}

/// A record of the ring with a copy of the message, if there is room.
#[function]
pub(super) fn record_of<K: Ingress, const WORDS: usize>(
    ctx: &Ctx<K>,
    parsed: Parsed,
    generation: u64,
) -> Option<&'static mut [u64; WORDS]> {
    let record = RING.record::<[u64; WORDS]>()?;
    (record[0], record[1]) = (generation, parsed.payload as u64);
    if copy_message(ctx, parsed.frame, record).is_none() {
        discard(record, BPF_RB_NO_WAKEUP);
        refuse(Counters::prepare_malformed, K::DROP);
    }
    Some(record)
}

#[function]
fn copy_message<K: Ingress, const WORDS: usize>(
    ctx: &Ctx<K>,
    frame: Frame,
    record: &mut [u64; WORDS],
) -> Option<()> {
    let end = end_of(ctx, frame)?;
    let mut at = frame.udp + 8;
    for word in 2..WORDS {
        if at >= end {
            break;
        }
        record[word] = *ctx.packet(at)?;
        at += 8;
    }
    Some(())
}

/// Submits a record that counts as stored now, so that no failure may discard it any more.
#[function]
pub(super) fn publish<K: Ingress, const WORDS: usize>(
    ctx: &Ctx<K>,
    shared: &Shared,
    record: &mut [u64; WORDS],
) {
    // The ring stores 8 bytes before each record.
    let (unread, bytes) = (unread_bytes(ctx), 8 * (WORDS as u64 + 1));
    let flags = match shared.wake & WAKE_ON_STORE != 0 || unread - WAKE_BYTES < bytes {
        true => BPF_RB_FORCE_WAKEUP,
        false => BPF_RB_NO_WAKEUP,
    };
    submit(record, flags);
}

/// Turns the Prepare in the packet into its PrepareOk, and sends it back. `newest` is the last op that is stored. On a
/// failure the packet is dropped, and the primary sends again.
#[function]
pub(super) fn acknowledge<K: Ingress>(
    ctx: &mut Ctx<K>,
    frame: Frame,
    signer: Signer,
    newest: u64,
) -> ! {
    // The frame is cut at the header's end, which removes the body and any padding.
    let by = frame.udp + (8 + HEADER_BYTES) - ctx.packet_len();
    if K::resize(ctx, by as i64)
        && let Some(header) = header_at(ctx, frame.udp)
    {
        // `client` stays: the answer echoes the life sign.
        header.turn_into(ack_kind(signer.flags), signer.index);
        (header.first, header.commit, header.request, header.length) = (newest, 0, 0, 0);
        if !build_time!(kept(Rule::KernelAnswersAskedOp)) {
            header.op = newest;
        }
        if !build_time!(kept(Rule::ViewReadOnce)) {
            let shared = shared();
            let generation = shared.present_generation();
            header.view = shared.block_of(generation).view;
        }
        answer(ctx, frame, signer.key, Counters::prepare_acked);
    }
    refuse(Counters::prepare_unanswered, K::DROP)
}

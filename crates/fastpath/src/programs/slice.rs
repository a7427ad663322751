//! `slice` (ingress, backup): stores a slice of a Prepare that is longer than a packet, and answers the
//! last one. The steps and their order are in docs/internals/fast-path.md, "Slices".

use bpf_asm::builder::BPF_RB_NO_WAKEUP;
use bpf_asm::lang::*;
use electrode_vr::rules::{Rule, kept};
use electrode_wire::header::{ENTRY_HEADER_BYTES, HEADER_BYTES};
use electrode_wire::slice::{LONGEST, SLICE_BYTES};

use super::frames::Parsed;
use super::header::{EntryHeader, Header, is_padded, message, padded};
use super::ingress::Ingress;
use super::maps::{leave, refuse, shared};
use super::prepare::{LARGE_RECORD, Log, acknowledge, publish, record_of};
use crate::abi::{MESSAGE_BYTES, OP_BITS, OP_MASK, RECORD_SLICE, Shared};
use crate::counters::Counters;

/// Bits of [`Shared::slice`] that hold the bytes left, and as many for the op's low bits.
const FIELD_BITS: u32 = 24;
const FIELD_MASK: u64 = (1 << FIELD_BITS) - 1;

#[program(K::HOOK, otherwise = K::PASS, target = &super::target())]
pub(super) fn slice<K: Ingress>(ctx: &mut Ctx<K>) -> u32 {
    let shared = shared();
    let Some((parsed, header)) = message(ctx) else {
        refuse(Counters::dispatch_foreign, K::PASS)
    };
    let log = Log::find::<K>(shared);
    log.refuse_strangers::<K>(header, parsed);
    let Some(place) = Place::read(ctx, header, parsed) else {
        refuse(Counters::prepare_malformed, K::DROP)
    };
    log.verify(ctx, header, parsed);
    log.refuse_other_primaries(ctx, parsed.frame, shared);
    let newest = if place.op > log.last_op {
        append(ctx, parsed, shared, log, place);
        place.op
    } else if place.is_last() {
        log.note_duplicate::<K>(shared);
        log.last_op
    } else {
        leave(Counters::prepare_slice_again, K::DROP)
    };
    acknowledge(ctx, parsed.frame, log.signer(), newest)
}

/// Stores the slice. Unless it is the last one, the program ends.
#[function]
fn append<K: Ingress>(ctx: &Ctx<K>, parsed: Parsed, shared: &mut Shared, log: Log, place: Place) {
    log.refuse_gap::<K>(place.op);
    let before = shared.slice;
    if place.offset != 0
        && before != place.word(log, place.left)
        && build_time!(kept(Rule::SlicesFollow))
    {
        refuse(Counters::prepare_apart, K::PASS);
    }
    let (mark, next) = match place.is_last() {
        true => (0, 0),
        false => (RECORD_SLICE, place.left - place.bytes),
    };
    let Some(record) = record_of::<K, LARGE_RECORD>(ctx, parsed, log.generation | mark) else {
        refuse(Counters::prepare_full, K::PASS)
    };
    if atomic_compare_exchange(&mut shared.slice, before, place.word(log, next)) == before {
        if !place.is_last() {
            publish(ctx, shared, record);
            log.note_stored::<K>(Counters::prepare_slice);
            exit(K::DROP);
        }
        let new_tail = log.generation << OP_BITS | place.op;
        if atomic_compare_exchange(&mut shared.tail, log.tail, new_tail) == log.tail {
            publish(ctx, shared, record);
            return log.note_stored::<K>(Counters::prepare_stored);
        }
    }
    discard(record, BPF_RB_NO_WAKEUP);
    refuse(Counters::prepare_race, K::PASS);
}

/// The place of a slice.
#[derive(Clone, Copy, Typed)]
struct Place {
    op: u64,
    /// Bytes of the op before it, its own, and those from its start to the op's end.
    offset: usize,
    bytes: usize,
    left: usize,
}

impl Place {
    /// `None`: the slice's numbers contradict each other or its entry's header. User space can't refuse it when it was
    /// acknowledged.
    #[function]
    fn read<K: Ingress>(ctx: &Ctx<K>, header: &Header, parsed: Parsed) -> Option<Place> {
        let (op, numbers) = (header.op, header.first as usize);
        let (offset, left, bytes) = (
            numbers >> 32,
            numbers & 0xffff_ffff,
            parsed.payload - HEADER_BYTES,
        );
        if op == 0 || op > OP_MASK || header.commit > OP_MASK {
            return None;
        }
        if bytes == 0 || bytes & 7 != 0 || bytes > padded(left) || left > LONGEST - HEADER_BYTES {
            return None;
        }
        if parsed.payload > MESSAGE_BYTES {
            refuse(Counters::prepare_large, K::PASS);
        }
        let (place, body) = (
            Place {
                op,
                offset,
                bytes,
                left,
            },
            parsed.frame.udp + (8 + HEADER_BYTES),
        );
        if offset == 0
            && left != ctx.packet::<EntryHeader>(body)?.length as usize + ENTRY_HEADER_BYTES
        {
            return None;
        }
        if place.is_last() && !is_padded(*ctx.packet(body + bytes - 8)?, left) {
            return None;
        }
        Some(place)
    }

    #[function]
    fn is_last(self) -> bool {
        self.bytes == padded(self.left)
    }

    /// [`Shared::slice`] when so many bytes of this op are left.
    #[function]
    fn word(self, log: Log, left: usize) -> u64 {
        log.generation << (2 * FIELD_BITS) | (self.op & FIELD_MASK) << FIELD_BITS | left as u64
    }
}

const _: () = assert!(LONGEST < 1 << FIELD_BITS && 2 * FIELD_BITS + 16 == 64);
const _: () = assert!(SLICE_BYTES + HEADER_BYTES <= MESSAGE_BYTES);

//! `slice` (ingress, backup): stores a slice of a Prepare that is longer than a packet, and answers the
//! last one. The steps and their order are in docs/internals/fast-path.md, "Slices".

use bpf_asm::builder::{BPF_RB_NO_WAKEUP, BuildError, Cond, Function, Packet, Val, View, program};
use bpf_asm::field;
use bpf_asm::program::Program;
use electrode_vr::rules::{Rule, kept};
use electrode_wire::header::{ENTRY_HEADER_BYTES, EntryHeader, HEADER_BYTES, Header};
use electrode_wire::slice;

use super::frames::{Parsed, UDP_MAX, parse};
use super::header::{self, number};
use super::ingress::Ingress;
use super::prepare::{
    Answered, Found, duplicate, look, record, refuse_gap, refuse_other_primaries, refuse_strangers,
    submit, verify,
};
use super::{count, leave, shared};
use crate::abi::{MESSAGE_BYTES, OP_BITS, OP_MASK, RECORD_SLICE, Shared};
use crate::counters::Counters;

/// Bits of [`Shared::slice`] that hold the bytes left, and as many for the op's low bits.
const FIELD_BITS: u32 = 24;
const FIELD_MASK: u64 = (1 << FIELD_BITS) - 1;

/// The place of a slice.
struct Place<'f> {
    op: Val<'f, u64>,
    is_first: Cond<'f>,
    is_last: Cond<'f>,
    /// Bytes from its begin to the op's end.
    left: Val<'f, u64>,
    /// Its own bytes.
    bytes: Val<'f, u64>,
}

pub(super) fn build<K: Ingress>() -> Result<Program, BuildError> {
    program(K::HOOK, "slice", |f| {
        let foreign = || leave(f, Counters::dispatch_foreign, K::PASS);
        let shared = shared(f);
        // The last op that the answer claims.
        let newest = f.var(0u64);
        let answered = Answered::new(f);
        let packet = f.packet();
        let parsed = parse(f, &packet, foreign);
        let header = header::view(&packet, parsed.udp, foreign);
        let found = look(f, shared);
        refuse_strangers(f, header, &parsed, &found);
        let place = Place::read(f, &packet, header, &parsed);
        verify(f, header, &parsed, &found);
        refuse_other_primaries(f, &parsed, shared, &found.copied);
        answered.keep(&parsed, &found.copied);
        f.if_else(
            place.op.le(found.last_op),
            || {
                f.if_(!place.is_last, || {
                    leave(f, Counters::prepare_slice_again, K::DROP)
                });
                duplicate(f, shared, &found);
                newest.set(found.last_op);
            },
            || {
                refuse_gap(f, place.op, found.last_op);
                let before = shared.load(Shared::slice);
                if kept(Rule::SlicesFollow) {
                    let apart = !place.is_first & before.ne(place.word(&found, place.left));
                    f.if_rare(apart, || leave(f, Counters::prepare_apart, K::PASS));
                }
                let mark = f.choose(place.is_last, 0u64, RECORD_SLICE);
                let record =
                    record::<{ MESSAGE_BYTES / 8 }, K>(f, &parsed, found.generation | mark, || {});
                let next = f.choose(place.is_last, 0u64, place.left - place.bytes);
                let after = place.word(&found, next);
                let lost = || {
                    record.discard(BPF_RB_NO_WAKEUP);
                    leave(f, Counters::prepare_race, K::PASS);
                };
                let old = shared.compare_exchange(Shared::slice, before, after);
                f.if_rare(old.ne(before), lost);
                f.if_(!place.is_last, || {
                    submit(f, shared, record);
                    count(f, Counters::prepare_slice);
                    // User space answers this Prepare, so it needs all of it.
                    f.if_rare(!found.copied.answers, || f.ret(K::PASS));
                    f.ret(K::DROP);
                });
                let new_tail = (found.generation << u64::from(OP_BITS)) | place.op;
                let old = shared.compare_exchange(Shared::tail, found.tail, new_tail);
                f.if_rare(old.ne(found.tail), lost);
                submit(f, shared, record);
                count(f, Counters::prepare_stored);
                f.if_rare(!found.copied.answers, || f.ret(K::PASS));
                newest.set(place.op);
            },
        );
        answered.answer(f, newest.get());
    })
}

impl<'f> Place<'f> {
    /// Reads the place, and refuses a slice whose numbers contradict each other or its entry's
    /// header. User space can't refuse it when it was acknowledged.
    fn read<K: Ingress>(
        f: Function<'f, K>,
        packet: &Packet<'f>,
        header: View<'_, 'f, Header>,
        parsed: &Parsed<'f>,
    ) -> Place<'f> {
        let malformed = || leave(f, Counters::prepare_malformed, K::DROP);
        let op = number(header, field!(Header, op));
        let commit = number(header, field!(Header, commit));
        let place = number(header, field!(Header, first));
        let (offset, left) = (place >> 32, place & 0xffff_ffffu64);
        let bytes = parsed.payload - HEADER_BYTES as u64;
        let padded = (left + 7) & !7u64;
        let wrong = op.eq(0)
            | op.gt(OP_MASK)
            | commit.gt(OP_MASK)
            | bytes.eq(0)
            | (bytes & 7).ne(0)
            | bytes.gt(padded)
            | left.gt((slice::LONGEST - HEADER_BYTES) as u64);
        f.if_rare(wrong, malformed);
        f.if_rare(parsed.payload.gt(MESSAGE_BYTES as u64), || {
            leave(f, Counters::prepare_large, K::PASS);
        });
        let body = parsed.udp + HEADER_BYTES as u64;
        f.if_(offset.eq(0), || {
            let entry = packet.view_with::<EntryHeader>(
                body,
                UDP_MAX + 8 + HEADER_BYTES as u64,
                8,
                malformed,
            );
            let length = entry
                .load(field!(EntryHeader, length))
                .to_native()
                .cast::<u64>();
            f.require(left.eq(length + ENTRY_HEADER_BYTES as u64), malformed);
        });
        let is_last = bytes.eq(padded);
        f.if_(is_last, || {
            // 1 to 8 bytes of the last word are the op's; the others are padding.
            let last = body + bytes - 8;
            let word = packet.view_with::<u64>(last, UDP_MAX + MESSAGE_BYTES as u64, 8, malformed);
            let but_one = ((left - 1) & 7) << 3;
            f.require(((word.read() >> but_one) >> 8).eq(0), malformed);
        });
        Place {
            op,
            is_first: offset.eq(0),
            is_last,
            left,
            bytes,
        }
    }

    /// [`Shared::slice`] when so many bytes of this op are left.
    fn word(&self, found: &Found<'f>, left: Val<'f, u64>) -> Val<'f, u64> {
        let generation = found.generation << u64::from(2 * FIELD_BITS);
        generation | ((self.op & FIELD_MASK) << u64::from(FIELD_BITS)) | left
    }
}

const _: () = assert!(slice::LONGEST < 1 << FIELD_BITS && 2 * FIELD_BITS + 16 == 64);
const _: () = assert!(slice::SLICE_BYTES + HEADER_BYTES <= MESSAGE_BYTES);

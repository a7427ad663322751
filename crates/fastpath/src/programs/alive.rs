//! `alive` (ingress, primary): answers for the process, even if that gets no processor at present
//! (docs/internals/protocol.md, rule 22). The program ends with the process. While the process is being torn
//! down, its owner word tells that it is dying.

use bpf_asm::builder::{BuildError, program};
use bpf_asm::field;
use bpf_asm::program::Program;
use electrode_vr::rules::{Rule, kept};
use electrode_wire::header::{HEADER_BYTES, Header, Kind as Message};

use super::answer::{Frame, answer};
use super::frames::parse;
use super::header::{number, set};
use super::ingress::Ingress;
use super::peer::{Refused, admit};
use super::{header, leave, ordered_tail, shared};
use crate::abi::{Block, FLAG_COUNT, OP_BITS, OWNER_DIED, Shared};
use crate::counters::Counters;

const REFUSED: Refused = Refused {
    group: Counters::alive_group,
    index: Counters::alive_index,
    source: Counters::alive_source,
    check: Counters::alive_check,
    malformed: Counters::alive_malformed,
};

pub(super) fn build<K: Ingress>() -> Result<Program, BuildError> {
    program(K::HOOK, "alive", |f| {
        let foreign = || leave(f, Counters::dispatch_foreign, K::PASS);
        let malformed = || leave(f, Counters::alive_malformed, K::DROP);
        let fenced = || leave(f, Counters::alive_fenced, K::PASS);
        let packet = f.packet();
        let parsed = parse(f, &packet, foreign);
        let header = header::view(&packet, parsed.udp, foreign);
        f.require(parsed.payload.eq(HEADER_BYTES as u64), malformed);

        let shared = shared(f);
        let generation = ordered_tail(shared) >> u64::from(OP_BITS);
        let block = shared.at(Shared::blocks).index_masked(generation);
        let current_view = block.load(Block::view);
        let starved = block.load(Block::starved);
        let index = block.load(Block::index);
        let key = [0, 1].map(|at| block.at(Block::key).element(at).read());
        let moved = block.load(Block::generation).ne(generation)
            | (block.load(Block::flags) & FLAG_COUNT).eq(0);
        f.if_rare(moved, fenced);
        admit(f, &packet, header, &parsed, block, key, &REFUSED);
        if kept(Rule::AliveOfAskedView) {
            let view = number(header, field!(Header, view));
            f.if_rare(view.ne(current_view), || {
                leave(f, Counters::alive_view, K::DROP)
            });
        }

        let owner = shared.load(Shared::owner);
        f.if_rare((owner & OWNER_DIED).ne(0), || {
            leave(f, Counters::alive_dead, K::DROP)
        });
        let turn = shared.load(Shared::turn);
        f.if_rare(turn.eq(0), || leave(f, Counters::alive_silent, K::DROP));
        let since = f.var(f.ktime_ns() - turn);
        // The turn began after this program: it was just now.
        f.if_rare(since.get().cast::<i64>().is_negative(), || since.set(0));
        if kept(Rule::AliveAfterTurn) {
            f.if_rare(since.gt(starved), || {
                leave(f, Counters::alive_starved, K::DROP)
            });
        }
        // If the replica was fenced meanwhile, the program must not answer for it.
        let now = ordered_tail(shared) >> u64::from(OP_BITS);
        f.if_rare(now.ne(generation), fenced);
        let frame = Frame {
            ip: parsed.ip,
            udp: parsed.udp,
            family: parsed.family,
            key,
        };
        let failed = || leave(f, Counters::alive_unanswered, K::DROP);
        answer(f, frame, failed, |header| {
            header.store(field!(Header, kind), Message::AliveOk as u8);
            header.store(field!(Header, sender), index.cast::<u8>());
            header.store(field!(Header, flags), 0);
            set(f, header, field!(Header, op), 0u64);
            set(f, header, field!(Header, first), 0u64);
            set(f, header, field!(Header, commit), since.get());
            // `client` stays: the answer echoes the nonce.
            set(f, header, field!(Header, request), 0u64);
        });
        K::send_back(f, Counters::alive_answered, failed);
    })
}

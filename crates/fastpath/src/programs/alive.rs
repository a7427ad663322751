//! `alive` (ingress, primary): answers for the process, even if that gets no processor at present
//! (docs/internals/protocol.md, rule 22). The program ends with the process. While the process is being torn
//! down, its owner word tells that it is dying.

use bpf_asm::lang::*;
use electrode_vr::rules::{Rule, kept};
use electrode_wire::header::HEADER_BYTES;

use super::answer::answer;
use super::header::{ALIVE_OK, message};
use super::ingress::Ingress;
use super::maps::{refuse, shared};
use super::peer::{Refused, admit};
use super::siphash::key_of;
use crate::abi::{FLAG_COUNT, OWNER_DIED};
use crate::counters::Counters;

const REFUSED: Refused = Refused {
    group: Counters::alive_group,
    index: Counters::alive_index,
    source: Counters::alive_source,
    check: Counters::alive_check,
};

#[program(K::HOOK, otherwise = K::PASS, target = &super::target())]
pub(super) fn alive<K: Ingress>(ctx: &mut Ctx<K>) -> u32 {
    let Some((parsed, header)) = message(ctx) else {
        refuse(Counters::dispatch_foreign, K::PASS)
    };
    if parsed.payload != HEADER_BYTES {
        refuse(Counters::alive_malformed, K::DROP);
    }
    let shared = shared();
    let generation = shared.present_generation();
    let block = shared.block_of(generation);
    let (view, starved, index, key) = (block.view, block.starved, block.index, key_of(&block.key));
    if block.generation != generation || block.flags & FLAG_COUNT == 0 {
        refuse(Counters::alive_fenced, K::PASS);
    }
    admit::<K>(header, parsed.source, block, key, REFUSED);
    if header.view != view && build_time!(kept(Rule::AliveOfAskedView)) {
        refuse(Counters::alive_view, K::DROP);
    }
    if shared.owner & OWNER_DIED != 0 {
        refuse(Counters::alive_dead, K::DROP);
    }
    let turn = shared.turn;
    if turn == 0 {
        refuse(Counters::alive_silent, K::DROP);
    }
    // The turn may have begun after this program.
    let since = ((ktime_ns() - turn) as i64).max(0) as u64;
    if since > starved && build_time!(kept(Rule::AliveAfterTurn)) {
        refuse(Counters::alive_starved, K::DROP);
    }
    // If the replica was fenced meanwhile, the program must not answer for it.
    if shared.present_generation() != generation {
        refuse(Counters::alive_fenced, K::PASS);
    }
    // `client` stays: the answer echoes the nonce.
    header.turn_into(ALIVE_OK, index);
    (header.op, header.first, header.commit, header.request) = (0, 0, since, 0);
    answer(ctx, parsed.frame, key, Counters::alive_answered);
    refuse(Counters::alive_unanswered, K::DROP)
}

//! `read_probe` (ingress, backup): confirms the primary's view for its reads, without waking the process
//! (docs/internals/protocol.md, rule 57). A fence precedes every promise, so an armed backup has promised no later view.

use bpf_asm::lang::*;
use electrode_vr::rules::{Rule, kept};
use electrode_wire::header::HEADER_BYTES;

use super::answer::answer;
use super::header::{READ_PROBE_OK, message};
use super::ingress::Ingress;
use super::maps::{refuse, shared};
use super::peer::{Refused, admit};
use super::siphash::key_of;
use crate::abi::{FLAG_STORE, OWNER_DIED};
use crate::counters::Counters;

const REFUSED: Refused = Refused {
    group: Counters::read_probe_group,
    index: Counters::read_probe_index,
    source: Counters::read_probe_source,
    check: Counters::read_probe_check,
};

#[program(K::HOOK, otherwise = K::PASS, target = &super::target())]
pub(super) fn read_probe<K: Ingress>(ctx: &mut Ctx<K>) -> u32 {
    let Some((parsed, header)) = message(ctx) else {
        refuse(Counters::dispatch_foreign, K::PASS)
    };
    if parsed.payload != HEADER_BYTES {
        refuse(Counters::read_probe_malformed, K::DROP);
    }
    // The field `op` holds `ReadProbe::bypasses_kernel`.
    if header.op != 0 {
        refuse(Counters::read_probe_bypassed, K::PASS);
    }
    let shared = shared();
    let generation = shared.present_generation();
    let block = shared.block_of(generation);
    let view = block.view;
    let primary = block.primary;
    let index = block.index;
    let key = key_of(&block.key);
    if (block.generation != generation || block.flags & FLAG_STORE == 0)
        && build_time!(kept(Rule::KernelConfirmsWhileArmed))
    {
        refuse(Counters::read_probe_fenced, K::PASS);
    }
    let sender = admit::<K>(header, parsed.source, block, key, REFUSED);
    if (header.view != view || sender != u64::from(primary))
        && build_time!(kept(Rule::KernelConfirmsOwnView))
    {
        refuse(Counters::read_probe_view, K::PASS);
    }
    // The replica's next process may promise a later view, and can't fence this one's programs.
    if shared.owner & OWNER_DIED != 0 {
        refuse(Counters::read_probe_dead, K::DROP);
    }
    // The copy of the block is whole only if its generation has lasted.
    if shared.present_generation() != generation {
        refuse(Counters::read_probe_fenced, K::PASS);
    }
    // The view and the number stay: the reply echoes them.
    header.turn_into(READ_PROBE_OK, index);
    answer(ctx, parsed.frame, key, Counters::read_probe_answered);
    refuse(Counters::read_probe_unanswered, K::DROP)
}

//! `dispatch` (ingress): finds our messages for this replica, and continues in the program for their
//! kind. It passes every other packet unchanged.

use bpf_asm::lang::*;
use electrode_wire::header::FLAG_KERNEL;

use super::Jump;
use super::header::{ALIVE, PREPARE, PREPARE_HELD, PREPARE_OK, READ_PROBE, SLICE, message};
use super::helpers::{coarse_ktime_ns, continue_in};
use super::ingress::{Ingress, is_for_this_host};
use super::maps::{count, refuse, shared};
use crate::abi::delegation::UNDECIDED;
use crate::counters::Counters;

/// Words of stack that `dispatch` claims for the programs that it calls: at least as much as the
/// deepest of them uses.
///
/// A program that isn't compiled runs in an interpreter, which gives it the stack that the verifier
/// saw it use. A tail call continues in that interpreter, on that stack. Kernels from 6.10 on count
/// only the first program's use, so that a deeper one writes beyond the stack; earlier kernels give
/// every program with tail calls all 512 bytes. Our programs never run uncompiled, since
/// `Dataplane` refuses them. This constant is for the case
/// that the setting changes between that check and the next.
const CLAIMED_WORDS: usize = 48;

#[program(K::HOOK, otherwise = K::PASS, target = &super::target())]
pub(super) fn dispatch<K: Ingress>(ctx: &mut Ctx<K>) -> u32 {
    reserve_stack(8 * CLAIMED_WORDS);
    K::linearize(ctx);
    let Some((parsed, header)) = message(ctx) else {
        refuse(Counters::dispatch_foreign, K::PASS)
    };
    if !header.is_ours() || parsed.payload != header.message_bytes() {
        refuse(Counters::dispatch_foreign, K::PASS);
    }
    let shared = shared();
    let generation = shared.present_generation();
    if !parsed
        .destination
        .is(shared.block_of(generation).own_address())
        || !is_for_this_host(ctx, shared)
    {
        refuse(Counters::dispatch_foreign, K::PASS);
    }
    // R18 holds for every program that is called from here. Each checks that the sender is the packet's source.
    if let Some(open_until) = shared.paths.get(usize::from(header.sender))
        && open_until.wrapping_sub(1) <= coarse_ktime_ns()
    {
        refuse(Counters::dispatch_closed, K::PASS);
    }
    match header.kind {
        PREPARE => {
            count(Counters::dispatch_prepare);
            continue_in(ctx, build_time!(Jump::Prepare as u32));
        }
        SLICE => {
            count(Counters::dispatch_slice);
            continue_in(ctx, build_time!(Jump::Slice as u32));
        }
        PREPARE_OK | PREPARE_HELD => {
            count(Counters::dispatch_prepare_ok);
            if shared.delegation & UNDECIDED != 0 {
                continue_in(ctx, build_time!(Jump::Confirm as u32));
            }
            continue_in(ctx, build_time!(Jump::PrepareOk as u32));
        }
        READ_PROBE => {
            count(Counters::dispatch_read_probe);
            continue_in(ctx, build_time!(Jump::ReadProbe as u32));
        }
        ALIVE => {
            cold_path();
            count(Counters::dispatch_alive);
            continue_in(ctx, build_time!(Jump::Alive as u32));
        }
        _ => {
            count(Counters::dispatch_other);
            if header.flags & FLAG_KERNEL != 0 && (header.request as i64) < 0 {
                continue_in(ctx, build_time!(Jump::Lookup as u32));
            }
        }
    }
    // No program is loaded for it: user space takes the message.
    K::PASS
}

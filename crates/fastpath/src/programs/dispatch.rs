//! `dispatch` (ingress): finds our messages for this replica, and continues in the program for their
//! kind. It passes every other packet unchanged.

use bpf_asm::builder::{BuildError, program};
use bpf_asm::field;
use bpf_asm::program::Program;
use electrode_wire::header::{FLAG_KERNEL, HEADER_BYTES, Header, Kind as Message};

use super::frames::{is_peer, parse};
use super::ingress::Ingress;
use super::{Jump, PROGRAMS, count, header, leave, ordered_tail, shared};
use crate::abi::delegation::UNDECIDED;
use crate::abi::{Block, OP_BITS, PEERS, Shared};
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
pub(super) const CLAIMED_WORDS: usize = 48;

pub(super) fn build<K: Ingress>() -> Result<Program, BuildError> {
    program(K::HOOK, "dispatch", |f| {
        f.stack::<[u64; CLAIMED_WORDS]>().element(0).write(0);
        K::linearize(f);
        let foreign = || leave(f, Counters::dispatch_foreign, K::PASS);
        let packet = f.packet();
        let parsed = parse(f, &packet, foreign);
        let header = header::view(&packet, parsed.udp, foreign);
        f.require(header::is_ours(header), foreign);
        let length = header
            .load(field!(Header, length))
            .to_native()
            .cast::<u64>();
        f.require(parsed.payload.eq(length + HEADER_BYTES as u64), foreign);

        let shared = shared(f);
        let generation = ordered_tail(shared) >> u64::from(OP_BITS);
        let block = shared.at(Shared::blocks).index_masked(generation);
        // The own address never changes, so it is right even in a torn block or one of another
        // generation.
        let index = block.load(Block::index).cast::<u64>();
        let own = block
            .at(Block::peers)
            .index(index & (PEERS as u64 - 1), foreign);
        f.require(is_peer(own, parsed.family, parsed.destination), foreign);

        let kind = header.load(field!(Header, kind));
        f.if_(kind.eq(Message::Prepare as u8), || {
            count(f, Counters::dispatch_prepare);
            PROGRAMS.tail_call(f, Jump::Prepare as u32);
            // `prepare` isn't loaded on this replica: user space takes the message.
            f.ret(K::PASS);
        });
        f.if_(kind.eq(Message::Slice as u8), || {
            count(f, Counters::dispatch_slice);
            PROGRAMS.tail_call(f, Jump::Slice as u32);
            f.ret(K::PASS);
        });
        f.if_(kind.eq(Message::PrepareOk as u8), || {
            count(f, Counters::dispatch_prepare_ok);
            f.if_((shared.load(Shared::delegation) & UNDECIDED).ne(0), || {
                PROGRAMS.tail_call(f, Jump::Confirm as u32);
            });
            PROGRAMS.tail_call(f, Jump::PrepareOk as u32);
            f.ret(K::PASS);
        });
        f.if_rare(kind.eq(Message::Alive as u8), || {
            count(f, Counters::dispatch_alive);
            PROGRAMS.tail_call(f, Jump::Alive as u32);
            f.ret(K::PASS);
        });
        count(f, Counters::dispatch_other);
        let flagged = (header.load(field!(Header, flags)) & FLAG_KERNEL).ne(0);
        let request = header::number(header, field!(Header, request));
        f.if_(flagged & request.cast::<i64>().is_negative(), || {
            PROGRAMS.tail_call(f, Jump::Lookup as u32);
        });
        f.ret(K::PASS);
    })
}

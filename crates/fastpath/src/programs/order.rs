//! `order` (TC ingress, primary): gives the next op number to a write that needs no result, stores it
//! in the ring, and turns its packet into the Prepare. That leaves through `broadcast`.
//!
//! It is no XDP program because XDP can't clone a packet, and its frames don't pass TC egress. The steps
//! are in docs/internals/fast-path.md, "Whole requests".

use bpf_asm::builder::BPF_RB_NO_WAKEUP;
use bpf_asm::lang::*;
use electrode_vr::rules::{Rule, kept};
use electrode_wire::header::{ENTRY_HEADER_BYTES, FLAG_BROADCAST, HEADER_BYTES, MAGIC, VERSION};

use super::checksum::folded;
use super::frames::{Ethernet, PAYLOAD_MAX, Parsed, is_addressed_to, mac_of, parse};
use super::header::{EntryHeader, HEADER_WORDS, PREPARE, padded};
use super::helpers::{
    NEVER_0, PSEUDO, had_tag, has_segments, load_prefix, output, redirect_out, store_prefix,
    update_checksum,
};
use super::ingress::is_for_this_host;
use super::maps::{
    TARGETS, count, delegated, opened_slot, ordered, refuse, scratch, shared, slot_of,
};
use super::request::{Draft, readdress};
use crate::abi::delegation::{
    Admitted, BUSY, Grant, LastOrdered, OPEN, ORDERED_MASK, ORDERED_SHIFT, STATE_MASK, Scratch,
    UNDECIDED,
};
use crate::abi::{
    Block, MESSAGE_BYTES, OP_BITS, OWNER_DIED, Peer, RecordHeader, Shared, TARGET_RESOLVED,
};
use crate::counters::Counters;

/// The request lies a few words after the start of its Prepare. The end of its header is then the
/// entry's header, and its op is in place.
const REQUEST: Draft = Draft {
    first: ENTRY_HEADER_BYTES / 8,
    words: (MESSAGE_BYTES - ENTRY_HEADER_BYTES) / 8,
};
const MESSAGE: Draft = Draft {
    first: 0,
    words: MESSAGE_BYTES / 8,
};

/// The longest op that fits a Prepare of one packet.
const OP_BYTES: usize = MESSAGE_BYTES - HEADER_BYTES - ENTRY_HEADER_BYTES;

/// Leaves a packet to later programs and the stack.
const NEXT: u32 = TC_ACT_UNSPEC;

#[program(Tc, otherwise = NEXT, target = &super::target())]
pub(super) fn order(ctx: &mut Ctx<Tc>) -> u32 {
    if has_segments(ctx) {
        return NEXT;
    }
    pull_headers(ctx);
    let (scratch, shared, delegated) = (scratch(), shared(), delegated());
    let (parsed, mac) = read_header(ctx, scratch, shared)?;
    let word = ordered(&mut shared.delegation);
    let decided = match build_time!(kept(Rule::KernelOrdersOneAtATime)) {
        true => STATE_MASK,
        false => OPEN | BUSY,
    };
    if word & decided != OPEN {
        refuse(Counters::order_closed, NEXT);
    }
    // A fence lies between two delegations, so this generation is the delegation's.
    let generation = shared.tail >> OP_BITS;
    let (block, grant) = (shared.block_of(generation), &delegated.grant);
    let request = REQUEST.header(scratch);
    let index = request.client_index();
    let client = &mut delegated.clients[index];
    if !client.has_sent(request, parsed.source) {
        refuse(Counters::order_stranger, NEXT);
    }
    if client.next != request.request && build_time!(kept(Rule::KernelOrdersNextRequest)) {
        refuse(Counters::order_number, NEXT);
    }
    if ordered_ops(word) >= grant.ops && build_time!(kept(Rule::KernelKeepsCredit)) {
        refuse(Counters::order_credit, NEXT);
    }
    read_op(ctx, parsed, scratch, grant, client);
    let Some(target) = TARGETS.get(grant.carrier as u32) else {
        refuse(Counters::order_no_route, NEXT)
    };
    let next_hop = target.mac;
    if next_hop & TARGET_RESOLVED == 0 || had_tag(ctx) {
        refuse(Counters::order_no_route, NEXT);
    }
    let now = ktime_boot_ns();
    if shared.owner & OWNER_DIED != 0
        || now >= grant.until && build_time!(kept(Rule::DelegationEnds))
    {
        refuse(Counters::order_stalled, NEXT);
    }
    let op = grant.last_op + ordered_ops(word) + 1;
    write_prepare(scratch, block, grant, op, time_at(grant, now));
    scratch.header.generation = generation;

    // R12: all shared memory is written while the word is busy, and a recall waits for that to end.
    let (slot, bytes) = (slot_of(op), scratch.length() + size_of::<RecordHeader>());
    if bytes - 1 >= size_of::<Scratch>()
        || atomic_compare_exchange(&mut shared.delegation, word, word | BUSY) != word
    {
        refuse(Counters::order_race, NEXT);
    }
    if !output(ctx, scratch, bytes, BPF_RB_NO_WAKEUP) {
        cold_path();
        atomic_fetch_add(&mut shared.delegation, BUSY.wrapping_neg());
        refuse(Counters::order_full, NEXT);
    }
    client.next += 1;
    delegated.last = LastOrdered {
        client: index as u64,
        mac,
        sent: now,
    };
    *slot = opened_slot(generation, op);
    atomic_fetch_add(&mut shared.tail, 1);
    let done = (UNDECIDED + (1 << ORDERED_SHIFT) - BUSY) - (word & UNDECIDED);
    atomic_fetch_add(&mut shared.delegation, done);
    count(Counters::order_ordered);

    send(ctx, scratch, next_hop, &target.peer);
    refuse(Counters::order_unsent, TC_ACT_SHOT)
}

/// How many ops the delegation with this word has ordered.
#[function]
pub(super) fn ordered_ops(word: u64) -> u64 {
    word >> ORDERED_SHIFT & ORDERED_MASK
}

/// Makes the headers of a datagram for this replica linear. `dispatch` may run later, or at XDP.
#[function]
fn pull_headers(ctx: &mut Ctx<Tc>) {
    if ctx.packet_len() >= PAYLOAD_MAX {
        return;
    }
    let shared = shared();
    let own = shared.block_of(shared.tail >> OP_BITS).own_address();
    if !is_addressed_to(ctx, own) || !ctx.pull_data(PAYLOAD_MAX as u32) {
        exit(NEXT);
    }
}

/// Copies the header of a write for this replica into the scratch memory. Also returns the MAC from which it came.
#[function]
fn read_header(ctx: &Ctx<Tc>, scratch: &mut Scratch, shared: &Shared) -> Option<(Parsed, u64)> {
    let parsed = parse(ctx)?;
    let mac = mac_of(&ctx.packet::<Ethernet>(0)?.source);
    // The own address and the group are the same in both blocks, or the exchange of the word fails.
    let block = shared.block_of(shared.tail >> OP_BITS);
    let header = REQUEST.header(scratch);
    if parsed.destination.is(block.own_address())
        && is_for_this_host(ctx, shared)
        && ctx.load_bytes(parsed.frame.udp as u32 + 8, header)
        && header.is_ours()
        && parsed.payload == header.message_bytes()
        && header.is_request(block.group)
        && header.request as i64 >= 0
    {
        return Some((parsed, mac));
    }
    None
}

/// Copies the op there too. It passes one with a wrong check, or for which the state machine gives no credit (R14).
#[function]
fn read_op(ctx: &Ctx<Tc>, parsed: Parsed, scratch: &mut Scratch, grant: &Grant, client: &Admitted) {
    let bytes = parsed.payload - HEADER_BYTES;
    if bytes as u64 > grant.op_bytes || bytes - 1 >= OP_BYTES {
        refuse(Counters::order_credit, NEXT);
    }
    *REQUEST.word(scratch, HEADER_WORDS + (bytes >> 3)) = 0;
    let at = (parsed.frame.udp + (8 + HEADER_BYTES)) as u32;
    if !load_prefix(
        ctx,
        at,
        REQUEST.at::<[u8; OP_BYTES]>(scratch, HEADER_WORDS),
        bytes,
    ) {
        refuse(Counters::order_check, NEXT);
    }
    scratch.header.length = parsed.payload as u64;
    if REQUEST.check(scratch, &client.key) != REQUEST.header(scratch).check {
        refuse(Counters::order_check, NEXT);
    }
    if *REQUEST.word(scratch, HEADER_WORDS) & grant.mask != grant.pattern
        && build_time!(kept(Rule::KernelKeepsPattern))
    {
        refuse(Counters::order_credit, NEXT);
    }
}

/// The time of an op that is ordered at this moment, in milliseconds.
#[function]
fn time_at(grant: &Grant, now: u64) -> u64 {
    let time = grant.clock_ms + ((now - grant.clock_at) as i64).max(0) as u64 / 1_000_000;
    match build_time!(kept(Rule::KernelTimeNeverFalls)) {
        true => time.max(grant.least_ms),
        false => time,
    }
}

/// Makes the Prepare of the request, in the scratch memory.
#[function]
fn write_prepare(scratch: &mut Scratch, block: &Block, grant: &Grant, op: u64, time: u64) {
    let entry = MESSAGE.at::<EntryHeader>(scratch, HEADER_WORDS);
    entry.time = time as u32;
    let body = ENTRY_HEADER_BYTES + padded(entry.length as usize);
    let header = MESSAGE.header(scratch);
    (header.magic, header.version, header.kind) = (MAGIC, VERSION, PREPARE);
    (header.sender, header.flags) = (block.index as u8, FLAG_BROADCAST);
    (header.group, header.view) = (block.group, block.view);
    (header.op, header.first, header.commit) = (op, op, op - 1);
    (header.client, header.request) = (grant.sign, time);
    (header.length, header.epoch) = (body as u32, grant.epoch as u32);
    *MESSAGE.word(scratch, HEADER_WORDS + (body >> 3)) = 0;
    scratch.header.length = (HEADER_BYTES + body) as u64;
    MESSAGE.header(scratch).check = MESSAGE.check(scratch, &block.key);
}

/// Puts the Prepare into the packet, sends that to a backup, and ends the program. It returns only if that fails.
#[function]
fn send(ctx: &mut Ctx<Tc>, scratch: &mut Scratch, mac: u64, to: &Peer) -> Option<()> {
    let sum = MESSAGE.sum(scratch);
    let (frame, length) = (parse(ctx)?.frame, scratch.length());
    let sums = readdress(ctx, frame, mac, to, length)?;
    // A packet from a virtual device may still be marked for checksum offload. The helper then adds
    // the pseudo-header alone.
    if ctx.change_tail((frame.udp + 8 + length) as u32)
        && store_prefix(ctx, frame.udp as u32 + 8, &scratch.words, length)
        && update_checksum::<PSEUDO>(ctx, frame.udp, 0, folded(sums.pseudo_header))
        && update_checksum::<NEVER_0>(ctx, frame.udp, 0, folded(sums.udp_header + sum))
    {
        exit(redirect_out(ctx));
    }
    None
}

//! `lookup` (ingress, primary): answers a read with the result that user space gave to the same read, while
//! the lease holds and nothing has been ordered since (docs/internals/fast-path.md, R17).

use bpf_asm::lang::*;
use electrode_vr::rules::{Rule, kept};
use electrode_wire::header::HEADER_BYTES;

use super::checksum::udp_checksum;
use super::frames::{Ethernet, PAYLOAD_MAX, Parsed, Udp, mac_of, parse};
use super::header::{HEADER_WORDS, REPLY, message, padded};
use super::ingress::Ingress;
use super::maps::{delegated, ordered, refuse, scratch, shared};
use super::request::{Draft, readdress};
use crate::abi::delegation::{
    CACHED, Cached, Delegated, MIXER, OPEN, READ_WORDS, REPLY_WORDS, Scratch,
};
use crate::abi::{OP_BITS, OWNER_DIED, Peer};
use crate::counters::Counters;

/// The request, and then its reply.
const MESSAGE: Draft = Draft {
    first: 0,
    words: HEADER_WORDS + REPLY_WORDS,
};

#[program(K::HOOK, otherwise = K::PASS, target = &super::target())]
pub(super) fn lookup<K: Ingress>(ctx: &mut Ctx<K>) -> u32 {
    let shared = shared();
    let word = ordered(&mut shared.delegation);
    // The low half has the state and the number of ops.
    let state = match build_time!(kept(Rule::KernelReadsBeforeOrdering)) {
        true => 0xffff_ffff,
        false => OPEN,
    };
    if word & state != OPEN {
        refuse(Counters::lookup_closed, K::PASS);
    }
    let delegated = delegated();
    if shared.owner & OWNER_DIED != 0
        || build_time!(kept(Rule::KernelReadsUnderLease))
            && ktime_boot_ns() >= delegated.grant.lease_until
    {
        refuse(Counters::lookup_lease, K::PASS);
    }
    let (block, scratch) = (shared.block_of(shared.tail >> OP_BITS), scratch());
    let Some((parsed, header)) = message(ctx) else {
        refuse(Counters::lookup_check, K::PASS)
    };
    let (words, request) = (
        part::<[u64; HEADER_WORDS], _>(header, 0),
        MESSAGE.header(scratch),
    );
    for at in build_time!(0..HEADER_WORDS) {
        *part_mut(request, 8 * at) = words[at];
    }
    let client = &delegated.clients[request.client_index()];
    if !request.is_request(block.group) || !client.has_sent(request, parsed.source) {
        refuse(Counters::lookup_stranger, K::PASS);
    }
    if read_op(ctx, parsed, scratch).is_none() {
        refuse(Counters::lookup_check, K::PASS);
    }
    let Some(cached) = find(scratch, delegated) else {
        refuse(Counters::lookup_miss, K::PASS)
    };
    if MESSAGE.check(scratch, &client.key) != MESSAGE.header(scratch).check {
        refuse(Counters::lookup_check, K::PASS);
    }

    let (reply, body) = (MESSAGE.header(scratch), cached.reply_bytes);
    reply.turn_into(REPLY, block.index);
    (reply.group, reply.view, reply.op, reply.commit) = (block.group, block.view, 0, 0);
    (reply.length, reply.epoch) = (body as u32, delegated.grant.epoch as u32);
    for at in build_time!(0..REPLY_WORDS) {
        *MESSAGE.word(scratch, HEADER_WORDS + at) = cached.reply[at];
    }
    *MESSAGE.word(scratch, MESSAGE.words) = 0;
    scratch.header.length = body + HEADER_BYTES as u64;
    MESSAGE.header(scratch).check = MESSAGE.check(scratch, &client.key);
    let to = client.peer;
    if ordered(&mut shared.delegation) != word {
        refuse(Counters::lookup_closed, K::PASS);
    }
    send(ctx, scratch, &to);
    refuse(Counters::lookup_unanswered, K::DROP)
}

/// Copies the request's op into the scratch memory, with zeros after it.
#[function]
fn read_op<K: Ingress>(ctx: &Ctx<K>, parsed: Parsed, scratch: &mut Scratch) -> Option<()> {
    scratch.header.length = parsed.payload as u64;
    let (start, bytes) = (
        parsed.frame.udp + (8 + HEADER_BYTES),
        parsed.payload - HEADER_BYTES,
    );
    if bytes > 8 * READ_WORDS {
        refuse(Counters::lookup_miss, K::PASS);
    }
    *MESSAGE.at(scratch, HEADER_WORDS) = [0_u64; READ_WORDS + 1];
    // The bytes after the last whole word end the eight that end with the message. They are shifted twice,
    // since a shift by 64 isn't defined.
    let last: u64 = *ctx.packet(start + bytes - 8)?;
    *MESSAGE.word(scratch, HEADER_WORDS + (bytes >> 3)) = last >> ((7 - (bytes & 7)) << 3) >> 8;
    let whole = (scratch.length() - HEADER_BYTES) >> 3;
    for word in 0..READ_WORDS {
        if word >= whole {
            break;
        }
        *MESSAGE.word(scratch, HEADER_WORDS + word) = *ctx.packet(start + (word << 3))?;
    }
    Some(())
}

/// The cache's entry for the request's op, at the place that [`crate::abi::delegation::cache_index`] gives.
#[function]
fn find<'a>(scratch: &mut Scratch, delegated: &'a Delegated) -> Option<&'a Cached> {
    let mut hash = *MESSAGE.word(scratch, HEADER_WORDS) * MIXER;
    for at in build_time!(1..READ_WORDS) {
        hash = (hash.rotate_left(32) ^ *MESSAGE.word(scratch, HEADER_WORDS + at)) * MIXER;
    }
    let cached = &delegated.cache[(hash >> (64 - CACHED.ilog2())) as usize];
    let mut differences = (cached.read_bytes + HEADER_BYTES as u64) ^ scratch.header.length;
    for at in build_time!(0..READ_WORDS) {
        differences |= *MESSAGE.word(scratch, HEADER_WORDS + at) ^ cached.read[at];
    }
    if differences != 0
        || cached.version != delegated.grant.version && build_time!(kept(Rule::CacheOfOneState))
    {
        return None;
    }
    Some(cached)
}

/// Puts the reply into the packet, sends that back, and ends the program. It returns only if that fails.
#[function]
fn send<K: Ingress>(ctx: &mut Ctx<K>, scratch: &mut Scratch, to: &Peer) -> Option<()> {
    let sum = MESSAGE.sum(scratch);
    let frame = parse(ctx)?.frame;
    let start = frame.udp + 8;
    // The packet first gets room for whole words, and is cut to its length at the end.
    let by = (start + padded(scratch.length()) - ctx.packet_len()) as i64;
    if by > 0 {
        grow(ctx, by)?;
    }
    let mac = mac_of(&ctx.packet::<Ethernet>(0)?.source);
    let sums = readdress(ctx, frame, mac, to, scratch.length())?;
    ctx.packet::<Udp>(frame.udp)?.checksum =
        udp_checksum(sums.pseudo_header + sums.udp_header + sum);
    let words = (scratch.length() + 7) >> 3;
    for word in 0..MESSAGE.words {
        if word >= words {
            break;
        }
        *ctx.packet(start + (word << 3))? = *MESSAGE.word(scratch, word);
    }
    let by = start + scratch.length() - ctx.packet_len();
    if !K::resize(ctx, by as i64) {
        return None;
    }
    K::send_back(ctx, Counters::lookup_answered)
}

/// Makes the packet longer by so many bytes, after its headers. If it has no room, the program ends.
///
/// Drivers leave about 200 bytes in front of a packet, but a veth leaves almost none behind it.
#[function]
fn grow<K: Ingress>(ctx: &mut Ctx<K>, by: i64) -> Option<()> {
    if K::grow_front(ctx, by) {
        let from = ctx.packet::<[u64; PAYLOAD_MAX.div_ceil(8)]>(by as usize)?;
        let to = ctx.packet::<[u64; PAYLOAD_MAX.div_ceil(8)]>(0)?;
        for at in build_time!(0..PAYLOAD_MAX.div_ceil(8)) {
            to[at] = from[at];
        }
    } else if !K::resize(ctx, by) {
        refuse(Counters::lookup_no_room, K::PASS);
    }
    Some(())
}

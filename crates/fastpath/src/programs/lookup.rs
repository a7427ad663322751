//! `lookup` (ingress, primary): answers a read with the result that user space gave to the same read, while
//! the lease holds and nothing has been ordered since (docs/internals/fast-path.md, R17).

use bpf_asm::builder::{BuildError, Function, Ptr, Val, program};
use bpf_asm::field;
use bpf_asm::program::Program;
use electrode_vr::rules::{Rule, kept};
use electrode_wire::header::{HEADER_BYTES, Header, Kind as Message};

use super::frames::{Ethernet, UDP_MAX, Udp, parse};
use super::header::{self, HEADER_MAX, Words};
use super::ingress::Ingress;
use super::request::{Draft, HEADER_WORDS, readdress, set_checksum, source_mac};
use super::{DELEGATED, SCRATCH, leave, shared};
use crate::abi::delegation::{
    Admitted, CACHED, Cached, Delegated, Grant, MIXER, OPEN, READ_WORDS, REPLY_WORDS,
};
use crate::abi::{Block, OP_BITS, OWNER_DIED, Peer, Shared};
use crate::counters::Counters;

/// The most words of a message here.
const WORDS: usize = HEADER_WORDS + REPLY_WORDS;

pub(super) fn build<K: Ingress>() -> Result<Program, BuildError> {
    program(K::HOOK, "lookup", |f| {
        let pass = |counter| move || leave(f, counter, K::PASS);
        let (closed, damaged) = (pass(Counters::lookup_closed), pass(Counters::lookup_check));
        let shared = shared(f);
        let word = shared.fetch_add(Shared::delegation, 0u64);
        // The low half has the state and the number of ops.
        let state = if kept(Rule::KernelReadsBeforeOrdering) {
            0xffff_ffff
        } else {
            OPEN
        };
        f.require((word & state).eq(OPEN), closed);
        let delegated = DELEGATED.lookup(f, 0u32, closed);
        let grant = delegated.at(Delegated::grant);
        let no_lease = pass(Counters::lookup_lease);
        f.if_rare((shared.load(Shared::owner) & OWNER_DIED).ne(0), no_lease);
        if kept(Rule::KernelReadsUnderLease) {
            f.require(
                f.ktime_boot_ns().lt(grant.load(Grant::lease_until)),
                no_lease,
            );
        }
        let generation = shared.load(Shared::tail) >> u64::from(OP_BITS);
        let block = shared.at(Shared::blocks).index_masked(generation);
        let draft = Draft {
            scratch: SCRATCH.lookup(f, 0u32, closed),
            first: 0,
            words: WORDS,
        };
        let client = read_request(f, draft, delegated, block);
        let cached = find(f, draft, delegated);
        let check = draft.check(f, client.at(Admitted::key), damaged);
        f.require(check.eq(draft.number(field!(Header, check))), damaged);

        let header = draft.header();
        header.store(field!(Header, kind), Message::Reply as u8);
        header.store(
            field!(Header, sender),
            block.load(Block::index).cast::<u8>(),
        );
        header.store(field!(Header, flags), 0);
        draft.set(field!(Header, group), block.load(Block::group));
        draft.set(field!(Header, view), block.load(Block::view));
        draft.set(field!(Header, op), f.value(0u64));
        draft.set(field!(Header, commit), f.value(0u64));
        let body = cached.load(Cached::reply_bytes);
        header.store(field!(Header, length), body.cast::<u32>().to_le());
        header.store(
            field!(Header, epoch),
            grant.load(Grant::epoch).cast::<u32>().to_le(),
        );
        draft.part(HEADER_WORDS).write(cached.at(Cached::reply));
        draft.word(WORDS).write(0);
        draft.set_length(body + HEADER_BYTES as u64);
        let check = draft.check(f, client.at(Admitted::key), closed);
        draft.set(field!(Header, check), check);
        let to = f.stack::<Peer>();
        to.write(client.at(Admitted::peer));
        f.require(shared.fetch_add(Shared::delegation, 0u64).eq(word), closed);
        send(f, draft, to);
    })
}

/// Copies the request into the scratch memory, with zeros after its op. Returns its client.
fn read_request<'f, K: Ingress>(
    f: Function<'f, K>,
    draft: Draft<'f>,
    delegated: Ptr<'f, Delegated>,
    block: Ptr<'f, Block>,
) -> Ptr<'f, Admitted> {
    let pass = |counter| move || leave(f, counter, K::PASS);
    let (damaged, stranger) = (
        pass(Counters::lookup_check),
        pass(Counters::lookup_stranger),
    );
    let packet = f.packet();
    let parsed = parse(f, &packet, damaged);
    let header = header::view(&packet, parsed.udp, damaged);
    draft
        .part::<Words>(0)
        .copy_from(header.reinterpret::<Words>());
    f.require(draft.is_request(block.load(Block::group)), stranger);
    let (_, client) = draft.client(f, delegated, &parsed, stranger);
    draft.set_length(parsed.payload);
    let op_bytes = parsed.payload - HEADER_BYTES as u64;
    f.require(
        op_bytes.le(8 * READ_WORDS as u64),
        pass(Counters::lookup_miss),
    );
    for at in 0..=READ_WORDS {
        draft.word(HEADER_WORDS + at).write(0);
    }
    let start = parsed.udp + (8 + HEADER_BYTES) as u64;
    let most = HEADER_MAX + (HEADER_BYTES + 8 * READ_WORDS) as u64;
    // The bytes after the last whole word end the eight that end with the message. They are shifted twice,
    // since a shift by 64 isn't defined.
    let last = packet
        .view_at::<u64>(start + op_bytes - 8, most, damaged)
        .read();
    let rest = (last >> ((7 - (op_bytes & 7)) << 3)) >> 8;
    draft
        .word_at((op_bytes >> 3) + HEADER_WORDS as u64, damaged)
        .write(rest);
    let whole = (draft.length() - HEADER_BYTES as u64) >> 3;
    f.loop_up_to(READ_WORDS as u64, |at, lp| {
        f.if_(at.ge(whole), || lp.break_());
        let word = packet
            .view_at::<u64>(start + (at << 3), most, damaged)
            .read();
        draft.word_at(at + HEADER_WORDS as u64, damaged).write(word);
    });
    client
}

/// The cache's entry for the request's op. A miss ends the program.
fn find<'f, K: Ingress>(
    f: Function<'f, K>,
    draft: Draft<'f>,
    delegated: Ptr<'f, Delegated>,
) -> Ptr<'f, Cached> {
    let miss = || leave(f, Counters::lookup_miss, K::PASS);
    let word = |at| draft.word(HEADER_WORDS + at).read();
    let mix = |hash: Val<'f, u64>, at| (hash.rotate_left(32) ^ word(at)) * MIXER;
    let index = (0..READ_WORDS).fold(f.value(0u64), mix) >> u64::from(64 - CACHED.ilog2());
    let cached = delegated.at(Delegated::cache).index_masked(index);
    let length = cached.load(Cached::read_bytes) + HEADER_BYTES as u64;
    let differs =
        |bits: Val<'f, u64>, at| bits | (word(at) ^ cached.at(Cached::read).element(at).read());
    f.require(
        (0..READ_WORDS).fold(length ^ draft.length(), differs).eq(0),
        miss,
    );
    if kept(Rule::CacheOfOneState) {
        let version = delegated.at(Delegated::grant).load(Grant::version);
        f.require(cached.load(Cached::version).eq(version), miss);
    }
    cached
}

/// Puts the reply into the packet, and sends that back.
fn send<'f, K: Ingress>(f: Function<'f, K>, draft: Draft<'f>, to: Ptr<'f, Peer>) {
    let failed = || leave(f, Counters::lookup_unanswered, K::DROP);
    let sum = draft.sum(f, failed);
    let packet = f.packet();
    let parsed = parse(f, &packet, failed);
    let start = parsed.udp + 8;
    // The packet first gets room for whole words, and is cut to its length at the end.
    let by = start + ((draft.length() + 7) & !7u64) - packet.length();
    f.if_(by.cast::<i64>().gt(0), || grow(f, by));
    let packet = f.packet();
    let mac = source_mac(packet.view::<Ethernet>(0, failed));
    let sums = readdress(f, &packet, &parsed, (mac, to), draft.length(), failed);
    let ports = packet.view_at::<Udp>(parsed.udp, UDP_MAX, failed);
    set_checksum(f, ports, sums.pseudo + sums.udp + sum);
    let words = (draft.length() + 7) >> 3;
    f.loop_up_to(WORDS as u64, |at, lp| {
        f.if_(at.ge(words), || lp.break_());
        let word = packet.view_at::<u64>(start + (at << 3), HEADER_MAX + 8 * WORDS as u64, failed);
        word.write(draft.word_at(at, failed).read());
    });
    let by = start + draft.length() - packet.length();
    f.if_rare(K::resize(f, packet, by).is_negative(), failed);
    K::send_back(f, Counters::lookup_answered, failed);
}

/// Makes the packet longer by so many bytes, after its headers. If it has no room, the program ends.
///
/// Drivers leave about 200 bytes in front of a packet, but a veth leaves almost none behind it.
fn grow<'f, K: Ingress>(f: Function<'f, K>, by: Val<'f, u64>) {
    let failed = || leave(f, Counters::lookup_unanswered, K::DROP);
    let at_the_end = || {
        let moved = K::resize(f, f.packet(), by);
        f.if_rare(moved.is_negative(), || {
            leave(f, Counters::lookup_no_room, K::PASS)
        });
    };
    let Some(moved) = K::grow_front(f, by) else {
        return at_the_end();
    };
    f.if_else(moved.is_negative(), at_the_end, || {
        type Headers = [u64; HEADER_MAX.div_ceil(8) as usize];
        let packet = f.packet();
        let from = packet.view_at::<Headers>(by, 8 * WORDS as u64, failed);
        let to = packet.view::<Headers>(0, failed);
        for at in 0..size_of::<Headers>() / 8 {
            to.element(at).write(from.element(at).read());
        }
    });
}

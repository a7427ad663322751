//! `order` (TC ingress, primary): gives the next op number to a write that needs no result, stores it
//! in the ring, and turns its packet into the Prepare. That leaves through `broadcast`.
//!
//! It is no XDP program because XDP can't clone a packet, and its frames don't pass TC egress. The steps
//! are in docs/internals/fast-path.md, "Whole requests".

use bpf_asm::builder::{
    BPF_RB_NO_WAKEUP, BuildError, Function, Ptr, TC_ACT_SHOT, TC_ACT_UNSPEC, Tc, Val, classifier,
};
use bpf_asm::field;
use bpf_asm::program::Program;
use electrode_vr::rules::{Rule, kept};
use electrode_wire::header::{
    ENTRY_HEADER_BYTES, EntryHeader, FLAG_BROADCAST, HEADER_BYTES, Header, Kind as Message, MAGIC,
    VERSION,
};

use super::frames::{Ethernet, Udp, folded, is_peer, parse};
use super::ingress::{NEVER_0, PSEUDO};
use super::request::{Draft, HEADER_WORDS, readdress, source_mac};
use super::{DELEGATED, RING, SCRATCH, SHARED, SLOT_WORDS, TARGETS, count, leave};
use crate::abi::delegation::{
    Admitted, BUSY, Delegated, Grant, LastOrdered, OPEN, ORDERED_MASK, ORDERED_SHIFT, STATE_MASK,
    Scratch, UNDECIDED,
};
use crate::abi::{
    Block, MESSAGE_BYTES, OP_BITS, OWNER_DIED, PEERS, RecordHeader, SLOTS, Shared, TARGET_RESOLVED,
    Target,
};
use crate::counters::Counters;

/// The request lies so many words after the start of its Prepare. The end of its header is then the
/// entry's header, and its op is in place.
const REQUEST_AT: usize = ENTRY_HEADER_BYTES / 8;

/// The longest op that fits a Prepare of one packet.
const OP_BYTES: u64 = (MESSAGE_BYTES - HEADER_BYTES - ENTRY_HEADER_BYTES) as u64;

/// The memory that the program works on.
#[derive(Clone, Copy)]
struct Maps<'f> {
    shared: Ptr<'f, Shared>,
    delegated: Ptr<'f, Delegated>,
    request: Draft<'f>,
    prepare: Draft<'f>,
}

/// What the program has read before it decides.
struct Found<'f> {
    /// The word of the delegation.
    word: Val<'f, u64>,
    generation: Val<'f, u64>,
    block: Ptr<'f, Block>,
    index: Val<'f, u64>,
    client: Ptr<'f, Admitted>,
    mac: Val<'f, u64>,
}

pub(super) fn build() -> Result<Program, BuildError> {
    classifier("order", |f| {
        let next = || f.ret(TC_ACT_UNSPEC);
        let scratch = SCRATCH.lookup(f, 0u32, next);
        let draft = |first| Draft {
            scratch,
            first,
            words: MESSAGE_BYTES / 8 - first,
        };
        let maps = Maps {
            shared: SHARED.lookup(f, 0u32, next),
            delegated: DELEGATED.lookup(f, 0u32, next),
            request: draft(REQUEST_AT),
            prepare: draft(0),
        };
        let found = read_request(f, maps);
        verify(f, maps, &found);
        let grant = maps.delegated.at(Delegated::grant);
        let no_route = || leave(f, Counters::order_no_route, TC_ACT_UNSPEC);
        let target = TARGETS.lookup(f, grant.load(Grant::carrier).cast::<u32>(), no_route);
        let mac = target.load(Target::mac);
        f.if_rare(
            (mac & TARGET_RESOLVED).eq(0) | f.vlan_present().ne(0),
            no_route,
        );
        let now = write_prepare(f, maps, &found);
        decide(f, maps, &found, now);
        send(f, maps.prepare, mac, target);
    })
}

/// Copies the request into the scratch memory. Any packet that isn't to be ordered ends the program.
fn read_request<'f>(f: Function<'f, Tc>, maps: Maps<'f>) -> Found<'f> {
    let Maps {
        shared,
        delegated,
        request,
        ..
    } = maps;
    let next = || f.ret(TC_ACT_UNSPEC);
    let pass = |counter| move || leave(f, counter, TC_ACT_UNSPEC);
    let packet = f.packet();
    let parsed = parse(f, &packet, next);
    let mac = source_mac(packet.view::<Ethernet>(0, next));
    // The own address and the group are the same in both blocks, or the exchange of the word fails.
    let generation = shared.load(Shared::tail) >> u64::from(OP_BITS);
    let block = shared.at(Shared::blocks).index_masked(generation);
    let index = block.load(Block::index).cast::<u64>() & (PEERS as u64 - 1);
    let own = block.at(Block::peers).index(index, next);
    f.require(is_peer(own, parsed.family, parsed.destination), next);
    let at = (parsed.udp + 8).cast::<u32>();
    let header = request.header();
    f.if_(f.load_bytes(at, header).is_negative(), next);
    let op_bytes = header
        .load(field!(Header, length))
        .to_native()
        .cast::<u64>();
    let ours = header.load(field!(Header, magic)).to_native().eq(MAGIC)
        & header.load(field!(Header, version)).eq(VERSION)
        & parsed.payload.eq(op_bytes + HEADER_BYTES as u64);
    f.require(ours & request.is_request(block.load(Block::group)), next);
    let number = request.number(field!(Header, request));
    f.if_(number.cast::<i64>().is_negative(), next);

    let word = shared.fetch_add(Shared::delegation, 0u64);
    let decided = if kept(Rule::KernelOrdersOneAtATime) {
        STATE_MASK
    } else {
        OPEN | BUSY
    };
    f.require((word & decided).eq(OPEN), pass(Counters::order_closed));
    // A fence lies between two delegations, so this generation is the delegation's.
    let generation = shared.load(Shared::tail) >> u64::from(OP_BITS);
    let block = shared.at(Shared::blocks).index_masked(generation);
    let (index, client) = request.client(f, delegated, &parsed, pass(Counters::order_stranger));
    if kept(Rule::KernelOrdersNextRequest) {
        f.require(
            client.load(Admitted::next).eq(number),
            pass(Counters::order_number),
        );
    }
    let no_credit = pass(Counters::order_credit);
    let grant = delegated.at(Delegated::grant);
    f.require(op_bytes.le(grant.load(Grant::op_bytes)), no_credit);
    if kept(Rule::KernelKeepsCredit) {
        f.require(ordered(word).lt(grant.load(Grant::ops)), no_credit);
    }
    let op = request.part::<[u8; OP_BYTES as usize]>(HEADER_WORDS);
    let op = op.prefix(op_bytes, no_credit);
    request
        .word_at((op_bytes >> 3) + HEADER_WORDS as u64, no_credit)
        .write(0);
    let loaded = f.load_bytes(at + HEADER_BYTES as u32, op);
    f.if_rare(loaded.is_negative(), pass(Counters::order_check));
    request.set_length(parsed.payload);
    Found {
        word,
        generation,
        block,
        index,
        client,
        mac,
    }
}

/// How many ops the delegation has ordered.
fn ordered(word: Val<'_, u64>) -> Val<'_, u64> {
    (word >> ORDERED_SHIFT) & ORDERED_MASK
}

/// Passes a request with a wrong check, or an op for which the state machine gives no credit (R14).
fn verify<'f>(f: Function<'f, Tc>, maps: Maps<'f>, found: &Found<'f>) {
    let damaged = || leave(f, Counters::order_check, TC_ACT_UNSPEC);
    let request = maps.request;
    let check = request.check(f, found.client.at(Admitted::key), damaged);
    f.require(check.eq(request.number(field!(Header, check))), damaged);
    if kept(Rule::KernelKeepsPattern) {
        let grant = maps.delegated.at(Delegated::grant);
        let start = request.word(HEADER_WORDS).read() & grant.load(Grant::mask);
        f.require(start.eq(grant.load(Grant::pattern)), || {
            leave(f, Counters::order_credit, TC_ACT_UNSPEC);
        });
    }
}

/// Makes the Prepare of the request, in the scratch memory. Returns the present moment.
fn write_prepare<'f>(f: Function<'f, Tc>, maps: Maps<'f>, found: &Found<'f>) -> Val<'f, u64> {
    let Maps {
        shared,
        delegated,
        prepare,
        ..
    } = maps;
    let stalled = || leave(f, Counters::order_stalled, TC_ACT_UNSPEC);
    let grant = delegated.at(Delegated::grant);
    let now = f.ktime_boot_ns();
    f.if_rare((shared.load(Shared::owner) & OWNER_DIED).ne(0), stalled);
    if kept(Rule::DelegationEnds) {
        f.if_rare(now.ge(grant.load(Grant::until)), stalled);
    }
    let passed = (now - grant.load(Grant::clock_at)).cast::<i64>();
    let passed = f.choose(passed.is_negative(), 0u64, passed.cast::<u64>());
    let time = f.var(grant.load(Grant::clock_ms) + passed / 1_000_000u64);
    if kept(Rule::KernelTimeNeverFalls) {
        let least = grant.load(Grant::least_ms);
        f.if_(time.lt(least), || time.set(least));
    }
    let entry = prepare.part::<EntryHeader>(HEADER_WORDS);
    entry.store(field!(EntryHeader, time), time.get().cast::<u32>().to_le());
    let op_bytes = entry
        .load(field!(EntryHeader, length))
        .to_native()
        .cast::<u64>();
    let body = ((op_bytes + 7) & !7u64) + ENTRY_HEADER_BYTES as u64;
    let op = grant.load(Grant::last_op) + ordered(found.word) + 1;

    let header = prepare.header();
    header.store(field!(Header, magic), f.value(MAGIC).to_le());
    header.store(field!(Header, version), VERSION);
    header.store(field!(Header, kind), Message::Prepare as u8);
    header.store(
        field!(Header, sender),
        found.block.load(Block::index).cast::<u8>(),
    );
    header.store(field!(Header, flags), FLAG_BROADCAST);
    prepare.set(field!(Header, group), found.block.load(Block::group));
    prepare.set(field!(Header, view), found.block.load(Block::view));
    prepare.set(field!(Header, op), op);
    prepare.set(field!(Header, first), op);
    prepare.set(field!(Header, commit), op - 1);
    prepare.set(field!(Header, client), grant.load(Grant::sign));
    prepare.set(field!(Header, request), time.get());
    header.store(field!(Header, length), body.cast::<u32>().to_le());
    header.store(
        field!(Header, epoch),
        grant.load(Grant::epoch).cast::<u32>().to_le(),
    );
    let length = body + HEADER_BYTES as u64;
    prepare.word_at(length >> 3, stalled).write(0);
    prepare.set_length(length);
    let check = prepare.check(f, found.block.at(Block::key), stalled);
    prepare.set(field!(Header, check), check);
    let front = prepare.scratch.at(Scratch::header);
    front.store(RecordHeader::generation, found.generation);
    now
}

/// Orders the op, unless the word has changed since it was read. All shared memory is written while the
/// word is busy, and a recall waits for that to end (R12).
fn decide<'f>(f: Function<'f, Tc>, maps: Maps<'f>, found: &Found<'f>, now: Val<'f, u64>) {
    let Maps {
        shared,
        delegated,
        prepare,
        ..
    } = maps;
    let lost = || leave(f, Counters::order_race, TC_ACT_UNSPEC);
    let op = prepare.number(field!(Header, op));
    let slot = SLOT_WORDS.lookup(f, (op & u64::from(SLOTS - 1)).cast::<u32>(), lost);
    let record =
        (prepare.scratch).prefix(prepare.length() + size_of::<RecordHeader>() as u64, lost);
    let word = found.word;
    f.require(
        shared
            .compare_exchange(Shared::delegation, word, word | BUSY)
            .eq(word),
        lost,
    );
    f.if_rare(
        RING.output(f, record, BPF_RB_NO_WAKEUP).is_negative(),
        || {
            shared.fetch_add(Shared::delegation, BUSY.wrapping_neg());
            leave(f, Counters::order_full, TC_ACT_UNSPEC);
        },
    );
    found.client.at(Admitted::next).update(|next| next + 1);
    let last = delegated.at(Delegated::last);
    last.store(LastOrdered::client, found.index);
    last.store(LastOrdered::mac, found.mac);
    last.store(LastOrdered::sent, now);
    slot.write(((found.generation << 32) | (op & 0xffff_ffff)) << 16);
    shared.fetch_add(Shared::tail, 1u64);
    let done = (UNDECIDED + (1 << ORDERED_SHIFT) - BUSY) - (word & UNDECIDED);
    shared.fetch_add(Shared::delegation, done);
    count(f, Counters::order_ordered);
}

/// Puts the Prepare into the packet, and sends that to a backup.
fn send<'f>(f: Function<'f, Tc>, prepare: Draft<'f>, mac: Val<'f, u64>, target: Ptr<'f, Target>) {
    let failed = || leave(f, Counters::order_unsent, TC_ACT_SHOT);
    let sum = prepare.sum(f, failed);
    let packet = f.packet();
    let parsed = parse(f, &packet, failed);
    let (udp, length) = (parsed.udp, prepare.length());
    let to = (mac, target.at(Target::peer));
    let sums = readdress(f, &packet, &parsed, to, length, failed);
    let moved = f.change_tail(packet, (udp + 8 + length).cast::<u32>());
    f.if_rare(moved.is_negative(), failed);
    let message = prepare.scratch.at(Scratch::words).prefix(length, failed);
    let stored = f.store_bytes(f.packet(), (udp + 8).cast::<u32>(), message, 0);
    f.if_rare(stored.is_negative(), failed);
    // A packet from a virtual device may still be marked for checksum offload. The helper then adds
    // the pseudo-header alone.
    let at = udp + core::mem::offset_of!(Udp, checksum) as u64;
    for (sum, flags) in [(sums.pseudo, PSEUDO), (sums.udp + sum, NEVER_0)] {
        let added = f.l4_csum_replace(f.packet(), at, f.value(0u64), folded(sum), flags);
        f.if_rare(added.is_negative(), failed);
    }
    f.ret(f.redirect(f.ifindex(), 0));
}

//! `broadcast` (TC egress, primary): user space sends one Prepare with `FLAG_BROADCAST` to one
//! backup. The program sends a copy to each other backup whose next hop is known; the original
//! leaves last.
//!
//! It never decides a packet's fate. Every path returns `TC_ACT_UNSPEC` (`TCX_NEXT`), so that later
//! programs and filters see foreign packets, the original and each copy.

use bpf_asm::builder::{BuildError, Function, TC_ACT_UNSPEC, Tc, Val, Var, View, classifier};
use bpf_asm::field;
use bpf_asm::program::Program;
use electrode_wire::header::{FLAG_BROADCAST, Header};

use super::frames::{Ethernet, IP_MAX, Ipv4, Ipv6, UDP_MAX, Udp, is_peer, parse};
use super::{TARGETS, add, count, header, ordered_tail};
use crate::abi::{Block, CLONE_MARK, OP_BITS, PEERS, Peer, Shared, TARGET_RESOLVED, Target};
use crate::counters::Counters;

/// `BPF_F_PSEUDO_HDR`: the change is in the pseudo-header too.
const PSEUDO: u64 = 1 << 4;
/// `BPF_F_MARK_MANGLED_0`: a UDP checksum of 0 means "none" and stays.
const MANGLED_0: u64 = 1 << 5;

/// The packet that user space sent, and this replica's place in the group.
struct Original<'f> {
    udp: Var<'f, u64>,
    ip: Var<'f, u64>,
    family: Var<'f, u32>,
    index: Var<'f, u64>,
    replicas: Var<'f, u64>,
    mac: Var<'f, u64>,
    address: [Var<'f, u64>; 2],
    port: Var<'f, u32>,
}

pub(super) fn build() -> Result<Program, BuildError> {
    classifier("broadcast", |f| {
        let next = || f.ret(TC_ACT_UNSPEC);
        // A copy passes through this program again.
        f.if_(f.mark().eq(CLONE_MARK), next);
        let original = Original::read(f);
        count(f, Counters::broadcast_handled);
        let mark = f.mark();
        f.set_mark(CLONE_MARK);
        f.loop_up_to(PEERS as u64, |at, lp| {
            f.if_(at.ge(original.replicas.get()), || lp.break_());
            f.if_(at.eq(original.index.get()), || lp.continue_());
            let target = TARGETS.lookup(f, at.cast::<u32>(), || lp.break_());
            let peer = target.at(Target::peer);
            let words = peer.at(Peer::address);
            let same = original.address[0].eq(words.element(0).read())
                & original.address[1].eq(words.element(1).read())
                & original.port.eq(peer.load(Peer::port));
            // This backup gets the original.
            f.if_(same, || lp.continue_());
            // No replica has this index.
            f.if_rare(original.family.ne(peer.load(Peer::family)), || {
                lp.continue_()
            });
            f.if_rare((target.load(Target::mac) & TARGET_RESOLVED).eq(0), || {
                count(f, Counters::broadcast_unresolved);
                lp.continue_();
            });
            let to = Destination {
                mac: target.load(Target::mac),
                words: [words.element(0).read(), words.element(1).read()],
                port: peer.load(Peer::port),
            };
            original.rewrite(f, to, || lp.break_());
            let sent = f.clone_redirect(f.packet(), f.ifindex(), 0);
            f.if_else(
                sent.is_negative(),
                || count(f, Counters::broadcast_clone_failed),
                || add(f, Counters::broadcast_cloned, 1),
            );
        });
        // The original goes to its own destination.
        f.set_mark(mark);
        let to = Destination {
            mac: original.mac.get(),
            words: original.address.map(Var::get),
            port: original.port.get(),
        };
        original.rewrite(f, to, next);
        f.ret(TC_ACT_UNSPEC);
    })
}

impl<'f> Original<'f> {
    /// Reads the packet. One that isn't to be copied ends the program.
    fn read(f: Function<'f, Tc>) -> Original<'f> {
        let next = || f.ret(TC_ACT_UNSPEC);
        let unfit = || {
            count(f, Counters::broadcast_unfit);
            f.ret(TC_ACT_UNSPEC);
        };
        let original = Original {
            mac: f.var(0u64),
            udp: f.var(0u64),
            ip: f.var(0u64),
            family: f.var(0u32),
            index: f.var(0u64),
            replicas: f.var(0u64),
            address: [f.var(0u64), f.var(0u64)],
            port: f.var(0u32),
        };
        let packet = f.packet();
        let parsed = parse(f, &packet, next);
        let header = header::view(&packet, parsed.udp, next);
        f.require(header::is_ours(header), next);
        let flags = header.load(field!(Header, flags));
        f.require((flags & FLAG_BROADCAST).ne(0), next);
        let shared = super::SHARED.lookup(f, 0u32, next);
        let generation = ordered_tail(shared) >> u64::from(OP_BITS);
        // A fence and an arm write both blocks, so index, size and addresses are the present ones.
        let block = shared.at(Shared::blocks).index_masked(generation);
        original.index.set(block.load(Block::index).cast::<u64>());
        let replicas = block.load(Block::replicas).cast::<u64>();
        original.replicas.set(replicas);
        let index = original.index.get() & (PEERS as u64 - 1);
        let own = block.at(Block::peers).index(index, next);
        f.require(is_peer(own, parsed.family, parsed.source), next);
        f.if_rare(f.gso_segs().gt(1), unfit);
        let ethernet = packet.view::<Ethernet>(0, next);
        let high = ethernet.at(Ethernet::destination_high);
        let high = high.reinterpret::<u32>().read().cast::<u64>();
        let low = ethernet.at(Ethernet::destination_low);
        let low = low.reinterpret::<u16>().read().cast::<u64>();
        original.mac.set(high | (low << 32));
        original.udp.set(parsed.udp);
        original.ip.set(parsed.ip);
        original.family.set(parsed.family);
        original.address[0].set(parsed.destination.words[0]);
        original.address[1].set(parsed.destination.words[1]);
        original.port.set(parsed.destination.port);
        original
    }

    fn rewrite(&self, f: Function<'f, Tc>, to: Destination<'f>, failed: impl Fn() + Copy) {
        let (ip, udp) = (self.ip.get(), self.udp.get());
        rewrite(f, ip, udp, self.family.get(), to, failed);
    }
}

/// A packet's destination.
struct Destination<'f> {
    mac: Val<'f, u64>,
    words: [Val<'f, u64>; 2],
    port: Val<'f, u32>,
}

/// Writes the destination's MAC, IP address and port, and updates the checksums that cover them.
fn rewrite<'f>(
    f: Function<'f, Tc>,
    ip: Val<'f, u64>,
    udp: Val<'f, u64>,
    family: Val<'f, u32>,
    to: Destination<'f>,
    failed: impl Fn() + Copy,
) {
    let Destination { mac, words, port } = to;
    let packet = f.packet();
    let ethernet = packet.view::<Ethernet>(0, failed);
    ethernet
        .at(Ethernet::destination_high)
        .reinterpret::<u32>()
        .write(mac.cast::<u32>());
    ethernet
        .at(Ethernet::destination_low)
        .reinterpret::<u16>()
        .write((mac >> 32).cast::<u16>());
    let ports: View<'_, 'f, Udp> = packet.view_at(udp, UDP_MAX, failed);
    let old_port = ports.load(Udp::destination);
    let new_port = port.cast::<u16>();
    ports.store(Udp::destination, new_port);
    // The old and the new address as sums of 16-bit words, for the checksums; in memory order, as
    // the kernel's helpers expect them.
    let (from, to): (Var<'f, u64>, Var<'f, u64>) = (f.var(0u64), f.var(0u64));
    f.if_else(
        family.eq(4),
        || {
            let header = packet.view_at::<Ipv4>(ip, IP_MAX, failed);
            let old = header.load(Ipv4::destination).cast::<u64>();
            let new = words[0] & 0xffff_ffff;
            header.store(Ipv4::destination, new.cast::<u32>());
            // RFC 1624: HC' = ~(~HC + ~m + m').
            let sum = (!header.load(Ipv4::checksum)).cast::<u64>() + (old ^ 0xffff_ffffu64) + new;
            header.store(
                Ipv4::checksum,
                (super::frames::folded(sum) ^ 0xffffu64).cast::<u16>(),
            );
            from.set(old);
            to.set(new);
        },
        || {
            let header = packet.view_at::<Ipv6>(ip, IP_MAX, failed);
            // The helper takes the old and the new value as 32 bits each. So both 16-byte addresses
            // are folded first, which leaves the difference of their sums.
            let (mut old, mut new) = (f.value(0u64), f.value(0u64));
            for (at, is) in words.into_iter().enumerate() {
                let place = header.at(Ipv6::destination).element(at);
                let was = place.read();
                place.write(is);
                old = old + (was & 0xffff_ffff) + (was >> 32);
                new = new + (is & 0xffff_ffff) + (is >> 32);
            }
            from.set(super::frames::folded(old));
            to.set(super::frames::folded(new));
        },
    );
    let checksum = udp + core::mem::offset_of!(Udp, checksum) as u64;
    let moved = f.l4_csum_replace(
        packet,
        checksum,
        from.get(),
        to.get(),
        PSEUDO | MANGLED_0 | 4,
    );
    f.if_rare(moved.is_negative(), || count(f, Counters::broadcast_unfit));
    let (from, to) = (old_port.cast::<u64>(), new_port.cast::<u64>());
    let moved = f.l4_csum_replace(f.packet(), checksum, from, to, MANGLED_0 | 2);
    f.if_rare(moved.is_negative(), || count(f, Counters::broadcast_unfit));
}

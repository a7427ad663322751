//! What differs between the two hooks at which the programs take incoming packets: XDP and TC ingress.

use bpf_asm::builder::{
    Field, Function, Packet, Packets, TC_ACT_SHOT, TC_ACT_UNSPEC, Tc, Val, XDP_DROP, XDP_PASS,
    XDP_TX, Xdp,
};

use super::frames::{UDP_MAX, Udp, folded, is_peer, parse};
use super::request::halves;
use super::{count, leave, ordered_tail, shared};
use crate::abi::{Block, MESSAGE_BYTES, OP_BITS, PEERS, Shared};
use crate::counters::Counters;

/// `BPF_F_PSEUDO_HDR`: the sum is the pseudo-header's.
pub(super) const PSEUDO: u64 = 1 << 4;
/// `BPF_F_MARK_MANGLED_0` and `BPF_F_MARK_ENFORCE`: a checksum of 0 is written as all ones.
pub(super) const NEVER_0: u64 = 1 << 5 | 1 << 6;

/// A hook for incoming packets.
pub(super) trait Ingress: Packets {
    const HOOK: Self;
    /// The action that leaves a packet to later programs and the stack.
    const PASS: u32;
    const DROP: u32;

    /// Makes all of a message for this replica readable.
    fn linearize(_f: Function<'_, Self>) {}

    /// Adds so many bytes at the packet's end, or removes them. Returns 0 or a negative error.
    fn resize<'f>(f: Function<'f, Self>, packet: Packet<'f>, by: Val<'f, u64>) -> Val<'f, i64>;

    /// The same at its start, if the hook has room there.
    fn grow_front<'f>(_f: Function<'f, Self>, _by: Val<'f, u64>) -> Option<Val<'f, i64>> {
        None
    }

    /// Counts, and ends the program: the packet leaves where it came in. Its checksums are complete.
    fn send_back(f: Function<'_, Self>, counter: Field<Counters, u64>, failed: impl Fn() + Copy);
}

impl Ingress for Xdp {
    const HOOK: Xdp = Xdp;
    const PASS: u32 = XDP_PASS;
    const DROP: u32 = XDP_DROP;

    fn resize<'f>(f: Function<'f, Xdp>, packet: Packet<'f>, by: Val<'f, u64>) -> Val<'f, i64> {
        f.adjust_tail(packet, by.cast::<i64>())
    }

    fn grow_front<'f>(f: Function<'f, Xdp>, by: Val<'f, u64>) -> Option<Val<'f, i64>> {
        Some(f.adjust_head(f.packet(), (0 - by).cast::<i64>()))
    }

    fn send_back(f: Function<'_, Xdp>, counter: Field<Counters, u64>, _: impl Fn() + Copy) {
        leave(f, counter, XDP_TX);
    }
}

impl Ingress for Tc {
    const HOOK: Tc = Tc;
    const PASS: u32 = TC_ACT_UNSPEC;
    const DROP: u32 = TC_ACT_SHOT;

    /// Drivers leave all but the headers in pages. Other traffic is never copied.
    fn linearize(f: Function<'_, Tc>) {
        let foreign = || leave(f, Counters::dispatch_foreign, TC_ACT_UNSPEC);
        let length = f.len().cast::<u64>();
        f.if_(f.packet().length().lt(length), || {
            let parsed = parse(f, &f.packet(), foreign);
            let shared = shared(f);
            let block = (shared.at(Shared::blocks))
                .index_masked(ordered_tail(shared) >> u64::from(OP_BITS));
            let index = block.load(Block::index).cast::<u64>() & (PEERS as u64 - 1);
            let own = block.at(Block::peers).index(index, foreign);
            f.require(is_peer(own, parsed.family, parsed.destination), foreign);
            let too_long = || leave(f, Counters::dispatch_other, TC_ACT_UNSPEC);
            f.require(parsed.payload.le(MESSAGE_BYTES as u64), too_long);
            f.if_rare(f.pull_data(f.packet(), f.len()).is_negative(), too_long);
        });
    }

    fn resize<'f>(f: Function<'f, Tc>, packet: Packet<'f>, by: Val<'f, u64>) -> Val<'f, i64> {
        let length = packet.length() + by;
        f.change_tail(packet, length.cast::<u32>())
    }

    /// A packet from a virtual device may still be marked for checksum offload. The device then expects the
    /// pseudo-header's sum alone. Only the helper knows, so the checksum is written again through it.
    fn send_back(f: Function<'_, Tc>, counter: Field<Counters, u64>, failed: impl Fn() + Copy) {
        let packet = f.packet();
        let parsed = parse(f, &packet, failed);
        let ports = packet.view_at::<Udp>(parsed.udp, UDP_MAX, failed);
        let lengths = ports.load(Udp::length).raw().cast::<u64>() + u64::from(17_u16.to_be());
        let words = parsed
            .source
            .words
            .into_iter()
            .chain(parsed.destination.words);
        let pseudo = folded(words.fold(lengths, |sum, word| sum + halves(word.get())));
        let checksum = ports.load(Udp::checksum).cast::<u64>();
        let rest = folded((checksum ^ 0xffffu64) + (pseudo ^ 0xffffu64));
        ports.store(Udp::checksum, 0);
        let at = parsed.udp + core::mem::offset_of!(Udp, checksum) as u64;
        let add = |sum, flags| {
            let added = f.l4_csum_replace(f.packet(), at, f.value(0u64), sum, flags);
            f.if_rare(added.is_negative(), failed);
        };
        add(pseudo, PSEUDO);
        // IPv4 allows 0, for a datagram without a checksum.
        f.if_else(checksum.eq(0), || add(rest, 0), || add(rest, NEVER_0));
        count(f, counter);
        f.ret(f.redirect(f.ifindex(), 0));
    }
}

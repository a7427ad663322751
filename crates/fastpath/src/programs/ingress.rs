//! What differs between the two hooks at which the programs take incoming packets: XDP and TC ingress.

#![allow(refining_impl_trait, reason = "`#[function]` writes the signatures")]

use bpf_asm::builder::Packets;
use bpf_asm::lang::*;

use super::checksum::{folded, halves, length_and_protocol};
use super::frames::{Ethernet, PAYLOAD_MAX, Udp, is_addressed_to, mac_of, parse};
use super::helpers::{
    NEVER_0, PSEUDO, has_host_type, has_segments, redirect_out, update_checksum, whole_length,
};
use super::maps::{Counter, count, leave, refuse, shared};
use crate::abi::{MESSAGE_BYTES, OP_BITS, Shared};
use crate::counters::Counters;

/// A hook for incoming packets.
pub(super) trait Ingress: Packets {
    const HOOK: Self;
    /// The action that leaves a packet to later programs and the stack.
    const PASS: u32;
    const DROP: u32;

    /// Makes all of a message for this replica readable.
    fn linearize(ctx: &mut Ctx<Self>) -> Bpf<(), impl Code + use<Self>>;

    /// Whether the kernel has already found that the packet is for this host, whatever its MAC.
    fn is_local(ctx: &Ctx<Self>) -> Bpf<bool, impl Code + use<Self>>;

    /// Adds so many bytes at the packet's end, or removes them. Gives whether it could.
    fn resize(ctx: &mut Ctx<Self>, by: i64) -> Bpf<bool, impl Code + use<Self>>;

    /// Adds so many at its start, if the hook has room there.
    fn grow_front(ctx: &mut Ctx<Self>, by: i64) -> Bpf<bool, impl Code + use<Self>>;

    /// Counts, and ends the program: the packet leaves where it came in. Its checksums are complete. The function
    /// returns only if that fails.
    fn send_back(ctx: &mut Ctx<Self>, counter: Counter) -> Bpf<Option<()>, impl Code + use<Self>>;
}

/// Whether the frame is for this host. Switches flood, and another host may have taken over this one's IP address.
#[function]
pub(super) fn is_for_this_host<K: Ingress>(ctx: &Ctx<K>, shared: &Shared) -> bool {
    if K::is_local(ctx) {
        return true;
    }
    let Some(ethernet) = ctx.packet::<Ethernet>(0) else {
        return false;
    };
    let own = shared.mac;
    mac_of(&ethernet.destination) == own || own == 0
}

impl Ingress for Xdp {
    const HOOK: Xdp = Xdp;
    const PASS: u32 = XDP_PASS;
    const DROP: u32 = XDP_DROP;

    #[function]
    fn linearize(_: &mut Ctx<Xdp>) {}

    #[function]
    fn is_local(_: &Ctx<Xdp>) -> bool {
        false
    }

    #[function]
    fn resize(ctx: &mut Ctx<Xdp>, by: i64) -> bool {
        ctx.adjust_tail(by)
    }

    #[function]
    fn grow_front(ctx: &mut Ctx<Xdp>, by: i64) -> bool {
        ctx.adjust_head(-by)
    }

    #[function]
    fn send_back(_: &mut Ctx<Xdp>, counter: Counter) -> Option<()> {
        leave(counter, XDP_TX)
    }
}

impl Ingress for Tc {
    const HOOK: Tc = Tc;
    const PASS: u32 = TC_ACT_UNSPEC;
    const DROP: u32 = TC_ACT_SHOT;

    /// Drivers may leave all but the Ethernet header in pages. Other traffic is never copied.
    #[function]
    fn linearize(ctx: &mut Ctx<Tc>) {
        // Without commit a1e40ac5b5e9, Linux panics when it segments a GRO list that was pulled.
        if has_segments(ctx) {
            refuse(Counters::dispatch_foreign, TC_ACT_UNSPEC);
        }
        if ctx.packet_len() >= whole_length(ctx) as usize {
            return;
        }
        let shared = shared();
        // The own address is the same in both blocks.
        if !is_addressed_to(ctx, shared.block_of(shared.tail >> OP_BITS).own_address()) {
            refuse(Counters::dispatch_foreign, TC_ACT_UNSPEC);
        }
        let length = whole_length(ctx);
        if length as usize > PAYLOAD_MAX + MESSAGE_BYTES || !ctx.pull_data(length) {
            refuse(Counters::dispatch_other, TC_ACT_UNSPEC);
        }
    }

    #[function]
    fn is_local(ctx: &Ctx<Tc>) -> bool {
        has_host_type(ctx)
    }

    #[function]
    fn resize(ctx: &mut Ctx<Tc>, by: i64) -> bool {
        let length = ctx.packet_len() + by as usize;
        ctx.change_tail(length as u32)
    }

    #[function]
    fn grow_front(_: &mut Ctx<Tc>, _: i64) -> bool {
        false
    }

    /// A packet from a virtual device may still be marked for checksum offload. The device then expects the
    /// pseudo-header's sum alone. Only the helper knows, so the checksum is written again through it.
    #[function]
    fn send_back(ctx: &mut Ctx<Tc>, counter: Counter) -> Option<()> {
        let parsed = parse(ctx)?;
        let (udp, from, to) = (
            parsed.frame.udp,
            parsed.source.words,
            parsed.destination.words,
        );
        let ports = ctx.packet::<Udp>(udp)?;
        let addresses = halves(from.0) + halves(from.1) + halves(to.0) + halves(to.1);
        let pseudo = folded(length_and_protocol(&ports.length) + addresses);
        let checksum = u64::from(ports.checksum);
        let rest = folded((checksum ^ 0xffff) + (pseudo ^ 0xffff));
        ports.checksum = 0;
        let is_written = update_checksum::<PSEUDO>(ctx, udp, 0, pseudo)
            // IPv4 allows 0, for a datagram without a checksum.
            && match checksum {
                0 => update_checksum::<0>(ctx, udp, 0, rest),
                _ => update_checksum::<NEVER_0>(ctx, udp, 0, rest),
            };
        if !is_written {
            return None;
        }
        count(counter);
        exit(redirect_out(ctx))
    }
}

//! `broadcast` (TC egress, primary): user space sends one Prepare with `FLAG_BROADCAST` to one
//! backup. The program sends a copy to each other backup whose next hop is known and whose path
//! is open; the original leaves last.
//!
//! It never decides a packet's fate. Every path returns `TC_ACT_UNSPEC` (`TCX_NEXT`), so that later
//! programs and filters see foreign packets, the original and each copy.

use bpf_asm::lang::*;
use electrode_wire::header::FLAG_BROADCAST;

use super::checksum::{checksum, folded, halves};
use super::frames::{Ethernet, Frame, Ipv4, Ipv6, Udp, mac_of, set_mac};
use super::header::message;
use super::helpers::{MANGLED_0, PSEUDO, clone_out, has_segments, update_checksum};
use super::maps::{TARGETS, count, refuse, shared};
use crate::abi::{CLONE_MARK, PATH_CLOSED, PEERS, TARGET_RESOLVED};
use crate::counters::Counters;

#[program(Tc, otherwise = TC_ACT_UNSPEC, target = &super::target())]
pub(super) fn broadcast(ctx: &mut Ctx<Tc>) -> u32 {
    // A copy passes through this program again.
    let mark = ctx.mark();
    if mark == CLONE_MARK {
        return TC_ACT_UNSPEC;
    }
    let (parsed, header) = message(ctx)?;
    if !header.is_ours() || header.flags & FLAG_BROADCAST == 0 {
        return TC_ACT_UNSPEC;
    }
    let shared = shared();
    let generation = shared.present_generation();
    // A fence and an arm write both blocks, so index, size and addresses are the present ones.
    let block = shared.block_of(generation);
    let (index, replicas) = (block.index, block.replicas);
    if !parsed.source.is(block.own_address()) {
        return TC_ACT_UNSPEC;
    }
    if has_segments(ctx) {
        refuse(Counters::broadcast_unfit, TC_ACT_UNSPEC);
    }
    let (frame, original) = (parsed.frame, parsed.destination);
    let mac = mac_of(&ctx.packet::<Ethernet>(0)?.destination);
    count(Counters::broadcast_handled);
    ctx.set_mark(CLONE_MARK);
    for replica in 0..PEERS as u32 {
        if replica >= replicas {
            break;
        }
        if replica == index {
            continue;
        }
        let Some(target) = TARGETS.get(replica) else {
            break;
        };
        // One backup gets the original, and some indexes have no replica.
        let peer = &target.peer;
        if original.is(peer) || peer.family != frame.family {
            continue;
        }
        if target.mac & TARGET_RESOLVED == 0 {
            cold_path();
            count(Counters::broadcast_unresolved);
            continue;
        }
        if shared.paths[replica as usize] == PATH_CLOSED {
            cold_path();
            count(Counters::broadcast_closed);
            continue;
        }
        if redirect(
            ctx,
            frame,
            target.mac,
            (peer.address[0], peer.address[1]),
            peer.port,
        )
        .is_none()
        {
            break;
        }
        match clone_out(ctx) {
            true => count(Counters::broadcast_cloned),
            false => count(Counters::broadcast_clone_failed),
        }
    }
    ctx.set_mark(mark);
    redirect(ctx, frame, mac, original.words, original.port);
    TC_ACT_UNSPEC
}

/// Writes the destination's MAC, IP address and port, and updates the checksums that cover them.
#[function]
fn redirect(
    ctx: &mut Ctx<Tc>,
    frame: Frame,
    mac: u64,
    address: (u64, u64),
    port: u32,
) -> Option<()> {
    set_mac(&mut ctx.packet::<Ethernet>(0)?.destination, mac);
    let ports = ctx.packet::<Udp>(frame.udp)?;
    let (old_port, new_port) = (ports.destination, port as u16);
    ports.destination = new_port;
    let (old, new) = if frame.family == 4 {
        let ip = ctx.packet::<Ipv4>(frame.ip)?;
        let (old, new) = (ip.destination, address.0 as u32);
        ip.destination = new;
        // RFC 1624: HC' = ~(~HC + ~m + m').
        ip.checksum = checksum(u64::from(!ip.checksum) + u64::from(!old) + u64::from(new));
        (old.into(), new.into())
    } else {
        // The helper takes the old and the new value as 32 bits each. So both addresses are folded first, which
        // leaves the difference of their sums.
        let destination = &mut ctx.packet::<Ipv6>(frame.ip)?.destination;
        let old = halves(destination[0]) + halves(destination[1]);
        (destination[0], destination[1]) = address;
        (folded(old), folded(halves(address.0) + halves(address.1)))
    };
    if !update_checksum::<{ PSEUDO | MANGLED_0 | 4 }>(ctx, frame.udp, old, new) {
        cold_path();
        count(Counters::broadcast_unfit);
    }
    if !update_checksum::<{ MANGLED_0 | 2 }>(ctx, frame.udp, old_port.into(), new_port.into()) {
        cold_path();
        count(Counters::broadcast_unfit);
    }
    Some(())
}

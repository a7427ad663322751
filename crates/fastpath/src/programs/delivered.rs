//! `delivered` (socket filter): keeps a replica's path open while its datagrams reach the socket
//! (docs/internals/fast-path.md, "Firewalls").
//!
//! It runs behind netfilter and needs no turn of the process. So a stalled process's kernel goes on
//! acknowledging, until an input rule stops those datagrams.

use bpf_asm::helper::SKB_LOAD_BYTES_RELATIVE;
use bpf_asm::lang::*;

use super::frames::{Address, Ipv4, Ipv6, Udp};
use super::helpers::coarse_ktime_ns;
use super::maps::{count, shared};
use crate::abi::{OP_BITS, PATH_CLOSED, PATH_OPEN_NS, PEERS};
use crate::counters::Counters;

/// The number of bytes that the socket keeps: every datagram stays whole.
pub const KEEP: u32 = u32::MAX;

/// The packet, the offset, the destination, and the header from which the offset counts.
type LoadArguments<'a> = (&'a Ctx<SocketFilter>, u32, &'a mut [u8], u32);

/// A socket filter's packet starts at the UDP header, and only this helper reads before that.
const LOAD_RELATIVE: KernelFunction<LoadArguments<'_>, i64> =
    KernelFunction::helper(SKB_LOAD_BYTES_RELATIVE);
/// `BPF_HDR_START_NET`: offsets count from the IP header.
const FROM_IP_HEADER: u32 = 1;

#[derive(Clone, Copy, Data)]
#[repr(C)]
struct OverIpv4 {
    ip: Ipv4,
    udp: Udp,
}

#[derive(Clone, Copy, Data)]
#[repr(C)]
struct OverIpv6 {
    ip: Ipv6,
    udp: Udp,
}

#[program(SocketFilter, otherwise = KEEP, target = &super::target())]
pub(super) fn delivered(ctx: &Ctx<SocketFilter>) -> u32 {
    let shared = shared();
    // Both blocks have the addresses. One that is read amid a change matches no source.
    let block = shared.block_of(shared.tail >> OP_BITS);
    let source = source_of(ctx, block.own_address().family)?;
    for replica in 0..PEERS {
        if replica >= block.replicas as usize {
            break;
        }
        if source.is(&block.peers[replica]) {
            renew(&mut shared.paths[replica]);
            break;
        }
    }
    KEEP
}

/// The datagram's source. The programs take no packet with options or extension headers, so those may match nobody.
#[function]
fn source_of(ctx: &Ctx<SocketFilter>, family: u32) -> Option<Address> {
    let mut headers = [0_u64; size_of::<OverIpv6>() / 8];
    if family == 4 {
        let v4 = load::<OverIpv4>(ctx, part_mut(&mut headers, 0))?;
        return Some(Address {
            words: (v4.ip.source.into(), 0),
            port: v4.udp.source.into(),
            family,
        });
    }
    let v6 = load::<OverIpv6>(ctx, part_mut(&mut headers, 0))?;
    Some(Address {
        words: (v6.ip.source[0], v6.ip.source[1]),
        port: v6.udp.source.into(),
        family,
    })
}

/// Fills `headers` from the start of the IP header.
#[function]
fn load<'a, T: Data>(ctx: &Ctx<SocketFilter>, headers: &'a mut T) -> Option<&'a T> {
    if LOAD_RELATIVE.call((ctx, 0, bytes_of_mut(headers), FROM_IP_HEADER)) != 0 {
        return None;
    }
    Some(headers)
}

/// Postpones the end of a path, unless user space has closed it: only user space can judge the other direction.
#[function]
fn renew(open_until: &mut u64) {
    let before = *open_until;
    if before > PATH_CLOSED {
        atomic_compare_exchange(open_until, before, coarse_ktime_ns() + PATH_OPEN_NS);
        count(Counters::delivered_renewed);
    }
}

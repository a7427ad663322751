//! The headers of a packet: Ethernet (IEEE 802.3), IPv4 (RFC 791), and the ports of TCP and UDP.

use bpf_asm::lang::*;

pub(crate) const IPV4: u16 = 0x0800;
pub(crate) const TCP: u8 = 6;
pub(crate) const UDP: u8 = 17;

#[derive(Clone, Copy, Data)]
#[repr(C)]
pub(crate) struct Ethernet {
    pub(crate) destination: [u8; 6],
    pub(crate) source: [u8; 6],
    pub(crate) ethertype: Be16,
}

/// Addresses and the checksum are only copied and summed, so their byte order doesn't matter.
#[derive(Clone, Copy, Default, Data)]
#[repr(C)]
pub(crate) struct Ipv4 {
    pub(crate) version_length: u8,
    pub(crate) tos: u8,
    pub(crate) length: Be16,
    pub(crate) identification: Be16,
    pub(crate) fragment: Be16,
    pub(crate) ttl: u8,
    pub(crate) protocol: u8,
    pub(crate) checksum: u16,
    pub(crate) source: u32,
    pub(crate) destination: u32,
}

/// A UDP header, or the start of a TCP header.
#[derive(Clone, Copy, Data)]
#[repr(C)]
pub(crate) struct Ports {
    pub(crate) source: Be16,
    pub(crate) destination: Be16,
    rest: [u8; 4],
}

/// The header of an IPv4 packet.
#[function]
pub(crate) fn ipv4(ctx: &Ctx<Xdp>) -> Option<&mut Ipv4> {
    if ctx.packet::<Ethernet>(0)?.ethertype != IPV4 {
        return None;
    }
    ctx.packet(size_of::<Ethernet>())
}

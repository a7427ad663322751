//! The headers of a packet: Ethernet (IEEE 802.3), IPv4 (RFC 791), TCP (RFC 9293) and UDP (RFC 768).

use bpf_asm::builder::Packets;
use bpf_asm::lang::*;

pub(crate) const IPV4: u16 = 0x0800;
pub(crate) const TCP: u8 = 6;
pub(crate) const UDP: u8 = 17;
/// The offset of TCP or UDP, if the IP header has no options.
pub(crate) const TRANSPORT: usize = size_of::<Ethernet>() + size_of::<Ipv4>();

pub(crate) const SYN: u8 = 0x02;
pub(crate) const ACK: u8 = 0x10;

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

/// A TCP header without options.
#[derive(Clone, Copy, Default, Data)]
#[repr(C)]
pub(crate) struct Tcp {
    pub(crate) source: Be16,
    pub(crate) destination: Be16,
    pub(crate) sequence: Be32,
    pub(crate) acknowledgement: Be32,
    /// The upper half counts the words of the header.
    pub(crate) offset: u8,
    pub(crate) flags: u8,
    pub(crate) window: Be16,
    pub(crate) checksum: u16,
    pub(crate) urgent: Be16,
}

/// The header of an IPv4 packet.
#[function]
pub(crate) fn ipv4<K: Packets>(ctx: &Ctx<K>) -> Option<&mut Ipv4> {
    if ctx.packet::<Ethernet>(0)?.ethertype != IPV4 {
        return None;
    }
    ctx.packet(size_of::<Ethernet>())
}

/// The headers of an IPv4 packet that has this protocol and no IP options.
#[function]
pub(crate) fn transport<K: Packets, T: Data>(ctx: &Ctx<K>, protocol: u8) -> Option<(&Ipv4, &T)> {
    let ip = ipv4(ctx)?;
    if ip.version_length != 0x45 || ip.protocol != protocol {
        return None;
    }
    Some((ip, ctx.packet(TRANSPORT)?))
}

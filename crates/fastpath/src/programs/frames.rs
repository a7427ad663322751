//! The headers before our messages: Ethernet, VLAN tags, IPv4 or IPv6, UDP (IEEE 802.3, 802.1Q; RFC
//! 791, 8200, 768). Addresses, ports and checksums are words as they lie in memory.

use bpf_asm::builder::Packets;
use bpf_asm::lang::*;

use crate::abi::Peer;

#[derive(Clone, Copy, Data)]
#[repr(C)]
pub(super) struct Ethernet {
    pub(super) destination: [u8; 6],
    pub(super) source: [u8; 6],
    ethertype: Be16,
}

/// A VLAN tag, without the EtherType before it.
#[derive(Clone, Copy, Data)]
#[repr(C)]
struct Vlan {
    tci: Be16,
    ethertype: Be16,
}

/// An IPv4 header without options.
#[derive(Clone, Copy, Data)]
#[repr(C)]
pub(super) struct Ipv4 {
    version_length: u8,
    pub(super) tos: u8,
    pub(super) length: Be16,
    identification: u16,
    pub(super) fragment: u16,
    pub(super) ttl: u8,
    protocol: u8,
    pub(super) checksum: u16,
    pub(super) source: u32,
    pub(super) destination: u32,
}

#[derive(Clone, Copy, Data)]
#[repr(C)]
pub(super) struct Ipv6 {
    version: u8,
    class_flow: [u8; 3],
    pub(super) length: Be16,
    next_header: u8,
    pub(super) hop_limit: u8,
    pub(super) source: [u64; 2],
    pub(super) destination: [u64; 2],
}

#[derive(Clone, Copy, Data)]
#[repr(C)]
pub(super) struct Udp {
    pub(super) source: u16,
    pub(super) destination: u16,
    pub(super) length: Be16,
    pub(super) checksum: u16,
}

const ETH_P_IP: Be16 = Be16::new(0x0800);
const ETH_P_IPV6: Be16 = Be16::new(0x86dd);
const ETH_P_8021Q: Be16 = Be16::new(0x8100);
const ETH_P_8021AD: Be16 = Be16::new(0x88a8);
const IPPROTO_UDP: u8 = 17;

/// In IPv4's field of flags and offset: "more fragments" with the offset, and "don't fragment".
const FRAGMENT: u16 = 0x3fff_u16.to_be();
pub(super) const DONT_FRAGMENT: u16 = 0x4000_u16.to_be();

/// The largest offset of a UDP payload: after two tags and IPv6.
pub(super) const PAYLOAD_MAX: usize = 14 + 2 * 4 + 40 + 8;

/// Where the headers of a UDP datagram lie.
#[derive(Clone, Copy, Typed)]
pub(super) struct Frame {
    pub(super) ip: usize,
    pub(super) udp: usize,
    /// 4 or 6.
    pub(super) family: u32,
}

/// A UDP datagram over IP, without options or fragments.
#[derive(Clone, Copy, Typed)]
pub(super) struct Parsed {
    pub(super) frame: Frame,
    /// Bytes of the UDP payload; the lengths in UDP and IP agree on it.
    pub(super) payload: usize,
    pub(super) source: Address,
    pub(super) destination: Address,
}

/// An address and a port as [`Peer`] has them.
#[derive(Clone, Copy, Typed)]
pub(super) struct Address {
    pub(super) words: (u64, u64),
    pub(super) port: u32,
    pub(super) family: u32,
}

impl Address {
    #[function]
    pub(super) fn is(self, peer: &Peer) -> bool {
        self.words.0 == peer.address[0]
            && self.port == peer.port
            && self.words.1 == peer.address[1]
            && self.family == peer.family
    }
}

/// Parses the headers up to UDP.
#[function]
pub(super) fn parse<K: Packets>(ctx: &Ctx<K>) -> Option<Parsed> {
    let (ip, ethertype) = after_tag(ctx, 14, ctx.packet::<Ethernet>(0)?.ethertype)?;
    let (ip, ethertype) = after_tag(ctx, ip, ethertype)?;
    let (udp, family, carried, source, destination) = if ethertype == ETH_P_IP {
        let v4 = ctx.packet::<Ipv4>(ip)?;
        if v4.version_length != 0x45 || v4.protocol != IPPROTO_UDP || v4.fragment & FRAGMENT != 0 {
            return None;
        }
        let (source, destination) = ((v4.source.into(), 0), (v4.destination.into(), 0));
        (
            ip + 20,
            4,
            usize::from(v4.length.get()) - 20,
            source,
            destination,
        )
    } else if ethertype == ETH_P_IPV6 {
        let v6 = ctx.packet::<Ipv6>(ip)?;
        if v6.version & 0xf0 != 0x60 || v6.next_header != IPPROTO_UDP {
            return None;
        }
        let source = (v6.source[0], v6.source[1]);
        let destination = (v6.destination[0], v6.destination[1]);
        (
            ip + 40,
            6,
            usize::from(v6.length.get()),
            source,
            destination,
        )
    } else {
        return None;
    };
    let ports = ctx.packet::<Udp>(udp)?;
    let length = usize::from(ports.length.get());
    if length != carried {
        return None;
    }
    Some(Parsed {
        frame: Frame { ip, udp, family },
        payload: length - 8,
        source: Address {
            words: source,
            port: ports.source.into(),
            family,
        },
        destination: Address {
            words: destination,
            port: ports.destination.into(),
            family,
        },
    })
}

/// The offset and the type of what follows, behind a VLAN tag if there is one.
#[function]
fn after_tag<K: Packets>(ctx: &Ctx<K>, at: usize, ethertype: Be16) -> Option<(usize, Be16)> {
    if ethertype == ETH_P_8021Q || ethertype == ETH_P_8021AD {
        cold_path();
        return Some((at + 4, ctx.packet::<Vlan>(at)?.ethertype));
    }
    Some((at, ethertype))
}

/// Whether the packet is UDP for this address. It reads copies, since only the Ethernet header is sure to be linear.
#[function]
pub(super) fn is_addressed_to(ctx: &Ctx<Tc>, own: &Peer) -> bool {
    let Some(ethernet) = ctx.packet::<Ethernet>(0) else {
        return false;
    };
    let (mut ip, mut ethertype) = (14_u32, ethernet.ethertype);
    for _ in build_time!(0..2_usize) {
        if ethertype == ETH_P_8021Q || ethertype == ETH_P_8021AD {
            cold_path();
            ctx.load_bytes(ip + 2, &mut ethertype);
            ip += 4;
        }
    }
    if ethertype == ETH_P_IP {
        has_bytes::<u8>(ctx, ip + 9, IPPROTO_UDP.into())
            && has_bytes::<u16>(ctx, ip + 22, own.port.into())
            && has_bytes::<u32>(ctx, ip + 16, own.address[0])
    } else {
        ethertype == ETH_P_IPV6
            && has_bytes::<u8>(ctx, ip + 6, IPPROTO_UDP.into())
            && has_bytes::<u16>(ctx, ip + 42, own.port.into())
            && has_bytes::<u64>(ctx, ip + 24, own.address[0])
            && has_bytes::<u64>(ctx, ip + 32, own.address[1])
    }
}

/// Whether the `T` at this offset has this value.
#[function]
fn has_bytes<T: Data>(ctx: &Ctx<Tc>, at: u32, value: u64) -> bool {
    let mut word = [0_u64; 1];
    ctx.load_bytes(at, part_mut::<T, _>(&mut word, 0)) && word[0] == value
}

/// A MAC in the low 48 bits of a word.
#[function]
pub(super) fn mac_of(bytes: &[u8; 6]) -> u64 {
    u64::from(*part::<u32, _>(bytes, 0)) | u64::from(*part::<u16, _>(bytes, 4)) << 32
}

#[function]
pub(super) fn set_mac(bytes: &mut [u8; 6], mac: u64) {
    *part_mut(bytes, 0) = mac as u32;
    *part_mut(bytes, 4) = (mac >> 32) as u16;
}

//! Replies to TCP connection attempts with SYN cookies in XDP, when the listener's queue is full or
//! `net.ipv4.tcp_syncookies` is 2. The network stack sees only the final ACK, and checks its cookie.
//! IPv4 without options; Linux 5.18.
//!
//! `cargo run -p bpf-asm --example syn_cookies cookies.o && ip link set dev eth0 xdp obj cookies.o
//! sec xdp`

#[path = "headers/layouts.rs"]
mod layouts;

use bpf_asm::builder::{Array, Be, BuildError, Context, Val, XDP_DROP, XDP_PASS, XDP_TX, xdp};
use bpf_asm::helper::{SK_RELEASE, SKC_LOOKUP_TCP, TCP_GEN_SYNCOOKIE};
use bpf_asm::program::Program;
use bpf_asm::{fields, layout};
use layouts::{ETHERTYPE_IPV4, Ethernet, IP, Ipv4, PROTOCOL_TCP, TRANSPORT, Tcp};
use zerocopy::byteorder::big_endian::U16;

layout! {
    /// The IPv4 part of `struct bpf_sock_tuple`.
    struct Tuple: 12 bytes {
        0 => source: u32,
        4 => destination: u32,
        8 => source_port: u16,
        10 => destination_port: u16,
    }

    /// What the TCP checksum covers of the IP header.
    struct PseudoHeader: 12 bytes {
        0 => source: u32,
        4 => destination: u32,
        8 => protocol: U16,
        10 => length: U16,
    }

    /// A TCP header with the option for the maximum segment size.
    struct SynAck: 24 bytes {
        0 => tcp: Tcp,
        20 => option: [u8; 2],
        22 => mss: U16,
    }
}

/// The number of cookies that were sent.
const COOKIES: Array<u64> = Array::new("cookies", 1);

const SYN: u8 = 0x02;
const RST: u8 = 0x04;
const ACK: u8 = 0x10;
/// The bits of a packet that is a fragment: more fragments, and the offset.
const FRAGMENT: u16 = 0x3fff;
const DONT_FRAGMENT: u16 = 0x4000;
/// `BPF_F_CURRENT_NETNS`.
const CURRENT_NETNS: i64 = -1;
const SYN_ACK_BYTES: u16 = size_of::<SynAck>() as u16;

/// Builds the program.
///
/// # Errors
/// None, because the program is always the same.
pub(crate) fn program() -> Result<Program, BuildError> {
    xdp("syn_cookies", |f| {
        let (pass, drop) = (|| f.ret(XDP_PASS), || f.ret(XDP_DROP));
        let packet = f.packet();
        let ethertype = packet.view::<Ethernet>(0, pass).load(Ethernet::ethertype);
        f.require(ethertype.eq(Be::new(ETHERTYPE_IPV4)), pass);
        let ip = packet.view::<Ipv4>(IP, pass);
        let is_tcp = ip.load(Ipv4::version_length).eq(0x45)
            & ip.load(Ipv4::protocol).eq(PROTOCOL_TCP)
            & !ip.load(Ipv4::fragment).has_any(Be::new(FRAGMENT));
        f.require(is_tcp, pass);
        let tcp = packet.view::<Tcp>(TRANSPORT, pass);
        f.require((tcp.load(Tcp::flags) & (SYN | RST | ACK)).eq(SYN), pass);

        // The helper reads the options, so the header's length is known only at run time.
        let buffer = f.stack::<[u32; 15]>();
        buffer.write([0; 15]);
        let header = buffer.prefix((tcp.load(Tcp::offset) >> 4).widen::<u64>() * 4, drop);
        f.require(f.load_bytes(TRANSPORT as u32, header).eq(0), drop);

        let tuple = f.stack::<Tuple>();
        tuple.write(fields!(Tuple {
            source: ip.load(Ipv4::source),
            destination: ip.load(Ipv4::destination),
            source_port: tcp.load(Tcp::source),
            destination_port: tcp.load(Tcp::destination),
        }));
        let lookup = (Context, tuple, 12, CURRENT_NETNS, 0);
        let listener = f.helper_ptr::<()>(SKC_LOOKUP_TCP, lookup, pass);
        let result = f.helper(
            TCP_GEN_SYNCOOKIE,
            (listener, ip, 20, header, header.length()),
        );
        f.helper(SK_RELEASE, (listener,));
        // The socket is no listener, or needs no cookies now.
        f.if_(result.is_negative(), pass);

        let acknowledgement = tcp.load(Tcp::sequence).to_native() + 1;
        let change = (TRANSPORT + u64::from(SYN_ACK_BYTES) - packet.length()).cast::<i64>();
        f.require(f.adjust_tail(packet, change).eq(0), drop);

        let packet = f.packet();
        let reply = packet.view::<SynAck>(TRANSPORT, drop);
        let (ethernet, ip) = (packet.view::<Ethernet>(0, drop), packet.view(IP, drop));
        ethernet.write(fields!(Ethernet {
            destination: ethernet.at(Ethernet::source),
            source: ethernet.at(Ethernet::destination),
            ethertype: Be::new(ETHERTYPE_IPV4),
        }));
        let (source, destination) = (tuple.load(Tuple::destination), tuple.load(Tuple::source));
        ip.write(fields!(Ipv4 {
            version_length: 0x45,
            length: Be::new(20 + SYN_ACK_BYTES),
            fragment: Be::new(DONT_FRAGMENT),
            ttl: 64,
            protocol: PROTOCOL_TCP,
            source,
            destination,
            ..
        }));
        ip.store(Ipv4::checksum, checksum(f.csum_diff((), ip, 0)));
        reply.write(fields!(SynAck {
            tcp: fields!(Tcp {
                source: tuple.load(Tuple::destination_port),
                destination: tuple.load(Tuple::source_port),
                sequence: result.cast::<u32>().to_be(),
                acknowledgement: acknowledgement.to_be(),
                offset: (SYN_ACK_BYTES as u8 / 4) << 4,
                flags: SYN | ACK,
                window: Be::new(u16::MAX),
                ..
            }),
            option: [2, 4],
            mss: (result >> 32).cast::<u16>().to_be(),
        }));
        let pseudo_header = fields!(PseudoHeader {
            source,
            destination,
            protocol: Be::new(PROTOCOL_TCP.into()),
            length: Be::new(SYN_ACK_BYTES),
        });
        let sum = f.csum_diff((), pseudo_header, 0).cast::<u32>();
        let sum = checksum(f.csum_diff((), reply, sum));
        reply.at(SynAck::tcp).store(Tcp::checksum, sum);
        COOKIES.if_found(f, 0, |count| count.atomic_add(1));
        f.ret(XDP_TX);
    })
}

/// The Internet checksum of a sum of 32 bits (RFC 1071).
fn checksum(sum: Val<'_, i64>) -> Val<'_, u16> {
    let sum = sum.cast::<u32>();
    let sum = (sum & 0xffff) + (sum >> 16);
    !(sum + (sum >> 16)).cast::<u16>()
}

#[allow(dead_code)] // when a test includes this file
fn main() -> Result<(), Box<dyn std::error::Error>> {
    layouts::write_or_print([program()?], (file!(), include_str!("syn_cookies.rs")))
}

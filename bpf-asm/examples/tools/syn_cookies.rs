//! Replies to TCP connection attempts with SYN cookies in XDP, when the listener's queue is full or
//! `net.ipv4.tcp_syncookies` is 2. The network stack sees only the final ACK, and checks its cookie.
//! IPv4 without options; Linux 5.18.

#![allow(non_camel_case_types)]

#[bpf_asm::tool(SynCookies)]
pub(crate) mod bpf {
    use super::super::headers::{ACK, Ethernet, Ipv4, SYN, TCP, TRANSPORT, Tcp, transport};
    use bpf_asm::helper;
    use bpf_asm::lang::*;

    #[derive(Kernel)]
    struct sock_common {}

    /// The IPv4 part of `struct bpf_sock_tuple`.
    #[derive(Clone, Copy, Data)]
    #[repr(C)]
    struct Tuple {
        source: u32,
        destination: u32,
        source_port: Be16,
        destination_port: Be16,
    }

    /// What the TCP checksum covers of the IP header: the addresses, the protocol and the length.
    #[derive(Clone, Copy, Data)]
    #[repr(C)]
    struct PseudoHeader(u32, u32, Be16, Be16);

    /// A TCP header with the option for the maximum segment size.
    #[derive(Clone, Copy, Data)]
    #[repr(C)]
    struct SynAck {
        tcp: Tcp,
        option: [u8; 2],
        mss: Be16,
    }

    /// The number of cookies that were sent.
    pub(crate) const COOKIES: Array<u64> = Array::new("cookies", 1);

    /// The context, a [`Tuple`], a network namespace and flags.
    type Query<'a> = (&'a Ctx<Xdp>, &'a [u8], i64, u64);

    const LOOK_UP: KernelFunction<Query<'_>, Option<&sock_common>> =
        KernelFunction::helper(helper::SKC_LOOKUP_TCP);
    const COOKIE: KernelFunction<(&sock_common, &Ipv4, usize, &[u8]), i64> =
        KernelFunction::helper(helper::TCP_GEN_SYNCOOKIE);
    const RELEASE: KernelFunction<(&sock_common,), ()> = KernelFunction::helper(helper::SK_RELEASE);

    const RST: u8 = 0x04;
    /// The bits of a packet that is a fragment: more fragments, and the offset.
    const FRAGMENT: u16 = 0x3fff;
    const DONT_FRAGMENT: u16 = 0x4000;
    const BPF_F_CURRENT_NETNS: i64 = -1;
    const SYN_ACK_BYTES: u16 = size_of::<SynAck>() as u16;

    #[program(Xdp, otherwise = XDP_PASS)]
    pub(crate) fn syn_cookies(ctx: &mut Ctx<Xdp>) -> u32 {
        let (ip, tcp) = transport::<_, Tcp>(ctx, TCP)?;
        if ip.fragment.get() & FRAGMENT != 0 || tcp.flags & (SYN | RST | ACK) != SYN {
            return XDP_PASS;
        }
        // The helper reads the options, so the header's length is known only at run time.
        let mut buffer = [0; 60];
        let header = &mut buffer[..usize::from(tcp.offset >> 4) * 4];
        if header.len() < size_of::<Tcp>() || !ctx.load_slice(TRANSPORT as u32, header) {
            return XDP_DROP;
        }
        let tuple = &mut Tuple {
            source: ip.source,
            destination: ip.destination,
            source_port: tcp.source,
            destination_port: tcp.destination,
        };
        let listener = LOOK_UP.call((ctx, bytes_of(tuple), BPF_F_CURRENT_NETNS, 0))?;
        let cookie = COOKIE.call((listener, ip, size_of::<Ipv4>(), header));
        RELEASE.call((listener,));
        // The socket is no listener, or needs no cookies now.
        if cookie < 0 {
            return XDP_PASS;
        }
        let acknowledgement = tcp.sequence.get() + 1;
        let change = (TRANSPORT + size_of::<SynAck>() - ctx.packet_len()) as i64;
        if !ctx.adjust_tail(change) {
            return XDP_DROP;
        }
        reply(ctx, tuple, cookie, acknowledgement).unwrap_or(XDP_DROP)
    }

    /// The lower half of `cookie` is the sequence number, and the upper half the segment size.
    #[function]
    fn reply(ctx: &Ctx<Xdp>, tuple: &Tuple, cookie: i64, acknowledgement: u32) -> Option<u32> {
        let frame = ctx.packet::<[u8; TRANSPORT + size_of::<SynAck>()]>(0)?;
        let link = part_mut::<Ethernet, _>(frame, 0);
        (link.source, link.destination) = (link.destination, link.source);
        let (source, destination) = (tuple.destination, tuple.source);
        let ip = part_mut(frame, size_of::<Ethernet>());
        *ip = Ipv4 {
            version_length: 0x45,
            length: Be16::new(20 + SYN_ACK_BYTES),
            fragment: Be16::new(DONT_FRAGMENT),
            ttl: 64,
            protocol: TCP,
            source,
            destination,
            ..Ipv4::default()
        };
        ip.checksum = csum_fold(csum_diff(&[], bytes_of(ip), 0));
        let syn_ack = part_mut(frame, TRANSPORT);
        *syn_ack = SynAck {
            tcp: Tcp {
                source: tuple.destination_port,
                destination: tuple.source_port,
                sequence: Be32::new(cookie as u32),
                acknowledgement: Be32::new(acknowledgement),
                offset: (SYN_ACK_BYTES as u8 / 4) << 4,
                flags: SYN | ACK,
                window: Be16::new(u16::MAX),
                ..Tcp::default()
            },
            option: [2, 4],
            mss: Be16::new((cookie >> 32) as u16),
        };
        let (protocol, length) = (Be16::new(TCP.into()), Be16::new(SYN_ACK_BYTES));
        let pseudo_header = PseudoHeader(source, destination, protocol, length);
        let sum = csum_diff(&[], bytes_of(&pseudo_header), 0);
        syn_ack.tcp.checksum = csum_fold(csum_diff(&[], bytes_of(syn_ack), sum));
        atomic_add(COOKIES.get_mut(0)?, 1);
        Some(XDP_TX)
    }
}

//! Tells operating systems apart by the way in which they open TCP connections, as p0f does. Linux
//! sends the options 0x24813 (size, selective acknowledgements, time stamps, nothing, scale), and
//! Windows 0x213114.

#[bpf_asm::tool(Fingerprinter)]
pub(crate) mod bpf {
    use super::super::headers::{ACK, SYN, TCP, TRANSPORT, Tcp, transport};
    use bpf_asm::lang::*;

    /// The first packet of a connection, without what differs between two connections.
    #[derive(Clone, Copy, Data)]
    #[repr(C)]
    pub(crate) struct Fingerprint {
        /// The kinds of the TCP options in order, a hexadecimal digit each.
        pub(crate) options: u64,
        pub(crate) window: u16,
        /// The longest segment that the host takes, in bytes.
        pub(crate) segment: u16,
        /// The number of bits by which windows are shifted.
        pub(crate) scale: u8,
        /// Systems begin with 32, 64, 128 or 255, and each hop takes one.
        pub(crate) ttl: u8,
    }

    /// By source address: how it opened its last connection.
    pub(crate) const HOSTS: Hash<u32, Fingerprint> = Hash::lru("hosts", 65536);

    /// The options that are read. Linux sends five, and Windows six.
    const MOST_OPTIONS: usize = 10;

    /// The kinds of options (RFC 9293 and 7323).
    const END: u8 = 0;
    const NOTHING: u8 = 1;
    const SEGMENT: u8 = 2;
    const SCALE: u8 = 3;

    #[program(Xdp, otherwise = XDP_PASS)]
    pub(crate) fn fingerprint(ctx: &Ctx<Xdp>) -> u32 {
        let (ip, tcp) = transport::<_, Tcp>(ctx, TCP)?;
        if tcp.flags & (SYN | ACK) != SYN {
            return XDP_PASS;
        }
        let mut print = Fingerprint {
            options: 0,
            window: tcp.window.get(),
            segment: 0,
            scale: 0,
            ttl: ip.ttl,
        };
        let source = ip.source;
        read_options(ctx, usize::from(tcp.offset >> 4) * 4, &mut print);
        HOSTS.insert(&source, &print);
        XDP_PASS
    }

    /// Reads up to the end of the header, or to the first option that is cut or malformed.
    #[function]
    fn read_options(ctx: &Ctx<Xdp>, header_bytes: usize, print: &mut Fingerprint) -> Option<()> {
        let (mut at, end) = (TRANSPORT + size_of::<Tcp>(), TRANSPORT + header_bytes);
        for _ in 0..MOST_OPTIONS {
            let kind = *ctx.packet::<u8>(at)?;
            if at >= end || kind == END {
                break;
            }
            print.options = print.options << 4 | u64::from(kind & 15);
            if kind == NOTHING {
                at += 1;
                continue;
            }
            let length = ctx.packet::<[u8; 2]>(at)?[1];
            match kind {
                _ if length < 2 => break,
                SEGMENT => print.segment = ctx.packet::<[Be16; 2]>(at)?[1].get(),
                SCALE => print.scale = ctx.packet::<[u8; 3]>(at)?[2],
                _ => {}
            }
            at += usize::from(length);
        }
        Some(())
    }
}

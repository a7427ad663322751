//! An echo server (RFC 862) for UDP. Swapping addresses and ports changes no checksum.

#[bpf_asm::tool(Echo)]
pub(crate) mod bpf {
    use super::super::headers::{Ethernet, IPV4, Ipv4, Ports, UDP};
    use bpf_asm::lang::*;

    #[program(Xdp, otherwise = XDP_PASS)]
    pub(crate) fn echo(ctx: &Ctx<Xdp>) -> u32 {
        let link = ctx.packet::<Ethernet>(0)?;
        if link.ethertype != IPV4 {
            return XDP_PASS;
        }
        let ip = ctx.packet::<Ipv4>(14)?;
        if ip.version_length != 0x45 || ip.protocol != UDP {
            return XDP_PASS;
        }
        let udp = ctx.packet::<Ports>(34)?;
        if udp.destination != 7 {
            return XDP_PASS;
        }
        (udp.source, udp.destination) = (Be16::new(7), udp.source);
        (ip.source, ip.destination) = (ip.destination, ip.source);
        (link.source, link.destination) = (link.destination, link.source);
        XDP_TX
    }
}

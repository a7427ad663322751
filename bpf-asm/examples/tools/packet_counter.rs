//! Counts packets and bytes by IP protocol, per CPU. Packets other than IPv4 count as protocol 0.

#[bpf_asm::tool(PacketCounter)]
pub(crate) mod bpf {
    use super::super::headers::{Ethernet, IPV4, Ipv4};
    use bpf_asm::lang::*;

    #[derive(Clone, Copy, Data)]
    #[repr(C)]
    pub(crate) struct Count {
        pub(crate) packets: u64,
        pub(crate) bytes: u64,
    }

    pub(crate) const COUNTS: Array<Count> = Array::per_cpu("counts", 256);

    #[program(Xdp, otherwise = XDP_PASS)]
    pub(crate) fn packet_counter(ctx: &Ctx<Xdp>) -> u32 {
        let (bytes, mut protocol) = (ctx.packet_len() as u64, 0);
        if ctx.packet::<Ethernet>(0)?.ethertype == IPV4 {
            protocol = ctx.packet::<Ipv4>(14)?.protocol;
        }
        let count = COUNTS.get_mut(protocol.into())?;
        count.packets += 1;
        count.bytes += bytes;
        XDP_PASS
    }
}

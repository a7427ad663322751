//! Sends the UDP datagrams for some ports to another address, out of another interface.

#[bpf_asm::tool(PortForward)]
pub(crate) mod bpf {
    use bpf_asm::lang::*;

    use super::super::headers::{Ethernet, IPV4, Ipv4, Ports, UDP};

    #[derive(Clone, Copy, Data)]
    #[repr(C)]
    pub(crate) struct Route {
        pub(crate) address: [u8; 4],
        pub(crate) interface: u32,
        pub(crate) next_hop: [u8; 6],
    }

    pub(crate) const ROUTES: Hash<Be16, Route> = Hash::new("routes", 256);

    const IP: usize = size_of::<Ethernet>();

    #[program(Tc, otherwise = TC_ACT_OK)]
    pub(crate) fn port_forward(ctx: &mut Ctx<Tc>) -> u32 {
        let ip = ctx.packet::<Ipv4>(IP)?;
        if ctx.protocol() != IPV4 || ip.protocol != UDP || ip.fragment.get() & 0x3fff != 0 {
            return TC_ACT_OK;
        }
        let udp = IP + usize::from(ip.version_length & 15) * 4;
        let &Route {
            address,
            interface,
            next_hop,
        } = ROUTES.get(&ctx.packet::<Ports>(udp)?.destination)?;
        let change = csum_diff(bytes_of(&ip.destination), &address, 0).into();
        ip.destination = u32::from_ne_bytes(address);
        if ctx.store_slice(0, &next_hop)
            && ctx.l3_csum_replace(IP + 10, 0, change, 0)
            && ctx.l4_csum_replace(udp + 6, 0, change, BPF_F_PSEUDO_HDR | BPF_F_MARK_MANGLED_0)
        {
            return redirect(interface, 0);
        }
        error!("can't rewrite {} bytes for {address:i}", ctx.total_len());
        TC_ACT_SHOT
    }
}

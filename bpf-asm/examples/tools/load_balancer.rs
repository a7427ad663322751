//! Spreads the flows to a service over its servers, and wraps each packet in IP (RFC 2003).

#[bpf_asm::tool(LoadBalancer)]
pub(crate) mod bpf {
    use super::super::headers::{Ethernet, IPV4, Ipv4, Ports, TCP, UDP, ipv4};
    use bpf_asm::lang::*;

    pub(crate) const SERVERS_EACH: u32 = 16;

    #[derive(Clone, Copy, Data)]
    #[repr(C)]
    pub(crate) struct Service {
        pub(crate) address: u32,
        pub(crate) port: Be16,
        pub(crate) protocol: u16,
    }

    #[derive(Clone, Copy, Data)]
    #[repr(C)]
    pub(crate) struct Server {
        pub(crate) address: u32,
        pub(crate) own_address: u32,
        pub(crate) mac: [u8; 6],
    }

    pub(crate) const SERVICES: Hash<Service, u32> = Hash::new("services", 64);
    pub(crate) const SERVERS: Array<Server> = Array::new("servers", 64 * SERVERS_EACH);

    /// The finalizer of MurmurHash3.
    #[function]
    fn mixed(mut flow: u32) -> u32 {
        flow = (flow ^ flow >> 16).wrapping_mul(0x85eb_ca6b);
        flow = (flow ^ flow >> 13).wrapping_mul(0xc2b2_ae35);
        flow ^ flow >> 16
    }

    #[function]
    fn wrap(ctx: &Ctx<Xdp>, server: &Server, length: u16) -> Option<u32> {
        let frame = ctx.packet::<[u8; 34]>(0)?;
        *part_mut(frame, 0) = Ethernet {
            destination: server.mac,
            source: part::<Ethernet, _>(frame, 20).destination,
            ethertype: Be16::new(IPV4),
        };
        let (source, destination) = (server.own_address, server.address);
        let length = Be16::new(length + 20);
        let sum =
            u64::from(length.get().to_be()) + u64::from(source) + u64::from(destination) + 0x0485;
        let checksum = csum_fold(((sum & 0xffff) + (sum >> 16)) as u32);
        *part_mut(frame, 14) = Ipv4 {
            version_length: 0x45,
            length,
            ttl: 64,
            protocol: 4,
            checksum,
            source,
            destination,
            ..Ipv4::default()
        };
        Some(XDP_TX)
    }

    #[program(Xdp, otherwise = XDP_PASS)]
    pub(crate) fn load_balancer(ctx: &mut Ctx<Xdp>) -> u32 {
        let ip = ipv4(ctx)?;
        if ip.version_length != 0x45 || !matches!(ip.protocol, TCP | UDP) {
            return XDP_PASS;
        }
        let ports = ctx.packet::<Ports>(34)?;
        let (address, port, protocol) = (ip.destination, ports.destination, ip.protocol.into());
        let length = ip.length.get();
        let flow = ip.source ^ u32::from(ports.source.get().to_be()) << 16;
        let service = SERVICES.get(&Service {
            address,
            port,
            protocol,
        })?;
        if let Some(server) = SERVERS.get(service * SERVERS_EACH + mixed(flow) % SERVERS_EACH)
            && ctx.adjust_head(-20)
        {
            return wrap(ctx, server, length).unwrap_or(XDP_DROP);
        }
        XDP_DROP
    }
}

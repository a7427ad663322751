//! The eBPF program: it counts packets by IP protocol, and passes all of them.

/// `Counter` loads this module, and has a field for each program and each public map.
#[bpf_asm::tool(Counter)]
pub mod bpf {
    use bpf_asm::lang::*;

    #[derive(Clone, Copy, Data)]
    #[repr(C)]
    struct Ethernet {
        destination: [u8; 6],
        source: [u8; 6],
        ethertype: Be16,
    }

    #[derive(Clone, Copy, Data)]
    #[repr(C)]
    struct Ipv4 {
        version_length: u8,
        tos: u8,
        length: Be16,
        identification: Be16,
        fragment: Be16,
        ttl: u8,
        protocol: u8,
        checksum: Be16,
        source: Be32,
        destination: Be32,
    }

    /// The packets by protocol number. It becomes the field `packets`.
    pub const PACKETS: Array<u64> = Array::new("packets", 256);

    /// A failed `?` passes the packet.
    #[program(Xdp, otherwise = XDP_PASS)]
    pub fn count_packets(ctx: &Ctx<Xdp>) -> u32 {
        let ethernet = ctx.packet::<Ethernet>(0)?;
        if ethernet.ethertype == 0x0800 {
            let ip = ctx.packet::<Ipv4>(size_of::<Ethernet>())?;
            if atomic_fetch_add(PACKETS.get_mut(ip.protocol.into())?, 1) == 0 {
                info!("{:i} began protocol {}", ip.source, ip.protocol);
            }
        }
        XDP_PASS
    }
}

#[cfg(test)]
mod tests {
    use super::Counter;
    use bpf_asm::lang::XDP_PASS;

    /// A packet without content, with this IP protocol.
    fn packet(protocol: u8) -> Vec<u8> {
        let mut packet = vec![0; 60];
        packet[12..15].copy_from_slice(&[0x08, 0x00, 0x45]);
        packet[23] = protocol;
        packet
    }

    #[test]
    fn packets_are_counted_by_protocol_and_pass() {
        let mut tool = Counter::on_harness().unwrap();
        for protocol in [6, 17, 17] {
            let outcome = tool.count_packets.run(&packet(protocol)).unwrap();
            assert_eq!(outcome.verdict, XDP_PASS);
        }
        for (protocol, count) in [(1, 0), (6, 1), (17, 2)] {
            assert_eq!(tool.packets.get(&protocol).unwrap(), Some(count));
        }
        let first = tool.log.receive().unwrap();
        assert_eq!(first.unwrap().text, "0.0.0.0 began protocol 6");
    }
}

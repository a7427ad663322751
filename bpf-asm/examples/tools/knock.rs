//! Port knocking: a TCP port stays closed to an address until datagrams from there have come to
//! three ports in the right order.

#[bpf_asm::tool(Knock)]
pub(crate) mod bpf {
    use super::super::headers::{Ports, TCP, TRANSPORT, UDP, ipv4};
    use bpf_asm::lang::*;

    /// The ports to knock at. User space may set others before it loads the program.
    pub(crate) const KNOCKS: Constant<[u16; 3]> = Constant::new("knocks", [7000, 8000, 9000]);
    /// The port that the knocks open.
    pub(crate) const DOOR: Constant<u16> = Constant::new("door", 22);
    /// By source address: how many knocks in a row were right.
    const RIGHT: Hash<u32, u32> = Hash::lru("right", 4096);

    #[program(Xdp, otherwise = XDP_PASS)]
    pub(crate) fn knock(ctx: &Ctx<Xdp>) -> u32 {
        let ip = ipv4(ctx)?;
        if ip.version_length != 0x45 {
            return XDP_PASS;
        }
        let port = ctx.packet::<Ports>(TRANSPORT)?.destination.get();
        let source = ip.source;
        let right = RIGHT.get(&source).copied().unwrap_or(0);
        match ip.protocol {
            TCP if port == *DOOR.get_ref() && right < 3 => return XDP_DROP,
            UDP => {
                // After three right knocks there is no next one, and the door stays open.
                let next = *KNOCKS.get_ref().get(right as usize)?;
                RIGHT.insert(&source, &if port == next { right + 1 } else { 0 });
            }
            _ => {}
        }
        XDP_PASS
    }
}

//! A firewall that lets UDP datagrams in only as replies. The program on the way out remembers whom
//! this host asked, and the one on the way in looks there: they share a map.
//!
//! `bpftool prog loadall replies.o /sys/fs/bpf/replies`, then for both sides `tc filter add dev eth0
//! egress bpf da object-pinned /sys/fs/bpf/replies/remember` (with a `clsact` queueing discipline)

#[bpf_asm::tool(Replies)]
pub(crate) mod bpf {
    use super::super::headers::{Ports, UDP, transport};
    use bpf_asm::lang::*;

    /// Another host's address and port, and the port here.
    #[derive(Clone, Copy, Data)]
    #[repr(C)]
    struct Peer(u32, Be16, Be16);

    /// By peer: when this host last sent it something, in nanoseconds since boot.
    const ASKED: Hash<Peer, u64> = Hash::lru("asked", 65536);
    const TIMEOUT_NS: u64 = 60_000_000_000;

    #[program(Tc, otherwise = TC_ACT_OK)]
    pub(crate) fn remember(ctx: &Ctx<Tc>) -> u32 {
        let (ip, udp) = transport::<_, Ports>(ctx, UDP)?;
        let peer = Peer(ip.destination, udp.destination, udp.source);
        ASKED.insert(&peer, &ktime_ns());
        TC_ACT_OK
    }

    #[program(Tc, otherwise = TC_ACT_OK)]
    pub(crate) fn admit(ctx: &Ctx<Tc>) -> u32 {
        let (ip, udp) = transport::<_, Ports>(ctx, UDP)?;
        match ASKED.get(&Peer(ip.source, udp.source, udp.destination)) {
            Some(&asked) if ktime_ns() - asked <= TIMEOUT_NS => TC_ACT_OK,
            _ => TC_ACT_SHOT,
        }
    }
}

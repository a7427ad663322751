//! Counts TCP connection attempts by source. If a source makes too many, the program reports it
//! once through a ring buffer and drops its attempts from then on.

#[bpf_asm::tool(SynFlood)]
pub(crate) mod bpf {
    use super::super::headers::{ACK, SYN, TCP, Tcp, transport};
    use bpf_asm::lang::*;

    #[derive(Clone, Copy, Data)]
    #[repr(C)]
    pub(crate) struct Event {
        pub(crate) source: u32,
        pub(crate) attempts: u64,
    }

    /// By source address. When the table is full, the least recently seen sources are dropped.
    const ATTEMPTS: Hash<u32, u64> = Hash::lru("attempts", 65536);
    pub(crate) const EVENTS: Events<Event> = Events::new("events", 1 << 16);
    /// The highest allowed number of attempts. User space may change it before it loads the program.
    pub(crate) const LIMIT: Constant<u64> = Constant::new("limit", 100);

    #[program(Xdp, otherwise = XDP_PASS)]
    pub(crate) fn syn_flood(ctx: &Ctx<Xdp>) -> u32 {
        let (ip, tcp) = transport::<_, Tcp>(ctx, TCP)?;
        if tcp.flags & (SYN | ACK) != SYN {
            return XDP_PASS;
        }
        let source = ip.source;
        let Some(count) = ATTEMPTS.get_mut(&source) else {
            ATTEMPTS.insert(&source, &1);
            return XDP_PASS;
        };
        let (attempts, limit) = (atomic_fetch_add(count, 1), *LIMIT.get_ref());
        if attempts < limit {
            return XDP_PASS;
        }
        if attempts == limit {
            EVENTS.send(&Event { source, attempts });
        }
        XDP_DROP
    }
}

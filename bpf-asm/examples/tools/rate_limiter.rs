//! Limits the packets of each IPv4 source to a rate, with bursts: the generic cell rate algorithm.

#[bpf_asm::tool(RateLimiter)]
pub(crate) mod bpf {
    use super::super::headers::{Ports, TCP, UDP, ipv4};
    use bpf_asm::lang::*;

    /// By source: the time at which its packets so far would have passed at the rate.
    const DUE_NS: Hash<u32, u64> = Hash::lru("due_ns", 65536);

    /// Packets to the `exempt` ports always pass. CPUs that race may let an extra packet through.
    #[program(Xdp, otherwise = XDP_PASS)]
    pub(crate) fn rate_limiter(ctx: &Ctx<Xdp>, per_second: u64, burst: u64, exempt: &[u16]) -> u32 {
        let ip = ipv4(ctx)?;
        if matches!(ip.protocol, TCP | UDP)
            && ip.fragment.get() & 0x1fff == 0
            && let Some(ports) = ctx.packet::<Ports>(14 + 4 * usize::from(ip.version_length & 15))
        {
            for port in build_time!(exempt) {
                if ports.destination == *port {
                    return XDP_PASS;
                }
            }
        }
        let cost_ns = build_time!(1_000_000_000 / per_second.max(1));
        let (due_ns, now_ns) = (DUE_NS.get_or_zeroed(&ip.source)?, ktime_ns());
        let next_ns = now_ns.max(*due_ns) + cost_ns;
        if next_ns > now_ns + burst * cost_ns {
            return XDP_DROP;
        }
        *due_ns = next_ns;
        XDP_PASS
    }
}

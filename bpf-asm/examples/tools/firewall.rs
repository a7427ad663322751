//! Drops and counts the packets from the networks that user space lists.

#[bpf_asm::tool(Firewall)]
pub(crate) mod bpf {
    use super::super::headers::ipv4;
    use bpf_asm::lang::*;

    pub(crate) const BLOCKED: LpmTrie<u32, u64> = LpmTrie::new("blocked", 1024);

    #[program(Xdp, otherwise = XDP_PASS)]
    pub(crate) fn lpm_firewall(ctx: &Ctx<Xdp>) -> u32 {
        atomic_add(BLOCKED.get_mut(&ipv4(ctx)?.source)?, 1);
        XDP_DROP
    }
}

#[bpf_asm::tool(Firewall)]
mod bpf {
    use bpf_asm::lang::*;

    pub const BLOCKED: Hash<u32, u64> = Hash::new("blocked", 4);

    #[program(Xdp)]
    pub fn filter() -> u32 {
        XDP_PASS
    }
}

fn main() {
    let mut tool = Firewall::on_harness().unwrap();
    tool.filtre.attach("eth0").unwrap();
    tool.filter.attach_egress("eth0").unwrap();
    tool.blocked.insert(&1u16, &0).unwrap();
}

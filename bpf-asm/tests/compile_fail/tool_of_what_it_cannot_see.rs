#[bpf_asm::tool]
mod unnamed {}

#[bpf_asm::tool(NoModule)]
struct Programs;

#[bpf_asm::tool(Generic)]
mod generic {
    #[program(Xdp)]
    pub fn filter<const N: u32>() -> u32 {
        N
    }
}

#[bpf_asm::tool(Hidden)]
mod hidden {
    #[program(HOOK)]
    pub fn filter() -> u32 {
        0
    }
}

#[bpf_asm::tool(Logs)]
mod logs {
    pub const LOG: Events<u8> = Events::new("log", 4096);
}

fn main() {}

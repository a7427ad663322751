use bpf_asm::lang::*;

#[allow(non_upper_case_globals)]
const first: u32 = 0;

#[program(Xdp)]
fn lowercase() -> u32 {
    match cpu() {
        first => 1,
    }
}

fn main() {}

use bpf_asm::lang::*;

fn plain(number: u32) -> u32 {
    number
}

#[program(Xdp)]
fn plain_call() -> u32 {
    plain(cpu())
}

#[program(Xdp)]
fn unknown_method() -> u32 {
    cpu().isqrt()
}

#[program(Xdp)]
fn no_verdict() {}

#[program(Tc)]
fn other_hook(_ctx: &Ctx<Xdp>) -> u32 {
    0
}

#[program(Xdp)]
fn mixed_widths() -> u32 {
    let wide: u32 = ktime_ns();
    wide
}

fn main() {}

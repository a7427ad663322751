use bpf_asm::lang::*;

#[program(Xdp, otherwise = XDP_PASS)]
fn stale(ctx: &mut Ctx<Xdp>) -> u32 {
    let word = ctx.packet::<u32>(0)?;
    ctx.adjust_head(4);
    *word
}

#[program(Xdp)]
fn changed(mut count: u32) -> u32 {
    atomic_add(&mut count, 1);
    count
}

fn main() {}

use bpf_asm::lang::*;

#[program(Xdp, otherwise = 0)]
fn unbounded() -> u32 {
    while cpu() > 0 {}
    0
}

#[program(Xdp)]
fn no_result_for_failure(ctx: &Ctx<Xdp>) -> u32 {
    *ctx.packet(0)?
}

#[program(Xdp)]
fn too_few_values() -> u32 {
    info!("{} {}", cpu())
}

#[program(Xdp)]
fn too_early() -> u32 {
    let number = cpu();
    build_time!(number + 1)
}

#[program(Xdp)]
fn assigned_at_build_time(mut count: u32) -> u32 {
    count += 1;
    count
}

#[program(Xdp)]
fn configured() -> u32 {
    #[cfg(test)]
    return 1;
    0
}

#[program(Xdp)]
fn printing() -> u32 {
    println!("a packet");
    0
}

#[derive(Clone, Copy, Data)]
struct NoLayout {
    number: u32,
}

fn main() {}

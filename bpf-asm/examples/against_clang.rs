//! Prints the costs of the examples and of clang's programs with the same logic: `cargo run
//! --profile dist -p bpf-asm --example against_clang`. It needs clang, and root to load programs.

#[path = "../tests/clang/compare.rs"]
mod compare;
#[path = "../tests/clang/compiler.rs"]
mod compiler;
#[path = "tools/echo.rs"]
mod echo;
#[path = "tools/firewall.rs"]
mod firewall;
#[path = "../tests/examples/frames.rs"]
mod frames;
#[allow(dead_code)] // other tools need the rest
#[path = "tools/headers.rs"]
mod headers;
#[path = "tools/load_balancer.rs"]
mod load_balancer;
#[path = "tools/packet_counter.rs"]
mod packet_counter;
#[path = "../tests/clang/pairs.rs"]
mod pairs;
#[path = "tools/syn_flood.rs"]
mod syn_flood;

/// The packets of one measurement. The kernel reports their mean time.
const REPEAT: u32 = 200_000;

fn main() {
    if !compiler::has_clang() {
        eprintln!("there is no clang that compiles for BPF: install it");
        std::process::exit(1);
    }
    let columns = ["instructions", "machine code", "time per packet"];
    println!(
        "{:16} {:>22} {:>22} {:>24}",
        "bpf-asm / clang", columns[0], columns[1], columns[2]
    );
    for pair in pairs::pairs() {
        let (name, ours, theirs) = pair.compare(&frames::mixed(), REPEAT);
        let column = |a: u128, b: u128, unit: &str| {
            format!("{a:5} / {b:5} {unit} {:.2}", a as f64 / b.max(1) as f64)
        };
        println!(
            "{name:16} {:>22} {:>22} {:>24}",
            column(ours.instructions.into(), theirs.instructions.into(), ""),
            column(ours.native_bytes.into(), theirs.native_bytes.into(), "B"),
            column(ours.time.as_nanos(), theirs.time.as_nanos(), "ns"),
        );
    }
}

//! Tools in ordinary Rust, one in each file. `cargo run -p bpf-asm --example tools NAME FILE` writes
//! the object of one, for `bpf-asm load`. Without a file it prints the instructions.

pub(crate) mod drops;
pub(crate) mod echo;
pub(crate) mod execsnoop;
pub(crate) mod filetop;
pub(crate) mod firewall;
pub(crate) mod headers;
pub(crate) mod load_balancer;
pub(crate) mod opensnoop;
pub(crate) mod packet_counter;
pub(crate) mod port_forward;
pub(crate) mod profiler;
pub(crate) mod rate_limiter;
pub(crate) mod runqlat;
pub(crate) mod server_names;
pub(crate) mod sslsniff;
pub(crate) mod tcpconnect;

use std::error::Error;

use bpf_asm::object::Object;
use bpf_asm::program::Program;

pub(crate) const NAMES: [&str; 15] = [
    "drops",
    "echo",
    "execsnoop",
    "filetop",
    "firewall",
    "load_balancer",
    "opensnoop",
    "packet_counter",
    "port_forward",
    "profiler",
    "rate_limiter",
    "runqlat",
    "server_names",
    "sslsniff",
    "tcpconnect",
];

/// The programs of a tool.
pub(crate) fn programs(tool: &str) -> Result<Vec<Program>, Box<dyn Error>> {
    Ok(match tool {
        "drops" => vec![drops::drops()?],
        "echo" => vec![echo::echo()?],
        "execsnoop" => vec![execsnoop::execsnoop()?],
        "filetop" => vec![filetop::reads()?, filetop::writes()?],
        "firewall" => vec![firewall::lpm_firewall()?],
        "load_balancer" => vec![load_balancer::load_balancer()?],
        "opensnoop" => vec![opensnoop::enter()?, opensnoop::exit()?],
        "packet_counter" => vec![packet_counter::packet_counter()?],
        "port_forward" => vec![port_forward::port_forward()?],
        "profiler" => vec![profiler::profiler()?],
        "rate_limiter" => vec![rate_limiter::rate_limiter(1000, 50, &[22])?],
        "runqlat" => vec![
            runqlat::wakeup()?,
            runqlat::wakeup_new()?,
            runqlat::switch()?,
        ],
        "server_names" => vec![server_names::server_names()?],
        "sslsniff" => vec![sslsniff::ssl_write()?],
        "tcpconnect" => vec![tcpconnect::tcpconnect()?],
        _ => return Err(format!("name a tool: {}", NAMES.join(", ")).into()),
    })
}

#[allow(dead_code)] // when a test includes this file
fn main() -> Result<(), Box<dyn Error>> {
    let programs = programs(&std::env::args().nth(1).unwrap_or_default())?;
    let Some(file) = std::env::args_os().nth(2) else {
        for program in &programs {
            println!(
                "{}:\n{}",
                program.main.name,
                bpf_asm::disasm::listing(&program.main)
            );
        }
        return Ok(());
    };
    let object = programs
        .into_iter()
        .fold(Object::new("GPL"), Object::program);
    Ok(std::fs::write(file, object.to_elf()?)?)
}

//! Tools in ordinary Rust, one in each file. `cargo run -p bpf-asm --example tools NAME FILE` writes
//! the object of one, for `bpf-asm load`. Without a file it prints the instructions.

pub(crate) mod block_latency;
pub(crate) mod command_lines;
pub(crate) mod connections;
pub(crate) mod dns_names;
pub(crate) mod drops;
pub(crate) mod echo;
pub(crate) mod execsnoop;
pub(crate) mod filetop;
pub(crate) mod fingerprint;
pub(crate) mod firewall;
pub(crate) mod headers;
pub(crate) mod iotop;
pub(crate) mod knock;
pub(crate) mod load_balancer;
pub(crate) mod mallocs;
pub(crate) mod open_files;
pub(crate) mod opensnoop;
pub(crate) mod packet_counter;
pub(crate) mod port_forward;
pub(crate) mod profiler;
pub(crate) mod rate_limiter;
pub(crate) mod read_latency;
pub(crate) mod replies;
pub(crate) mod runqlat;
pub(crate) mod server_names;
pub(crate) mod socket_echo;
pub(crate) mod sslsniff;
pub(crate) mod syn_cookies;
pub(crate) mod syn_flood;
pub(crate) mod tasks;
pub(crate) mod tcp_lifetime;
pub(crate) mod tcpconnect;

use std::error::Error;

use bpf_asm::object::Object;
use bpf_asm::program::Program;

pub(crate) const NAMES: [&str; 31] = [
    "block_latency",
    "command_lines",
    "connections",
    "dns_names",
    "drops",
    "echo",
    "execsnoop",
    "filetop",
    "fingerprint",
    "firewall",
    "iotop",
    "knock",
    "load_balancer",
    "mallocs",
    "open_files",
    "opensnoop",
    "packet_counter",
    "port_forward",
    "profiler",
    "rate_limiter",
    "read_latency",
    "replies",
    "runqlat",
    "server_names",
    "socket_echo",
    "sslsniff",
    "syn_cookies",
    "syn_flood",
    "tasks",
    "tcp_lifetime",
    "tcpconnect",
];

/// The programs of a tool.
pub(crate) fn programs(tool: &str) -> Result<Vec<Program>, Box<dyn Error>> {
    Ok(match tool {
        "block_latency" => vec![
            block_latency::request_begins()?,
            block_latency::request_ends()?,
        ],
        "command_lines" => vec![command_lines::command_lines(None)?],
        "connections" => vec![connections::connect()?],
        "dns_names" => vec![dns_names::dns_names()?],
        "drops" => vec![drops::drops()?],
        "echo" => vec![echo::echo()?],
        "execsnoop" => vec![execsnoop::execsnoop()?],
        "filetop" => vec![filetop::reads()?, filetop::writes()?],
        "fingerprint" => vec![fingerprint::fingerprint()?],
        "firewall" => vec![firewall::lpm_firewall()?],
        "iotop" => vec![iotop::iotop()?],
        "knock" => vec![knock::knock()?],
        "load_balancer" => vec![load_balancer::load_balancer()?],
        "mallocs" => vec![mallocs::mallocs()?],
        "open_files" => vec![open_files::open_files(None)?],
        "opensnoop" => vec![opensnoop::enter()?, opensnoop::exit()?],
        "packet_counter" => vec![packet_counter::packet_counter()?],
        "port_forward" => vec![port_forward::port_forward()?],
        "profiler" => vec![profiler::profiler()?],
        "rate_limiter" => vec![rate_limiter::rate_limiter(1000, 50, &[22])?],
        "read_latency" => vec![read_latency::read_begins()?, read_latency::read_ends()?],
        "replies" => vec![replies::remember()?, replies::admit()?],
        "runqlat" => vec![
            runqlat::wakeup()?,
            runqlat::wakeup_new()?,
            runqlat::switch()?,
        ],
        "server_names" => vec![server_names::server_names()?],
        "socket_echo" => vec![socket_echo::socket_echo()?],
        "sslsniff" => vec![sslsniff::ssl_write()?],
        "syn_cookies" => vec![syn_cookies::syn_cookies()?],
        "syn_flood" => vec![syn_flood::syn_flood()?],
        "tasks" => vec![tasks::tasks()?],
        "tcp_lifetime" => vec![tcp_lifetime::tcp_lifetime()?],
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

//! The user-space halves of some tools. They need root.

use std::error::Error;
use std::net::Ipv4Addr;
use std::time::Duration;

use super::execsnoop::Execsnoop;
use super::firewall::Firewall;
use super::runqlat::Runqlat;
use super::tasks::{Tasks, bpf::Row};

pub(super) fn run(tool: &str, arguments: &[String]) -> Result<(), Box<dyn Error>> {
    match (tool, arguments) {
        ("execsnoop", []) => execsnoop(),
        ("firewall", [interface, network]) => firewall(interface, network),
        ("runqlat", []) => runqlat(),
        ("tasks", []) => tasks(),
        _ => Err("these have a loader: execsnoop, runqlat, tasks, and `firewall --run eth0 192.0.2.0/24`".into()),
    }
}

/// The text before the first zero.
fn text(bytes: &[u8]) -> String {
    let bytes = bytes.split(|byte| *byte == 0).next().unwrap_or_default();
    bytes.escape_ascii().to_string()
}

fn execsnoop() -> Result<(), Box<dyn Error>> {
    let mut tool = Execsnoop::load()?;
    tool.attach()?;
    for exec in tool.execs.iter() {
        let exec = exec?;
        println!(
            "{:>7} {:>7} {}",
            exec.process,
            exec.parent,
            text(&exec.file)
        );
    }
    Ok(())
}

fn firewall(interface: &str, network: &str) -> Result<(), Box<dyn Error>> {
    let (address, bits) = network
        .split_once('/')
        .ok_or("name a network: 192.0.2.0/24")?;
    let address = u32::from_ne_bytes(address.parse::<Ipv4Addr>()?.octets());
    let mut tool = Firewall::load()?;
    tool.blocked.insert(&address, bits.parse()?, &0)?;
    tool.lpm_firewall.attach(interface)?;
    loop {
        std::thread::sleep(Duration::from_secs(1));
        println!("{} dropped", tool.blocked.get(&address)?.unwrap_or(0));
    }
}

fn runqlat() -> Result<(), Box<dyn Error>> {
    let tool = Runqlat::load()?;
    tool.attach()?;
    std::thread::sleep(Duration::from_secs(1));
    tool.detach();
    for (slot, waits) in tool.waits.entries()? {
        if waits > 0 {
            println!("from {:>10} us: {waits}", 1u64 << slot);
        }
    }
    Ok(())
}

fn tasks() -> Result<(), Box<dyn Error>> {
    for row in Tasks::load()?.tasks.read::<Row>()? {
        println!("{:>7} {:>7} {}", row.process, row.parent, text(&row.name));
    }
    Ok(())
}

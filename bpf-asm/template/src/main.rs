//! Attaches the program to an interface, and prints its counts each second until it is interrupted.

mod program;

use std::error::Error;
use std::time::Duration;

use aya::Ebpf;
use aya::programs::{ProgramError, Xdp, XdpMode};
use bpf_asm::lang::LogReader;
use bpf_asm::object::{Object, link};
use bpf_asm::verifier;

/// The text for the verifier's messages.
const SOURCES: &[(&str, &str)] = &[("src/program.rs", include_str!("program.rs"))];
const PROTOCOLS: [(u32, &str); 3] = [(1, "ICMP"), (6, "TCP"), (17, "UDP")];

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match arguments[..] {
        [interface] if !interface.starts_with('-') => count(interface),
        // `bpf-asm build` asks for this.
        ["--object", file] => Ok(std::fs::write(file, object()?)?),
        _ => Err("name an interface: eth0".into()),
    }
}

fn object() -> Result<Vec<u8>, Box<dyn Error>> {
    let object = Object::new("GPL").sources(SOURCES);
    Ok(object.program(program::count_packets()?).to_elf()?)
}

fn count(interface: &str) -> Result<(), Box<dyn Error>> {
    let mut ebpf = Ebpf::load(&object()?)?;
    let loaded = ebpf.program_mut("count_packets").ok_or("no program")?;
    let loaded: &mut Xdp = loaded.try_into()?;
    match loaded.load() {
        Err(ProgramError::LoadError { verifier_log, .. }) => {
            let linked = link(&program::count_packets()?)?;
            let told = verifier::explain(&verifier_log.to_string(), &linked, SOURCES);
            return Err(told.to_string().into());
        }
        result => result?,
    }
    loaded.attach(interface, XdpMode::default())?;
    let packets = program::PACKETS.open(&ebpf)?;
    let mut log = LogReader::open(&ebpf)?;
    loop {
        std::thread::sleep(Duration::from_secs(1));
        // With a logger for the `log` crate, call `log.flush()` instead.
        while let Some(record) = log.receive()? {
            eprintln!("{}: {}", record.level, record.text);
        }
        for (protocol, name) in PROTOCOLS {
            print!("{name}: {}  ", packets.get(&protocol)?.unwrap_or(0));
        }
        println!();
    }
}

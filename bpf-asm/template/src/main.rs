//! Attaches the program to an interface, and prints its counts each second until it is interrupted.

mod program;

use program::Counter;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let interface = match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        [interface] if !interface.starts_with('-') => interface,
        // `bpf-asm build` asks for this.
        ["--object", file] => return Ok(std::fs::write(file, Counter::build()?.to_elf()?)?),
        _ => return Err("name an interface: eth0".into()),
    };
    let mut tool = Counter::load()?;
    tool.count_packets.attach(interface)?;
    loop {
        std::thread::sleep(std::time::Duration::from_secs(1));
        while let Some(record) = tool.log.receive()? {
            eprintln!("{}: {}", record.level, record.text);
        }
        let count = |protocol| tool.packets.get(&protocol).map(Option::unwrap_or_default);
        println!("TCP: {}  UDP: {}", count(6)?, count(17)?);
    }
}

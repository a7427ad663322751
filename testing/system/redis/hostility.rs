//! Clients that do harm, or are many: the replica's memory stays bounded, and others are served.

use std::io::{Read, Write};
use std::time::Duration;

use nix::sys::resource::{Resource, getrlimit, setrlimit};

use super::harness::{Group, Stream};
use crate::setup::{self, Part};

/// The memory of a replica, in MiB.
fn memory(group: &Group, index: usize) -> u64 {
    group.memory_mib(index, "VmRSS").unwrap()
}

fn connect(group: &Group) -> Stream {
    group.addresses.stream(0)
}

/// Writes until the replica takes no more, and returns the number of bytes.
fn fill(stream: &mut Stream, bytes: &[u8], most: usize) -> usize {
    stream
        .set_write_timeout(Some(Duration::from_millis(300)))
        .unwrap();
    let mut written = 0;
    while written < most {
        match stream.write(&bytes[written % bytes.len()..]) {
            Ok(more) => written += more,
            Err(_) => break,
        }
    }
    written
}

/// A new client gets an answer.
fn expect_service(group: &Group) {
    let mut stream = connect(group);
    stream.write_all(b"GET k\r\nECHO done\r\nQUIT\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    assert!(answer.ends_with("$4\r\ndone\r\n+OK\r\n"), "{answer}");
}

#[test]
fn half_commands_and_huge_lengths_cost_little() {
    let group = Group::start();
    expect_service(&group);
    let before = memory(&group, 0);
    let mut open = Vec::new();
    for start in [
        &b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$500000000\r\n"[..],
        b"*1000000\r\n$3\r\nDEL\r\n$30000\r\n",
        b"*2\r\n$32000\r\n",
        // There is room for a long command, if it comes soon.
        b"*2\r\n$3\r\nDEL\r\n$1000000\r\n",
    ] {
        for _ in 0..20 {
            let mut stream = connect(&group);
            stream.write_all(start).unwrap();
            fill(&mut stream, &[b'x'; 4096], 2 << 20);
            open.push(stream);
        }
    }
    let grown = memory(&group, 0).saturating_sub(before);
    println!("{} half commands take {grown} MiB", open.len());
    // All long commands together have 64 MiB.
    assert!(grown < 32 + 64, "{grown} MiB");
    expect_service(&group);
}

#[test]
fn clients_that_never_read_cost_little() {
    let group = Group::start();
    let mut stream = connect(&group);
    write!(stream, "SET k {}\r\n", "x".repeat(30_000)).unwrap();
    stream.read_exact(&mut [0; 5]).unwrap();
    expect_service(&group);
    let before = memory(&group, 0);
    let mut open = Vec::new();
    for _ in 0..50 {
        let mut stream = connect(&group);
        fill(
            &mut stream,
            &b"GET k\r\nCOMMAND DOCS\r\n".repeat(100),
            1 << 20,
        );
        open.push(stream);
    }
    let grown = memory(&group, 0).saturating_sub(before);
    println!("{} clients that don't read take {grown} MiB", open.len());
    assert!(grown < 128, "{grown} MiB");
    expect_service(&group);
}

#[test]
fn garbage_ends_its_connection_and_no_other() {
    let group = Group::start();
    let mut other = connect(&group);
    for garbage in [
        &b"*1\r\n!\r\n"[..],
        b"*99999999999999999999\r\n",
        b"GET \"open\r\n",
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03\n\"",
    ] {
        let mut stream = connect(&group);
        stream.write_all(garbage).unwrap();
        stream.shutdown(std::net::Shutdown::Write).unwrap();
        let mut answer = Vec::new();
        // The connection may be reset, since bytes may be left that nobody read.
        let _ = stream.read_to_end(&mut answer);
        assert!(answer.starts_with(b"-ERR "), "{}", answer.escape_ascii());
    }
    other.write_all(b"PING\r\n").unwrap();
    other.read_exact(&mut [0; 7]).unwrap();
    expect_service(&group);
}

mod exclusive {
    use super::*;

    #[test]
    fn ten_thousand_idle_connections_cost_little() {
        setup::leave_out(&[Part::Tls], "ten thousand handshakes take long");
        let (_, most) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
        setrlimit(Resource::RLIMIT_NOFILE, most, most).unwrap();
        let group = Group::start();
        expect_service(&group);
        let before = memory(&group, 0);
        let count = 9_900.min(usize::try_from(most).unwrap() - 100);
        let mut idle: Vec<_> = (0..count).map(|_| connect(&group)).collect();
        for stream in &mut idle {
            stream.write_all(b"PING\r\n").unwrap();
        }
        for stream in &mut idle {
            let mut answer = [0; 7];
            stream.read_exact(&mut answer).unwrap();
            assert_eq!(&answer, b"+PONG\r\n");
        }
        let grown = memory(&group, 0).saturating_sub(before);
        println!("{count} connections take {grown} MiB");
        assert!(grown < 64, "{grown} MiB");
        expect_service(&group);
    }
}

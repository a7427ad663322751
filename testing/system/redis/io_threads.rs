//! I/O threads change no reply. The set-ups `one-thread` and `four-threads` run all other tests with them.

use std::io::{Read as _, Write as _};
use std::thread;

use electrode_lab::wait_until;
use electrode_vr::SplitMix64;

use super::harness::Group;
use crate::setup::{self, Part};

/// Lengths on both sides of the bounds of a connection's buffers.
const LENGTHS: [usize; 8] = [0, 64, 480, 513, 9000, 65_500, 65_537, 400_000];

/// Sends random pipelines in random fragments. The last one ends with QUIT.
fn exchange(group: &Group, client: u64) {
    let mut random = SplitMix64(client);
    let mut stream = group.addresses.stream(client as usize % 3);
    for round in (0..12).rev() {
        let (mut commands, mut due) = (Vec::new(), Vec::new());
        for _ in 0..=random.next() % 4 {
            let length = LENGTHS[random.next() as usize % LENGTHS.len()];
            let value: Vec<u8> = (0..length).map(|_| random.next() as u8).collect();
            let mut pipeline = redis::pipe();
            pipeline.set(client, &value).get(client);
            commands.extend(pipeline.get_packed_pipeline());
            due.extend([format!("+OK\r\n${length}\r\n").as_bytes(), &value, b"\r\n"].concat());
        }
        if round == 0 {
            commands.extend(b"QUIT\r\n");
            due.extend(b"+OK\r\n");
        }
        let (first, second) = commands.split_at(random.next() as usize % commands.len());
        for fragment in [first, second] {
            stream.write_all(fragment).unwrap();
            stream.flush().unwrap();
        }
        let mut replies = vec![0; due.len()];
        stream.read_exact(&mut replies).unwrap();
        assert!(replies == due, "client {client}, round {round}");
    }
    assert_eq!(stream.read(&mut [0]).unwrap(), 0);
}

fn serves(threads: u64) {
    let group = Group::start_with(&["--io-threads", &threads.to_string()]);
    let metric = |name| group.metric(0, name).unwrap();
    assert_eq!(metric("redis_io_threads"), threads);
    // This client asks for 16 MB and reads none of them until another one is done.
    let mut stalled = group.addresses.stream(0);
    let value = "v".repeat(4000);
    let commands = format!("SET stalled {value}\r\n{}", "GET stalled\r\n".repeat(4000));
    stalled.write_all(commands.as_bytes()).unwrap();
    stalled.flush().unwrap();
    exchange(&group, 0);
    let due = format!("+OK\r\n{}", format!("$4000\r\n{value}\r\n").repeat(4000));
    let mut replies = vec![0; due.len()];
    thread::scope(|scope| {
        for client in 1..8 {
            let group = &group;
            scope.spawn(move || exchange(group, client));
        }
        stalled.read_exact(&mut replies).unwrap();
    });
    assert!(replies == due.as_bytes());
    wait_until("the threads' work", || {
        stalled.write_all(b"PING\r\n").unwrap();
        stalled.read_exact(&mut [0; 7]).unwrap();
        metric("redis_threaded_reads_total") > 0 && metric("redis_threaded_writes_total") > 0
    });
}

#[test]
fn replies_keep_their_bytes_and_order_beside_a_client_that_does_not_read() {
    setup::leave_out(&[Part::Ballast], "its values need room");
    serves(4);
    setup::leave_out(&[Part::Tls], "a cleartext socket is read in other steps");
    serves(1);
}

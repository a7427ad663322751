//! The tools in `examples/tools` that use slices, logs, checksums and call stacks.

use std::net::UdpSocket;

use bpf_asm::harness::Harness;
use bpf_asm::interpreter::EventInput;
use bpf_asm::lang::*;

use super::helpers::loads;
use crate::tools::{drops, port_forward, server_names, sslsniff};

fn frame(protocol: u8, segment: &[u8]) -> Vec<u8> {
    let mut frame = [&[0; 34], segment].concat();
    (frame[12], frame[14], frame[23]) = (8, 0x45, protocol);
    frame
}

#[test]
fn a_hello_is_dropped_only_with_its_whole_blocked_name() {
    let extensions = b"\0\x17\0\x01x\0\0\0\x0b\0\x09\0\0\x06A.Test";
    let hello = frame(
        6,
        &[
            &[0x50; 20][..],
            &[22, 3, 1, 0, 0, 1],
            &[0; 37],
            &[1, 9, 0, 2, 19, 1, 1, 0, 0, 20],
            extensions,
        ]
        .concat(),
    );
    let (program, mut key) = (server_names::bpf::server_names().unwrap(), [0; 64]);
    key[..6].copy_from_slice(b"a.test");
    let harness = Harness::new([program.clone()]).unwrap();
    assert_eq!(
        harness.xdp("server_names", hello.clone()).unwrap().verdict,
        XDP_PASS
    );
    server_names::bpf::BLOCKED
        .open(&harness)
        .unwrap()
        .insert(&key, &0)
        .unwrap();
    let mut ebpf =
        electrode_testkit::require_root().then(|| crate::hooks::load::load(&program).unwrap());
    if let Some(ebpf) = &ebpf {
        server_names::bpf::BLOCKED
            .open(ebpf)
            .unwrap()
            .insert(&key, &0)
            .unwrap();
    }
    for len in (14..=hello.len()).rev() {
        let verdict = if len == hello.len() {
            XDP_DROP
        } else {
            XDP_PASS
        };
        assert_eq!(
            harness.xdp("server_names", &hello[..len]).unwrap().verdict,
            verdict
        );
        if let Some(ebpf) = &mut ebpf {
            assert_eq!(
                super::in_kernel(ebpf, "server_names", &hello[..len]).0,
                verdict
            );
        }
    }
    let mut log = LogReader::open(&harness).unwrap();
    assert_eq!(
        [(); 2].map(|()| log.receive().unwrap().unwrap().text),
        ["blocked a.test", "no name in 19 bytes"]
    );
}

#[test]
fn sslsniff_reports_a_text_and_discards_the_record_of_an_unreadable_one() {
    let harness = Harness::new([sslsniff::bpf::ssl_write().unwrap()]).unwrap();
    for address in [0, 0x1000] {
        harness
            .run(
                "ssl_write",
                EventInput::call(&[0, address, 5]).with_memory(0x1000, *b"GET /"),
            )
            .unwrap();
    }
    let mut writes = Events::<sslsniff::bpf::Written>::new("ssl_writes", 1 << 20)
        .open(&harness)
        .unwrap();
    let written = writes.receive().unwrap().unwrap();
    assert_eq!(
        (written.is_request, &written.text[..written.len.into()]),
        (true, &b"GET /"[..])
    );
    assert_eq!(writes.receive_bytes().unwrap(), None);
    loads(sslsniff::bpf::ssl_write());
}

#[test]
fn port_forward_corrects_both_checksums() {
    let harness = Harness::new([port_forward::bpf::port_forward().unwrap()]).unwrap();
    let route = port_forward::bpf::Route {
        address: [10, 0, 0, 1],
        interface: 1,
        next_hop: [2; 6],
    };
    port_forward::bpf::ROUTES
        .open(&harness)
        .unwrap()
        .insert(&Be16::new(53), &route)
        .unwrap();
    let mut packet = frame(17, &[0, 9, 0, 53, 0, 8, 30, 30]);
    packet[24..26].fill(20);
    let outcome = harness.tc("port_forward", packet.clone()).unwrap();
    packet[..6].fill(2);
    packet[24..].copy_from_slice(&[10, 19, 0, 0, 0, 0, 10, 0, 0, 1, 0, 9, 0, 53, 0, 8, 20, 29]);
    assert_eq!((outcome.verdict, outcome.packet), (TC_ACT_REDIRECT, packet));
    loads(port_forward::bpf::port_forward());
}

#[test]
fn drops_counts_a_datagram_that_a_socket_refuses() {
    let Some(tool) = super::tools::attached(drops::Drops::build()) else {
        return;
    };
    let [sender, receiver] = [(); 2].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
    receiver.connect(receiver.local_addr().unwrap()).unwrap();
    let causes = tool.causes;
    assert!((0..1000).any(|_| {
        sender
            .send_to(b"x", receiver.local_addr().unwrap())
            .unwrap();
        causes
            .keys()
            .unwrap()
            .iter()
            .any(|cause| cause.stack != u32::MAX)
    }));
}

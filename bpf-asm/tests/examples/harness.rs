//! Unit tests of the examples, without root or kernel.

use bpf_asm::builder::{TC_ACT_OK, TC_ACT_SHOT, XDP_DROP, XDP_PASS, XDP_TX};
use bpf_asm::harness::Harness;
use bpf_asm::interpreter::EventInput;

use crate::examples::frames::{Frame, TCP, UDP, question};
use crate::tools::{
    connections, dns_names, echo, fingerprint, firewall, knock, load_balancer, packet_counter,
    programs, syn_flood,
};

#[test]
fn packet_counter_counts_by_protocol() {
    let harness = Harness::new([packet_counter::bpf::packet_counter().unwrap()]).unwrap();
    for (protocol, times) in [(UDP, 3), (TCP, 2)] {
        for _ in 0..times {
            let frame = Frame::new(protocol, [10, 0, 0, 2]).bytes();
            let outcome = harness.xdp("packet_counter", frame.clone()).unwrap();
            assert_eq!((outcome.verdict, outcome.packet), (XDP_PASS, frame));
        }
    }
    harness.xdp("packet_counter", vec![0; 60]).unwrap();
    let counts = harness.map("counts").unwrap();
    let of = |protocol: u32| {
        let value = counts.lookup(&protocol.to_ne_bytes()).unwrap().unwrap();
        let word = |at: usize| u64::from_ne_bytes(value[at..at + 8].try_into().unwrap());
        (word(0), word(8))
    };
    assert_eq!((of(UDP.into()), of(TCP.into())), ((3, 192), (2, 128)));
    assert_eq!((of(0), of(1)), ((1, 60), (0, 0)));
}

#[test]
fn lpm_firewall_drops_what_lies_in_a_blocked_network_and_counts_it() {
    let harness = Harness::new([firewall::bpf::lpm_firewall().unwrap()]).unwrap();
    let blocked = harness.map("blocked").unwrap();
    let key = [24u32.to_ne_bytes(), [192, 0, 2, 0]].concat();
    blocked.update(&key, &0u64.to_ne_bytes()).unwrap();
    for (source, verdict) in [
        ([192, 0, 2, 9], XDP_DROP),
        ([192, 0, 3, 9], XDP_PASS),
        ([192, 0, 2, 200], XDP_DROP),
    ] {
        let frame = Frame::new(UDP, source).bytes();
        let outcome = harness.xdp("lpm_firewall", frame).unwrap();
        assert_eq!(outcome.verdict, verdict, "{source:?}");
    }
    let count = blocked.lookup(&key).unwrap().unwrap();
    assert_eq!(count, 2u64.to_ne_bytes());
}

/// Service 3 is UDP port 80 of 10.0.0.1, its servers 172.16.0.0 to 172.16.0.15.
pub(crate) fn service() -> [u8; 8] {
    [10, 0, 0, 1, 0, 80, UDP, 0]
}

pub(crate) fn server(number: u8) -> [u8; 16] {
    [172, 16, 0, number, 10, 0, 0, 1, 2, 0, 0, 0, 1, number, 0, 0]
}

#[test]
fn load_balancer_sends_each_flow_to_one_server_and_flows_to_all() {
    let harness = Harness::new([load_balancer::bpf::load_balancer().unwrap()]).unwrap();
    let services = harness.map("services").unwrap();
    services.update(&service(), &3u32.to_ne_bytes()).unwrap();
    let servers = harness.map("servers").unwrap();
    for number in 0..16u8 {
        let index = 3 * load_balancer::bpf::SERVERS_EACH + u32::from(number);
        servers
            .update(&index.to_ne_bytes(), &server(number))
            .unwrap();
    }
    let mut used = [0; 16];
    for port in 1000..1200 {
        let frame = Frame {
            ports: [port, 80],
            ..Frame::new(UDP, [10, 9, 8, 7])
        };
        let before = frame.bytes();
        let outcome = harness.xdp("load_balancer", before.clone()).unwrap();
        assert_eq!(outcome.verdict, XDP_TX);
        let packet = outcome.packet;
        let again = harness.xdp("load_balancer", before.clone()).unwrap();
        assert_eq!(again.packet, packet, "a flow stays where it is");
        assert_eq!(packet[34..], before[14..], "what was sent is inside");
        let number = packet[33];
        used[usize::from(number)] += 1;
        assert_eq!(
            packet[..14],
            [&[2, 0, 0, 0, 1, number], &before[..6], &[8, 0]].concat()
        );
        assert_eq!(packet[14..24], [0x45, 0, 0, 70, 0, 0, 0, 0, 64, 4]);
        assert_eq!(packet[26..34], [10, 0, 0, 1, 172, 16, 0, number]);
        let words = packet[14..34].chunks(2);
        let sum: u32 = words
            .map(|word| u32::from(word[0]) << 8 | u32::from(word[1]))
            .sum();
        assert_eq!(
            (sum & 0xffff) + (sum >> 16),
            0xffff,
            "the header's checksum"
        );
    }
    assert!(used.iter().all(|flows| *flows > 0), "{used:?}");
    let other = Frame::new(TCP, [10, 9, 8, 7]).bytes();
    let outcome = harness.xdp("load_balancer", other.clone()).unwrap();
    assert_eq!((outcome.verdict, outcome.packet), (XDP_PASS, other));
}

#[test]
fn syn_flood_reports_a_source_once_and_drops_it_from_then_on() {
    let harness = Harness::new([syn_flood::bpf::syn_flood().unwrap()]).unwrap();
    let syn = |source| Frame {
        flags: 0x02,
        ..Frame::new(TCP, source)
    };
    let verdict = |frame: Frame| harness.xdp("syn_flood", frame.bytes()).unwrap().verdict;
    for _ in 0..100 {
        assert_eq!(verdict(syn([10, 0, 0, 2])), XDP_PASS);
    }
    assert_eq!(harness.records("events").unwrap().len(), 0);
    for _ in 0..5 {
        assert_eq!(verdict(syn([10, 0, 0, 2])), XDP_DROP);
    }
    let events = harness.records("events").unwrap();
    let expected = [&[10, 0, 0, 2, 0, 0, 0, 0][..], &100u64.to_ne_bytes()].concat();
    assert_eq!(events, [expected]);
    // Packets from other sources pass, and so do packets of established connections.
    assert_eq!(verdict(syn([10, 0, 0, 3])), XDP_PASS);
    assert_eq!(verdict(Frame::new(TCP, [10, 0, 0, 2])), XDP_PASS);
}

#[test]
fn knock_opens_the_door_after_three_knocks_in_order() {
    let harness = Harness::new([knock::bpf::knock().unwrap()]).unwrap();
    let send = |protocol, source, port| {
        let frame = Frame {
            ports: [5000, port],
            ..Frame::new(protocol, source)
        };
        harness.xdp("knock", frame.bytes()).unwrap().verdict
    };
    let (guest, stranger) = ([10, 0, 0, 2], [10, 0, 0, 3]);
    for knocks in [&[7000, 8000][..], &[9000], &[7000, 9000, 8000]] {
        for port in knocks {
            assert_eq!(send(UDP, guest, *port), XDP_PASS);
        }
        assert_eq!(send(TCP, guest, 22), XDP_DROP, "after {knocks:?}");
        // A datagram to any other port begins anew.
        send(UDP, guest, 53);
    }
    for port in [7000, 8000, 9000, 53] {
        send(UDP, guest, port);
    }
    assert_eq!(send(TCP, guest, 22), XDP_PASS);
    assert_eq!(send(TCP, stranger, 22), XDP_DROP);
    assert_eq!(send(TCP, stranger, 80), XDP_PASS);
}

#[test]
fn echo_sends_a_datagram_back_where_it_came_from() {
    let harness = Harness::new([echo::bpf::echo().unwrap()]).unwrap();
    let asked = Frame {
        ports: [5000, 7],
        ..Frame::new(UDP, [10, 0, 0, 2])
    };
    let outcome = harness.xdp("echo", asked.bytes()).unwrap();
    let mut expected = Frame {
        ports: [7, 5000],
        source: asked.destination,
        destination: asked.source,
        ..asked
    }
    .bytes();
    expected[..12].rotate_left(6);
    assert_eq!((outcome.verdict, outcome.packet), (XDP_TX, expected));
    let other = Frame::new(UDP, [10, 0, 0, 2]).bytes();
    assert_eq!(harness.xdp("echo", other).unwrap().verdict, XDP_PASS);
}

/// The first packet of a connection, with these TCP options.
pub(crate) fn opening(source: [u8; 4], options: &[u8]) -> Vec<u8> {
    let opening = Frame {
        flags: 0x02,
        ..Frame::new(TCP, source)
    };
    let mut bytes = opening.bytes();
    bytes.truncate(54);
    bytes[46] = (5 + options.len().div_ceil(4) as u8) << 4;
    bytes[48..50].copy_from_slice(&64240u16.to_be_bytes());
    bytes.extend(options);
    bytes
}

/// The options of Linux: the longest segment (1460), selective acknowledgements, time stamps,
/// nothing, and the scale (7).
pub(crate) const LINUX: &[u8] = &[
    2, 4, 0x05, 0xb4, 4, 2, 8, 10, 1, 2, 3, 4, 0, 0, 0, 0, 1, 3, 3, 7,
];

#[test]
fn fingerprint_keeps_the_order_of_the_options() {
    let harness = Harness::new([fingerprint::bpf::fingerprint().unwrap()]).unwrap();
    let windows = [2, 4, 0x05, 0xb4, 1, 3, 3, 8, 1, 1, 4, 2];
    // An option without a length, one that ends behind the packet, and none.
    let broken: [&[u8]; 3] = [&[2, 0, 0, 0], &[1, 1, 1, 3], &[]];
    for (host, options, kinds, segment, scale) in [
        (1, LINUX, 0x24813, 1460u16, 7),
        (2, &windows, 0x0021_3114, 1460, 8),
        (3, broken[0], 0x2, 0, 0),
        (4, broken[1], 0x1113, 0, 0),
        (5, broken[2], 0, 0, 0),
    ] {
        let source = [10, 0, 0, host];
        let outcome = harness
            .xdp("fingerprint", opening(source, options))
            .unwrap();
        assert_eq!(outcome.verdict, XDP_PASS);
        let print = harness
            .map("hosts")
            .unwrap()
            .lookup(&source)
            .unwrap()
            .unwrap();
        let expected = [
            &u64::to_ne_bytes(kinds)[..],
            &64240u16.to_ne_bytes(),
            &segment.to_ne_bytes(),
            &[scale, 64, 0, 0],
        ];
        assert_eq!(print, expected.concat(), "host {host}");
    }
    // Packets of a connection that is already open say nothing.
    let later = Frame::new(TCP, [10, 0, 0, 6]).bytes();
    harness.xdp("fingerprint", later).unwrap();
    let hosts = harness.map("hosts").unwrap();
    assert_eq!(hosts.lookup(&[10, 0, 0, 6]).unwrap(), None);
}

#[test]
fn dns_names_are_counted_whatever_their_letters_capitals_and_ends() {
    let harness = Harness::new([dns_names::bpf::dns_names().unwrap()]).unwrap();
    let long = [&[63][..], &[b'x'; 63], &[3], b"org", &[0]].concat();
    for labels in [
        &b"\x03www\x07example\x03org\0\0\x01\0\x01"[..],
        b"\x03WWW\x07eXample\x03org\0\0\x01\0\x01",
        b"\x02[Z\0",
        b"\0\0\x01\0\x01",
        b"\x09cut",
        &long,
    ] {
        let outcome = harness.xdp("dns_names", question(labels)).unwrap();
        assert_eq!(
            (outcome.verdict, outcome.packet),
            (XDP_PASS, question(labels))
        );
    }
    let long = "x".repeat(63);
    for (name, times) in [
        ("", 1u64),
        ("[z", 1),
        ("cut", 1),
        ("www.example.org", 2),
        (&long, 1),
    ] {
        let mut key = name.as_bytes().to_vec();
        key.resize(64, 0);
        let count = harness.map("names").unwrap().lookup(&key).unwrap();
        assert_eq!(count, Some(times.to_ne_bytes().to_vec()), "{name}");
    }
}

#[test]
fn replies_lets_in_only_what_was_asked_for() {
    let harness = Harness::new(programs("replies").unwrap()).unwrap();
    let question = Frame {
        ports: [5000, 53],
        ..Frame::new(UDP, [10, 0, 0, 2])
    };
    let answer = Frame {
        ports: [53, 5000],
        source: question.destination,
        destination: question.source,
        ..question
    };
    let stranger = Frame {
        source: [10, 0, 0, 9],
        ..answer
    };
    let admitted = |frame: Frame| harness.tc("admit", frame.bytes()).unwrap().verdict;
    assert_eq!(admitted(answer), TC_ACT_SHOT);
    let asked = harness.tc("remember", question.bytes()).unwrap().verdict;
    assert_eq!(asked, TC_ACT_OK);
    assert_eq!([answer, stranger].map(admitted), [TC_ACT_OK, TC_ACT_SHOT]);
    let later = harness.machine().time_ns() + 61_000_000_000;
    harness.machine().set_time_ns(later);
    assert_eq!(admitted(answer), TC_ACT_SHOT, "too late");
    assert_eq!(admitted(Frame::new(TCP, [10, 0, 0, 9])), TC_ACT_OK);
}

#[test]
fn connections_reports_the_process_and_the_address() {
    let harness = Harness::new([connections::bpf::connect().unwrap()]).unwrap();
    // `struct bpf_sock_addr`: the address is at 4, and the port at 24.
    let mut context = [0; 72];
    context[4..8].copy_from_slice(&[10, 0, 0, 2]);
    context[24..26].copy_from_slice(&443u16.to_be_bytes());
    let connect = EventInput::new(context).by(77, "curl");
    assert_eq!(harness.run("connect", connect).unwrap().verdict, 1);
    let report = [
        &77u32.to_ne_bytes()[..],
        &[10, 0, 0, 2, 1, 187, 0, 0, 0, 0, 0, 0],
        b"curl\0\0\0\0\0\0\0\0\0\0\0\0",
    ];
    assert_eq!(harness.records("connections").unwrap(), [report.concat()]);
}

#[test]
fn read_latency_counts_by_the_power_of_two() {
    let harness = Harness::new(programs("read_latency").unwrap()).unwrap();
    let reads = harness.map("reads").unwrap();
    for (nanoseconds, bits) in [(0, 0), (1, 1), (2047, 11), (2048, 12), (u64::MAX >> 1, 63)] {
        for (program, time) in [("read_begins", 0), ("read_ends", nanoseconds)] {
            harness.machine().set_time_ns(time);
            harness.run(program, EventInput::words(&[0; 5])).unwrap();
        }
        let count = reads.lookup(&u32::to_ne_bytes(bits)).unwrap();
        assert_eq!(count, Some(1u64.to_ne_bytes().to_vec()), "{nanoseconds} ns");
    }
    // The end of a read that began before the program was there.
    harness
        .run("read_ends", EventInput::words(&[0; 5]))
        .unwrap();
    assert_eq!(reads.lookup(&0u32.to_ne_bytes()).unwrap().unwrap()[0], 1);
}

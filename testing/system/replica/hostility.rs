//! Datagrams that are damaged, mistaken or forged: none does harm, each is counted by its reason.

use std::net::{SocketAddr, UdpSocket};

use electrode_lab::{ran_in_own_process, wait_until};
use electrode_vr::message::{Commit, StartViewChange};
use electrode_vr::{LifeSign, Message, OpNumber, View};
use electrode_wire::{HEADER_BYTES, Key, MAX_DATAGRAM};

use super::harness::{Client, Group, message};

fn commit(view: u64) -> Message {
    Message::Commit(Commit {
        sign: LifeSign(1),
        view: View(view),
        commit: OpNumber(0),
    })
}

fn group_number(group: &Group) -> u64 {
    u64::from_str_radix(&group.expect_status(0).group.unwrap(), 16).unwrap()
}

/// How many datagrams replica 0 has refused.
fn dropped(group: &Group) -> u64 {
    group.expect_status(0).driver.dropped.values().sum()
}

fn socket_at(address: SocketAddr) -> UdpSocket {
    UdpSocket::bind(address).unwrap()
}

#[test]
fn garbage_of_every_size_is_survived_and_counted() {
    let group = Group::start();
    let sender = UdpSocket::bind("127.0.0.1:0").unwrap();
    let mut random = 1_u64;
    let mut garbage = |length: usize| -> Vec<u8> {
        let mut next = || {
            random = random
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            (random >> 56) as u8
        };
        (0..length).map(|_| next()).collect()
    };
    let lengths: Vec<usize> = (0..=1600).chain([9000, 40_000, MAX_DATAGRAM]).collect();
    let before = dropped(&group);
    for (count, length) in lengths.iter().enumerate() {
        sender
            .send_to(&garbage(*length), group.addresses[0])
            .unwrap();
        // More might overflow the socket's buffer.
        if count % 50 == 0 {
            wait_until("all read so far", || {
                dropped(&group) > before + count as u64
            });
        }
    }
    wait_until("all counted", || {
        let short = group.refused(0, "too_short");
        short == HEADER_BYTES as u64
            && short + group.refused(0, "not_electrode") == lengths.len() as u64
    });
    assert_eq!(Client::new(&group, 1).call(b"alive"), b"alive");
}

#[test]
fn a_message_with_any_bit_flipped_changes_nothing() {
    if ran_in_own_process() {
        return;
    }
    let mut group = Group::start();
    let number = group_number(&group);
    group.kill(2);
    let impostor = socket_at(group.addresses[2]);
    let before = dropped(&group);
    let good = message(
        number,
        2,
        Message::StartViewChange(StartViewChange { view: View(9) }),
        &Key::UNKEYED,
    );
    for bit in 0..good.len() * 8 {
        let mut bad = good.clone();
        bad[bit / 8] ^= 1 << (bit % 8);
        impostor.send_to(&bad, group.addresses[0]).unwrap();
        if bit % 50 == 0 {
            wait_until("all read so far", || dropped(&group) > before + bit as u64);
        }
    }
    wait_until("all refused", || {
        dropped(&group) >= before + good.len() as u64 * 8
    });
    let after = group.expect_status(0);
    assert!(after.view < 9);
    for reason in [
        "bad_check",
        "not_electrode",
        "wrong_version",
        "wrong_length",
    ] {
        assert!(
            after.driver.dropped.contains_key(reason),
            "{reason} in {:?}",
            after.driver.dropped
        );
    }
}

#[test]
fn another_group_is_named() {
    if ran_in_own_process() {
        return;
    }
    let mut group = Group::start();
    let number = group_number(&group);
    group.kill(2);
    let stranger = socket_at(group.addresses[2]);
    stranger
        .send_to(
            &message(0xabcdef, 2, commit(7), &Key::UNKEYED),
            group.addresses[0],
        )
        .unwrap();
    wait_until("counted", || group.refused(0, "wrong_group") == 1);
    let report = group.expect_status(0);
    let expected = format!(
        "wrong_group: from {}: replica 2 of group 0000000000abcdef, but this is group {number:016x}",
        group.addresses[2]
    );
    assert!(report.notices.contains(&expected), "{:?}", report.notices);
    assert!(report.view < 7);
}

#[test]
fn a_peer_is_believed_only_from_its_address() {
    let group = Group::start();
    let number = group_number(&group);
    let forger = UdpSocket::bind("127.0.0.1:0").unwrap();
    for sender in [0, 1, 2, 3, 14] {
        let bytes = message(
            number,
            sender,
            Message::StartViewChange(StartViewChange { view: View(9) }),
            &Key::UNKEYED,
        );
        forger.send_to(&bytes, group.addresses[0]).unwrap();
    }
    wait_until("counted", || group.refused(0, "wrong_source") == 5);
    assert!(group.expect_status(0).view < 7);
}

#[test]
fn without_the_key_nobody_is_a_peer() {
    if ran_in_own_process() {
        return;
    }
    let mut group = Group::idle(3, false);
    group.key = Key([3; 16]);
    group.start_all();
    let number = group_number(&group);
    group.kill(2);
    let forger = socket_at(group.addresses[2]);
    forger
        .send_to(
            &message(number, 2, commit(7), &Key::UNKEYED),
            group.addresses[0],
        )
        .unwrap();
    wait_until("counted", || group.refused(0, "bad_check") == 1);
    assert!(group.expect_status(0).view < 7);
}

/// A recorded heartbeat of a dead primary is sent again and again from the primary's address. The
/// others don't take the primary for alive.
#[test]
fn a_recorded_heartbeat_of_a_dead_primary_delays_no_fail_over() {
    if ran_in_own_process() {
        return;
    }
    let mut group = Group::idle(3, false);
    group.key = Key([3; 16]);
    group.start_all();
    group.wait_normal();
    let mut client = Client::new(&group, 1);
    client.call(b"before");
    // The backups learn of the commit by a heartbeat, which is later than the recorded one.
    group.wait_equal(1);
    let view = group.expect_status(0).view;
    let number = group_number(&group);
    let primary = usize::try_from(view % 3).unwrap();
    let recorded = Message::Commit(Commit {
        sign: LifeSign(100_000_000),
        view: View(view),
        commit: OpNumber(1),
    });
    let recorded = message(number, u8::try_from(primary).unwrap(), recorded, &group.key);
    group.kill(primary);
    let sender = socket_at(group.addresses[primary]);
    let backups: Vec<usize> = (0..3).filter(|index| *index != primary).collect();
    wait_until("another leads", || {
        for backup in &backups {
            sender.send_to(&recorded, group.addresses[*backup]).unwrap();
        }
        backups.iter().any(|index| {
            let report = group.status(*index);
            report.is_some_and(|report| report.view > view && report.status == "normal")
        })
    });
    drop(sender);
    assert_eq!(client.call(b"after"), b"after");
}

#[test]
fn status_is_not_answered_without_limit() {
    let group = Group::start();
    let mut flooder = electrode_client::datagrams::Datagrams::towards(group.addresses[0]).unwrap();
    let mut question = Vec::new();
    let packet = electrode_wire::Packet::StatusRequest {
        nonce: electrode_vr::Nonce(1),
        cookie: electrode_wire::Cookie(0),
    };
    electrode_wire::encode(
        &super::harness::client_envelope(),
        &Key::UNKEYED,
        &packet,
        &mut question,
    );
    // The first answer is a Challenge. From then on the address has shown that it receives.
    let until = std::time::Instant::now() + electrode_lab::patience();
    flooder.send_to(&question, group.addresses[0]).unwrap();
    assert!(flooder.receive(until).unwrap().is_some());
    wait_until("counted, and answered again later", || {
        for _ in 0..400 {
            flooder.send_to(&question, group.addresses[0]).unwrap();
        }
        group.refused(0, "status_too_often") > 0
    });
    assert_eq!(Client::new(&group, 1).call(b"x"), b"x");
}

/// Trust C3: 89 bytes with a forged source were answered by 30 kB.
#[test]
fn an_address_that_has_not_shown_that_it_receives_gets_no_more_than_it_sent() {
    let group = Group::start();
    let mut client = Client::new(&group, 1);
    client.call(&[b'x'; 1000]);
    let victim = UdpSocket::bind("127.0.0.1:0").unwrap();
    let cookies = [0, 1, u64::MAX].map(electrode_wire::Cookie);
    let mut buffer = [0; 65536];
    for cookie in cookies {
        let status = electrode_wire::Packet::StatusRequest {
            nonce: electrode_vr::Nonce(1),
            cookie,
        };
        let registration = electrode_wire::Packet::Request {
            question: electrode_wire::Question::registration(electrode_vr::Token(5)),
            cookie,
            op: b"".as_slice().into(),
        };
        let read = electrode_wire::Packet::Request {
            question: electrode_wire::Question {
                client: electrode_vr::ClientId(u64::MAX),
                request: electrode_vr::RequestNumber(u64::MAX),
                ..electrode_wire::Question::default()
            },
            cookie,
            op: b"a read".as_slice().into(),
        };
        for packet in [status, registration, read] {
            let mut question = Vec::new();
            let envelope = super::harness::client_envelope();
            electrode_wire::encode(&envelope, &Key::UNKEYED, &packet, &mut question);
            victim.send_to(&question, group.addresses[0]).unwrap();
            victim
                .set_read_timeout(Some(electrode_lab::patience()))
                .unwrap();
            let (length, _) = victim.recv_from(&mut buffer).unwrap();
            assert!(length <= question.len(), "{length} for {}", question.len());
            assert!(electrode_wire::decode_challenge(&buffer[..length]).is_ok());
            let moment = std::time::Duration::from_millis(100);
            victim.set_read_timeout(Some(moment)).unwrap();
            assert!(victim.recv_from(&mut buffer).is_err(), "and nothing else");
        }
    }
    // None of these questions reached the core.
    assert_eq!(group.expect_status(0).sessions, 1);
    assert_eq!(client.call(b"y"), b"y");
}

mod exclusive {
    use super::*;

    /// Trust C1 and C5: 4,300 sessions from one socket pushed out all other clients' sessions, and a
    /// retry was executed twice.
    #[test]
    fn sessions_without_end_from_one_socket_push_nobody_out() {
        let group = Group::start();
        let mut client = Client::new(&group, 1).patient();
        client.call(b"once");
        let before = group.expect_status(0).op;
        let mut stranger = Client::new(&group, 2).patient();
        let mut taken = 0;
        for token in 0..4300 {
            match stranger.register_as(electrode_vr::Token(1 << 40 | token)) {
                Ok(electrode_vr::Reply::Registered(_)) => taken += 1,
                Ok(electrode_vr::Reply::Busy { .. }) => {}
                other => panic!("{other:?}"),
            }
        }
        assert!((1000..4096).contains(&taken), "{taken}");
        assert!(group.refused(0, "sessions_too_often") > 0);
        // The same request once more: the same reply, and nothing in the log.
        let ops = group.expect_status(0).op;
        assert_eq!(ops, before + taken);
        assert!(
            matches!(client.attempt(b"once"), Ok(electrode_vr::Reply::Done(bytes)) if *bytes == *b"once")
        );
        assert_eq!(group.expect_status(0).op, ops);
        assert_eq!(client.call(b"next"), b"next");
    }
}

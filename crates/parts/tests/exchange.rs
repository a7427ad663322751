//! Two processes, and a network between them that loses, duplicates, delays and forges datagrams.

#[path = "../fuzz/body.rs"]
mod body;

use std::net::SocketAddr;

use electrode_parts::{FULL_IPV4, Parts, SMALL};
use electrode_vr::{
    ClientId, Entry, GroupId, LifeSign, Message, OpNumber, Prepare, RequestNumber, Time, UnixTime,
    View,
};
use electrode_wire::part::{Missing, PartPacket, decode_part, encode_missing};
use electrode_wire::{
    CLIENT, ClientKey, Cookie, Envelope, FLAG_CLIENT, Key, Question, decode, encode_message,
};
use proptest::prelude::*;

const KEY: Key = Key([3; 16]);
const MS: u64 = 1_000_000;
const START: Time = Time(1 << 41);

fn address(replica: u8) -> SocketAddr {
    ([10, 0, 0, replica], 7000).into()
}

fn prepare(length: usize, commit: u64) -> Vec<u8> {
    signed(&KEY, length, commit)
}

fn signed(key: &Key, length: usize, commit: u64) -> Vec<u8> {
    let entry = Entry {
        client: ClientId(1),
        request: RequestNumber(2),
        time: UnixTime::default(),
        op: vec![7; length].into(),
    };
    let message = Message::Prepare(Prepare {
        view: View(3),
        first: OpNumber(9),
        commit: OpNumber(commit),
        sign: LifeSign(commit),
        entries: vec![entry],
    });
    let envelope = Envelope {
        group: GroupId(5),
        epoch: 0,
        sender: 0,
        flags: 0,
    };
    let mut out = Vec::new();
    encode_message(&envelope, key, &message, &mut out);
    out
}

/// Replica 0 sends to replica 1. `loses(number of the datagram, its length)` decides which
/// datagrams are lost.
struct Pair {
    sender: Parts,
    receiver: Parts,
    now: Time,
    datagrams: usize,
    sent_bytes: usize,
    whole: Vec<Vec<u8>>,
}

impl Pair {
    fn new() -> Pair {
        Pair {
            sender: Parts::new(0, KEY, [1, 2]),
            receiver: Parts::new(1, KEY, [3, 4]),
            now: START,
            datagrams: 0,
            sent_bytes: 0,
            whole: Vec::new(),
        }
    }

    fn say(&mut self, message: &[u8]) {
        assert!(!self.sender.fits(self.now, address(1), message));
        self.sender.send(self.now, address(1), message);
    }

    /// Lets both replicas run for so many milliseconds.
    fn run(&mut self, ms: u64, mut loses: impl FnMut(usize, usize) -> bool) {
        for _ in 0..ms * 4 {
            let (mut there, mut back) = (Vec::new(), Vec::new());
            self.sender
                .poll(self.now, |to, part| there.push((to, part.to_vec())));
            self.receiver
                .poll(self.now, |to, question| back.push((to, question.to_vec())));
            for (to, datagram) in there.into_iter().chain(back) {
                self.datagrams += 1;
                self.sent_bytes += datagram.len();
                assert!(datagram.len() <= FULL_IPV4);
                if loses(self.datagrams, datagram.len()) {
                    continue;
                }
                match decode_part(&datagram, &KEY).unwrap() {
                    PartPacket::Part(part) if to == address(1) => {
                        let took = self.receiver.take(self.now, address(0), &part).unwrap();
                        let bytes = took.map(|whole| self.receiver.bytes(whole).to_vec());
                        self.whole.extend(bytes);
                    }
                    PartPacket::Missing(missing) if to == address(0) => {
                        self.sender.repair(self.now, address(1), &missing);
                    }
                    other => panic!("{other:?} to {to}"),
                }
            }
            self.now = self.now.plus(MS / 4);
        }
    }
}

#[test]
fn a_long_message_arrives_once_and_only_what_was_lost_is_sent_again() {
    let mut pair = Pair::new();
    let message = prepare(20_000, 8);
    pair.say(&message);
    // Loses the fourth part, and the first answer to the question for it.
    pair.run(30, |number, _| number == 4 || number == 17);
    assert_eq!(pair.whole.as_slice(), std::slice::from_ref(&message));
    assert!(decode(&pair.whole[0], &KEY).is_ok());
    assert!(
        pair.sent_bytes < message.len() + 16 * 80 + 2 * FULL_IPV4 + 400,
        "{}",
        pair.sent_bytes
    );
    assert_eq!(pair.receiver.deadline(), None);
}

/// R6: slices come back when the path does, and a client's narrow path never stops them.
#[test]
fn only_a_narrow_path_to_a_replica_stops_slices_and_only_while_it_is_narrow() {
    let mut pair = Pair::new();
    let replicas = [address(0), address(1), address(2)];
    let (message, mut op) = (prepare(1300, 8), 0);
    let mut sliced = |pair: &mut Pair, ms: u64| {
        op += 1;
        let now = pair.now.plus(ms * MS);
        pair.sender.in_slices(now, &replicas, 0, (3, op, op))
    };
    assert!(sliced(&mut pair, 0));
    assert!(pair.sender.too_long(pair.now, address(9), &message));
    assert!(sliced(&mut pair, 0), "a client's path");
    assert!(pair.sender.too_long(pair.now, address(2), &message));
    assert!(!sliced(&mut pair, 0));
    assert!(sliced(&mut pair, 60_001), "a minute later");
    assert!(
        !pair
            .sender
            .in_slices(pair.now.plus(60_001 * MS), &replicas, 0, (3, 1, 1))
    );
}

/// A sender that is seldom woken still has much of the message when the receiver asks for the rest.
#[test]
fn parts_that_have_not_left_yet_are_neither_lost_nor_sent_twice() {
    let mut pair = Pair::new();
    let message = prepare(300_000, 8);
    pair.say(&message);
    for _ in 0..20 {
        // Only the receiver runs, and asks.
        pair.sender.poll(pair.now, |_, part| {
            let PartPacket::Part(part) = decode_part(part, &KEY).unwrap() else {
                panic!("the sender asks nothing");
            };
            pair.sent_bytes += part.bytes.len();
            let took = pair.receiver.take(pair.now, address(0), &part).unwrap();
            let bytes = took.map(|whole| pair.receiver.bytes(whole).to_vec());
            pair.whole.extend(bytes);
        });
        for _ in 0..8 {
            pair.now = pair.now.plus(MS);
            let mut questions = Vec::new();
            pair.receiver
                .poll(pair.now, |_, question| questions.push(question.to_vec()));
            for question in questions {
                let Ok(PartPacket::Missing(missing)) = decode_part(&question, &KEY) else {
                    panic!("the receiver asks");
                };
                pair.sender.repair(pair.now, address(1), &missing);
            }
        }
    }
    assert_eq!(pair.whole.as_slice(), std::slice::from_ref(&message));
    assert_eq!(pair.sent_bytes, message.len());
    assert!(pair.sender.counts().early > 0);
}

#[test]
fn what_is_said_again_costs_one_part_and_is_taken_once_more() {
    let mut pair = Pair::new();
    pair.say(&prepare(20_000, 8));
    pair.run(10, |_, _| false);
    let before = pair.datagrams;
    // Only the commit number differs.
    pair.say(&prepare(20_000, 9));
    pair.run(10, |_, _| false);
    assert_eq!((pair.datagrams - before, pair.whole.len()), (1, 2));
    // Another op of the same length is another message.
    let mut other = prepare(20_000, 9);
    *other.last_mut().unwrap() ^= 1;
    pair.say(&other);
    pair.run(10, |_, _| false);
    assert!(pair.datagrams - before > 10);
}

/// Otherwise a Prepare that isn't decided would never arrive again.
#[test]
fn what_is_said_again_with_another_key_is_sent_anew() {
    let mut pair = Pair::new();
    pair.say(&prepare(20_000, 8));
    pair.run(1, |_, _| true);
    let key = Key([4; 16]);
    pair.sender.set_key(key);
    let message = signed(&key, 20_000, 8);
    pair.say(&message);
    let mut sent = vec![0; message.len()];
    for _ in 0..20 {
        pair.now = pair.now.plus(MS);
        pair.sender.poll(pair.now, |_, datagram| {
            if let Ok(PartPacket::Part(part)) = decode_part(datagram, &key) {
                sent[part.offset..][..part.bytes.len()].copy_from_slice(part.bytes);
            }
        });
    }
    assert_eq!(sent, message);
    assert!(decode(&sent, &key).is_ok());
}

#[test]
fn a_request_that_is_repeated_with_another_client_key_has_the_new_signature() {
    let (mut sender, mut now) = (Parts::new(CLIENT, Key::UNKEYED, [1, 2]), Time(0));
    for secret in [1, 2] {
        let key = ClientKey::of_group(Key([secret; 16])).unwrap();
        let envelope = Envelope {
            group: GroupId(1),
            epoch: 0,
            sender: CLIENT,
            flags: 0,
        };
        let (mut request, question) = (
            Vec::new(),
            Question {
                client: ClientId(1),
                ..Question::default()
            },
        );
        key.encode_request(&envelope, question, Cookie(0), &[7; 5000], &mut request);
        sender.set_client_key(Some(&key));
        sender.send(now, address(1), &request);
        let mut sent = vec![0; request.len()];
        now = now.plus(MS);
        sender.poll(now, |_, datagram| {
            if let Ok(PartPacket::Part(part)) = decode_part(datagram, &Key::UNKEYED) {
                sent[part.offset..][..part.bytes.len()].copy_from_slice(part.bytes);
            }
        });
        assert!(sent == request, "key {secret}");
    }
}

#[test]
fn a_receiver_that_has_nothing_asks_for_all_of_what_is_said_again() {
    let mut pair = Pair::new();
    let message = prepare(20_000, 8);
    pair.say(&message);
    pair.run(10, |_, _| true);
    pair.say(&message);
    pair.run(10, |_, _| false);
    assert_eq!(pair.whole, [message]);
}

#[test]
fn a_path_that_swallows_full_packets_carries_the_message_in_short_ones() {
    let mut pair = Pair::new();
    let message = prepare(20_000, 8);
    pair.say(&message);
    pair.run(30, |_, length| length > SMALL);
    assert_eq!(pair.whole, [message]);
    assert_eq!(pair.sender.counts().narrow, 1);
    // A message that fits only a full packet isn't sent as one for now.
    assert!(!pair.sender.fits(pair.now, address(1), &prepare(1280, 9)));
    assert!(pair.sender.fits(pair.now, address(2), &prepare(1280, 9)));
}

#[test]
fn an_admin_message_never_relies_on_a_full_packet() {
    let mut pair = Pair::new();
    for (client, fits) in [(ClientId(1), true), (ClientId::GROUP, false)] {
        let (token, request) = (electrode_vr::Token(1), RequestNumber(1));
        let envelope = Envelope {
            group: GroupId(5),
            epoch: 0,
            sender: CLIENT,
            flags: FLAG_CLIENT,
        };
        let (question, mut message) = (
            Question {
                client,
                token,
                request,
            },
            Vec::new(),
        );
        electrode_wire::encode_request(&envelope, question, Cookie(0), &[7; 1280], &mut message);
        assert_eq!(pair.sender.fits(pair.now, address(1), &message), fits);
    }
}

#[test]
fn only_who_was_sent_a_message_is_told_what_is_missing_each_time_once_and_not_without_end() {
    let mut parts = Parts::new(0, KEY, [1, 2]);
    let message = prepare(20_000, 8);
    parts.send(START, address(1), &message);
    let mut id = 0;
    parts.poll(START, |_, part| {
        if let Ok(PartPacket::Part(part)) = decode_part(part, &KEY) {
            id = part.id;
        }
    });
    let mut now = START;
    let mut sent = |parts: &mut Parts, from, id, number| {
        let envelope = Envelope {
            group: GroupId(5),
            epoch: 0,
            sender: 1,
            flags: 0,
        };
        let all = 0..u32::try_from(message.len()).unwrap();
        let ranges = std::iter::once(all).collect();
        let missing = Missing {
            envelope,
            id,
            number,
            ranges,
        };
        parts.repair(now, from, &missing);
        now = now.plus(MS);
        let mut bytes = 0;
        parts.poll(now, |_, part| bytes += part.len());
        bytes
    };
    assert_eq!(sent(&mut parts, address(2), id, 1), 0, "not its message");
    assert_eq!(
        sent(&mut parts, address(1), id ^ 1, 1),
        0,
        "no such message"
    );
    assert!(sent(&mut parts, address(1), id, 1) > message.len());
    assert_eq!(sent(&mut parts, address(1), id, 1), 0, "the same question");
    let more: usize = (2..50)
        .map(|number| sent(&mut parts, address(1), id, number))
        .sum();
    assert!(more <= 4 * message.len(), "{more}");
    let counts = parts.counts();
    assert!(counts.refused + counts.unknown >= 40, "{counts:?}");
}

#[test]
fn a_flood_of_first_parts_from_forged_addresses_costs_bounded_memory_and_is_answered_with_less_than_came()
 {
    let mut parts = Parts::new(0, KEY, [1, 2]);
    let envelope = Envelope {
        group: GroupId(0),
        epoch: 0,
        sender: CLIENT,
        flags: 0,
    };
    // The content doesn't matter, since the request is never complete.
    let request = vec![1; 30_000];
    let (mut came, mut asked, mut now) = (0, 0, START);
    for number in 0..80_000_u32 {
        let part = electrode_wire::part::Part {
            envelope: Envelope {
                flags: FLAG_CLIENT,
                ..envelope
            },
            id: u64::from(number),
            total: request.len(),
            offset: 0,
            bytes: &request[..if number % 2 == 0 { 1152 } else { 8 }],
        };
        came += 80 + part.bytes.len();
        let source = SocketAddr::from((number.to_be_bytes(), 9));
        assert_eq!(parts.take(now, source, &part), Ok(None));
        now = now.plus(MS / 100);
        parts.poll(now, |_, question| asked += question.len());
    }
    assert!(asked < came, "{asked} of {came}");
    assert!(parts.counts().evicted > 10_000);
    for (name, here, most) in parts.bounds() {
        assert!(here <= most, "{name}: {here} of {most}");
    }
}

#[test]
fn a_clients_flood_pushes_no_message_of_a_replica_out() {
    let mut pair = Pair::new();
    let message = prepare(20_000, 8);
    pair.say(&message);
    // Loses the fifth part and the first question.
    pair.run(1, |number, _| number == 5 || number > 15);
    for id in 0..30_000 {
        let part = electrode_wire::part::Part {
            envelope: Envelope {
                group: GroupId(5),
                epoch: 0,
                sender: CLIENT,
                flags: FLAG_CLIENT,
            },
            id,
            total: 30_000,
            offset: 0,
            bytes: &[1; 1152],
        };
        pair.receiver.take(pair.now, address(9), &part).unwrap();
    }
    pair.receiver.poll(pair.now, |_, _| {});
    let mut question = Vec::new();
    pair.now = pair.now.plus(5 * MS);
    pair.receiver.poll(pair.now, |to, bytes| {
        if to == address(0) {
            question = bytes.to_vec();
        }
    });
    let Ok(PartPacket::Missing(missing)) = decode_part(&question, &KEY) else {
        panic!("what is missing is asked for");
    };
    assert_eq!(missing.ranges.len(), 1, "the rest is still here");
    let mut again = Vec::new();
    encode_missing(&missing, &KEY, &mut again);
    assert_eq!(again, question);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Up to a third of all datagrams is lost: every message still arrives complete, as it was
    /// sent.
    #[test]
    fn messages_arrive_whatever_is_lost(
        lengths in proptest::collection::vec(1400_usize..32_000, 1..4),
        seed in 1_u64..u64::MAX,
    ) {
        let mut pair = Pair::new();
        let mut random = seed;
        let messages: Vec<Vec<u8>> = lengths.iter().map(|length| prepare(*length, 8)).collect();
        for message in &messages {
            pair.say(message);
        }
        // A message whose questions have had no answer eight times gets one more with each
        // retransmission. Three datagrams in a row have to arrive then.
        for _ in 0..200 {
            if messages.iter().all(|message| pair.whole.contains(message)) {
                break;
            }
            pair.run(20, |_, _| {
                random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                (random >> 33).is_multiple_of(3)
            });
            for message in &messages {
                if !pair.whole.contains(message) {
                    pair.say(message);
                }
            }
        }
        for message in &messages {
            prop_assert!(pair.whole.contains(message));
        }
        prop_assert!(pair.whole.iter().all(|whole| messages.contains(whole)));
    }

    #[test]
    fn whatever_comes_is_bounded(data in proptest::collection::vec(any::<u8>(), 0..4000)) {
        body::join(&data);
    }
}

#[test]
fn a_message_is_kept_while_it_is_repeated_and_forgotten_afterwards() {
    let (mut pair, message) = (Pair::new(), prepare(20_000, 8));
    let kept = |pair: &Pair| {
        [&pair.sender, &pair.receiver].map(|it| it.bounds().iter().map(|it| it.1).sum::<usize>())
    };
    for _ in 0..4 {
        pair.say(&message);
        pair.run(9000, |_, _| false);
        assert!(kept(&pair).iter().all(|bytes| *bytes >= message.len()));
    }
    assert!(pair.sent_bytes < 2 * message.len());
    pair.run(12_000, |_, _| false);
    assert_eq!(kept(&pair), [0, 0]);
    pair.say(&message);
    pair.run(30, |_, _| false);
    assert_eq!(pair.whole, vec![message; 5]);
}

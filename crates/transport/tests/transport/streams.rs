//! Two replicas' streams on a network in memory.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::sync::Arc;

use electrode_transport::{BACKLOG_BYTES, Cargo, Frame, PENDING, Route, Sockets, Streams};
use electrode_vr::message::{CheckpointChunk, LogEnd, NewState};
use electrode_vr::{
    ClientId, Digest, Entry, GroupId, LifeSign, Message, Nonce, OpNumber, Prepare, RequestNumber,
    SplitMix64, Time, UnixTime, View,
};
use electrode_wire::{Envelope, Key, encode_message, peek};

use crate::net::{MEMBERS, MS, Wires, address};

const PACKET: usize = 1472;
const LONG: usize = 12_000;

struct Pair {
    wires: Wires,
    sender: Streams,
    receiver: Streams,
    now: Time,
    loses_claims: bool,
    flags: u8,
    /// What was given to the stream and hasn't arrived, and the ops that have.
    pushed: VecDeque<Frame>,
    arrived: Vec<u64>,
}

fn prepare(op: u64, bytes: usize) -> Message {
    let entry = Entry {
        client: ClientId(1),
        request: RequestNumber(op),
        time: UnixTime(1),
        op: vec![op as u8; bytes].into(),
    };
    Message::Prepare(Prepare {
        view: View(0),
        sign: LifeSign(0),
        first: OpNumber(op),
        commit: OpNumber(0),
        entries: vec![entry],
    })
}

impl Pair {
    fn new() -> Pair {
        Pair {
            wires: Wires::default(),
            sender: Streams::new(Key([1; 16])),
            receiver: Streams::new(Key([2; 16])),
            now: Time(1 << 40),
            loses_claims: false,
            flags: 0,
            pushed: VecDeque::new(),
            arrived: Vec::new(),
        }
    }

    fn open() -> Pair {
        let mut pair = Pair::new();
        assert_eq!(pair.send(1, LONG), Route::Datagrams);
        pair.run(5, usize::MAX);
        assert_eq!(pair.sender.state(MEMBERS[1]), Some(Ok(())));
        pair
    }

    fn send(&mut self, op: u64, bytes: usize) -> Route {
        self.send_message(&prepare(op, bytes))
    }

    fn send_message(&mut self, message: &Message) -> Route {
        let cargo = Cargo::of(message, PACKET).unwrap();
        let route = self.sender.route(self.now, MEMBERS[1], cargo);
        if route == Route::Stream {
            let envelope = Envelope {
                group: GroupId(1),
                epoch: 0,
                sender: 0,
                flags: self.flags,
            };
            let mut frame = Vec::new();
            encode_message(&envelope, &Key::UNKEYED, message, &mut frame);
            let frame = Arc::new(frame);
            self.pushed.push_back(Arc::clone(&frame));
            self.sender.push(self.now, MEMBERS[1], cargo, frame);
        }
        self.sender.flush(self.now, &mut self.wires);
        route
    }

    /// Lets so many milliseconds pass. In each, so many bytes reach each end.
    fn run(&mut self, ms: u64, bytes: usize) {
        for _ in 0..ms {
            self.now = self.now.plus(MS);
            self.wires.carry(bytes);
            let (events, mut claims) = ([0, 1].map(|host| self.wires.events(host)), Vec::new());
            let mut wires = self.wires.clone();
            self.sender
                .poll(self.now, (&events[0], &MEMBERS), &mut wires, |_, it| {
                    claims.push(it)
                });
            let count = self.receiver.poll(
                self.now,
                (&events[1], &MEMBERS),
                &mut wires,
                |_, _| panic!(),
            );
            for index in 0..count {
                let (bytes, source) = self.receiver.message(index);
                // Messages may be lost with their stream, but none is changed, repeated or overtaken.
                let place = self
                    .pushed
                    .iter()
                    .position(|frame| **frame == bytes)
                    .unwrap();
                self.pushed.drain(..=place);
                assert_eq!(source, MEMBERS[0]);
                self.arrived.push(peek(bytes).unwrap().op.get());
            }
            for challenge in claims.into_iter().filter(|_| !self.loses_claims) {
                self.receiver.on_claim(MEMBERS[0], challenge, &mut wires);
            }
            let deadlines = [self.sender.deadline(), self.receiver.deadline()];
            assert!(
                deadlines
                    .iter()
                    .flatten()
                    .all(|at| *at > self.now || *at == Time(0))
            );
        }
    }
}

#[test]
fn short_prepares_follow_a_long_one_only_until_it_has_arrived() {
    let mut pair = Pair::open();
    let routes = [(2, 10), (3, LONG), (4, 10)].map(|(op, bytes)| pair.send(op, bytes));
    assert_eq!(routes, [Route::Datagrams, Route::Stream, Route::Stream]);
    pair.run(3, usize::MAX);
    assert_eq!(
        (pair.send(5, 10), &pair.arrived[..]),
        (Route::Datagrams, &[3, 4][..])
    );
    assert_eq!(
        (pair.sender.deadline(), pair.receiver.deadline()),
        (None, None)
    );
}

#[test]
fn a_retransmission_is_left_out_on_its_way_bypasses_a_stall_and_is_sent_after_its_arrival() {
    let mut pair = Pair::open();
    assert_eq!(pair.send(2, LONG), Route::Stream);
    pair.run(100, 10);
    assert_eq!(pair.send(2, LONG), Route::Skip);
    pair.run(100, 0);
    let routes = [(2, LONG), (3, LONG), (4, 10)].map(|(op, bytes)| pair.send(op, bytes));
    assert_eq!(routes, [Route::Datagrams, Route::Stream, Route::Datagrams]);
    assert_eq!(
        [(); 2].map(|()| pair.send(5, 10 * LONG)),
        [Route::Stream, Route::Skip]
    );
    pair.run(5, usize::MAX);
    assert_eq!(
        (pair.send(2, LONG), &pair.arrived[..]),
        (Route::Stream, &[2, 3, 5][..])
    );
}

/// A long chunk of the log, with this op alone.
fn chunk(op: u64) -> Message {
    chunk_of(op, LONG)
}

fn chunk_of(op: u64, bytes: usize) -> Message {
    let Message::Prepare(Prepare {
        view,
        entries,
        commit,
        ..
    }) = prepare(op, bytes)
    else {
        unreachable!();
    };
    let [after, log] = [op - 1, op].map(|op| LogEnd {
        op: OpNumber(op),
        digest: Digest(op),
    });
    Message::NewState(NewState {
        view,
        nonce: Nonce(1),
        after,
        entries,
        log,
        commit,
    })
}

#[test]
fn a_chunk_of_the_log_is_not_repeated_on_its_way() {
    let mut pair = Pair::open();
    for _ in 0..2 {
        assert_eq!(
            [3, 3, 1].map(|op| pair.send_message(&chunk(op))),
            [Route::Stream, Route::Skip, Route::Skip]
        );
        pair.run(2, usize::MAX);
    }
}

#[test]
fn a_checkpoint_arrives_one_chunk_at_a_time() {
    let mut pair = Pair::open();
    let bytes = electrode_vr::Limits::default().chunk_bytes;
    for number in 0..10 {
        let chunk = CheckpointChunk {
            view: View(0),
            nonce: Nonce(1),
            op: OpNumber(1),
            log_digest: Digest(0),
            digest: Digest(0),
            total: 1 << 30,
            offset: number * bytes as u64,
            bytes: vec![0; bytes],
        };
        assert_eq!(
            pair.send_message(&Message::CheckpointChunk(chunk)),
            Route::Stream
        );
    }
    for _ in 0..100 {
        let before = pair.arrived.len();
        pair.run(1, usize::MAX);
        assert!(pair.arrived.len() <= before + 1);
    }
    assert_eq!(pair.arrived.len(), 10);
}

#[test]
fn an_op_whose_prepare_is_on_its_way_is_not_sent_as_state_too() {
    let (mut pair, state) = (Pair::open(), chunk_of(2, 100_000));
    pair.send(2, 100_000);
    pair.run(200, 0);
    assert_eq!(pair.send_message(&state), Route::Skip);
    pair.run(3, usize::MAX);
    assert_eq!(pair.send_message(&state), Route::Stream);
}

#[test]
fn later_chunks_and_short_prepares_follow_a_chunk() {
    let mut pair = Pair::open();
    assert_eq!(
        [1, 2, 2, 3].map(|op| pair.send_message(&chunk(op))),
        [Route::Stream, Route::Stream, Route::Skip, Route::Stream]
    );
    assert_eq!(pair.send(4, 10), Route::Stream);
    pair.run(1, 200);
    let arriving = [(); 2].map(|()| pair.receiver.take_arriving());
    assert_eq!(
        arriving,
        [Some((MEMBERS[0], electrode_vr::Arriving::State)), None]
    );
    pair.run(3, usize::MAX);
    assert_eq!(pair.send(5, 10), Route::Datagrams);
}

#[test]
fn a_stream_on_which_nothing_arrives_comes_back_by_itself_with_shorter_segments() {
    let mut pair = Pair::open();
    for (op, segment) in [(2, 1200), (3, 536)] {
        assert_eq!(pair.send(op, LONG), Route::Stream);
        pair.run(800, 0);
        pair.run(300, usize::MAX);
        assert_eq!(pair.sender.state(MEMBERS[1]), Some(Ok(())));
        assert_eq!(pair.wires.0.borrow().segment, Some(segment));
    }
}

#[test]
fn a_receiver_that_never_reads_costs_bounded_time_and_memory() {
    let mut pair = Pair::open();
    pair.send(2, LONG);
    pair.run(800, 0);
    assert_eq!(
        pair.sender.state(MEMBERS[1]),
        Some(Err("nothing arrives any more"))
    );

    let mut pair = Pair::open();
    let taken = (2..100)
        .take_while(|op| pair.send(*op, 1 << 20) == Route::Stream)
        .count();
    assert_eq!(taken as u64, BACKLOG_BYTES >> 20);
    assert!(
        pair.pushed
            .iter()
            .all(|frame| Arc::strong_count(frame) == 1)
    );
}

#[test]
fn a_blocked_port_is_tried_ever_more_rarely_until_it_opens() {
    let mut pair = Pair::new();
    pair.wires.0.borrow_mut().is_blocked = true;
    for op in 1..300 {
        assert_eq!(pair.send(op, LONG), Route::Datagrams);
        pair.run(100, usize::MAX);
    }
    assert!((5..12).contains(&pair.sender.counts().failed));
    pair.wires.0.borrow_mut().is_blocked = false;
    pair.run(10_000, usize::MAX);
    pair.send(300, LONG);
    pair.run(5, usize::MAX);
    assert_eq!(pair.send(301, LONG), Route::Stream);
}

#[test]
fn only_a_claim_with_the_challenge_and_from_the_connections_host_makes_a_stream() {
    let mut pair = Pair::new();
    pair.loses_claims = true;
    pair.send(1, LONG);
    pair.run(1, 0);
    let greeting: Vec<u8> = pair.wires.0.borrow().ends[&2]
        .bytes
        .iter()
        .copied()
        .collect();
    let challenge = u64::from_le_bytes(greeting[8..].try_into().unwrap());
    pair.receiver
        .on_claim(MEMBERS[0], challenge + 1, &mut pair.wires);
    pair.receiver
        .on_claim(MEMBERS[1], challenge, &mut pair.wires);
    pair.run(200, usize::MAX);
    assert_eq!(pair.send(2, LONG), Route::Datagrams);
    pair.loses_claims = false;
    pair.run(60, usize::MAX);
    assert_eq!(pair.send(3, LONG), Route::Stream);
}

#[test]
fn a_flood_of_connections_is_bounded_and_spares_the_stream() {
    let mut pair = Pair::open();
    for number in 0..1000 {
        let id = pair.wires.call(address(number as u8 % 3).ip(), 2);
        if number % 2 == 0 {
            pair.wires.write(id, &[IoSlice::new(b"garbage")]).unwrap();
        }
        pair.run(1, usize::MAX);
        assert!(pair.wires.ends_at(1) <= 1 + 2 * PENDING);
    }
    pair.send(2, LONG);
    pair.run(2000, usize::MAX);
    assert_eq!((pair.wires.ends_at(1), &pair.arrived[..]), (1, &[2][..]));
    assert_eq!(pair.receiver.counts().refused, 1000);
}

#[test]
fn a_wrong_header_or_acknowledgement_closes_the_stream() {
    // The magic, the kind, and the length.
    for at in [0, 5, 75] {
        let mut pair = Pair::open();
        pair.send(2, LONG);
        pair.wires.0.borrow_mut().ends.get_mut(&3).unwrap().bytes[at] ^= 0x40;
        pair.run(3, usize::MAX);
        assert_eq!(
            (
                pair.receiver.counts().refused,
                pair.sender.counts().failed,
                pair.arrived.len()
            ),
            (1, 1, 0)
        );
    }
    let mut pair = Pair::open();
    pair.wires.write(3, &[IoSlice::new(&[7; 8])]).unwrap();
    pair.run(1, usize::MAX);
    assert_eq!(pair.sender.counts().failed, 1);
}

#[test]
fn messages_of_all_lengths_arrive_whole_and_in_order_through_stalls_and_resets() {
    for seed in 0..30 {
        let (mut pair, mut random) = (Pair::new(), SplitMix64(seed));
        let mut pick = |choices: &[usize]| choices[random.next() as usize % choices.len()];
        for op in 1..100 {
            pair.send(
                op,
                pick(&[0, 1360, 1369, 5000, LONG, LONG, 524_000, 1 << 20]),
            );
            pair.run(
                pick(&[0, 1, 1, 3, 70]) as u64,
                pick(&[0, 1, 79, 81, 30_000, usize::MAX]),
            );
            pair.loses_claims = pick(&[0, 0, 1]) == 1;
            if pick(&Vec::from_iter(0..40)) == 0 {
                pair.wires.0.borrow_mut().ends.pop_last();
            }
        }
        pair.loses_claims = false;
        pair.run(10_000, usize::MAX);
        pair.send(100, LONG);
        pair.run(5, usize::MAX);
        pair.send(101, LONG);
        pair.run(5, usize::MAX);
        assert_eq!(pair.arrived.last(), Some(&101), "seed {seed}");
    }
}

#[test]
fn a_receiver_takes_gmac_only_from_a_sender_that_offers_it() {
    use electrode_wire::header::{FLAG_BULK, FLAG_OFFERS_GMAC};
    let mut pair = Pair::open();
    for (op, flags) in [
        (2, FLAG_BULK),
        (3, FLAG_BULK | FLAG_OFFERS_GMAC),
        (4, FLAG_BULK),
    ] {
        pair.flags = flags;
        assert_eq!(pair.send(op, LONG), Route::Stream);
        pair.run(5, usize::MAX);
        assert_eq!(
            pair.sender.takes_gmac(MEMBERS[1]),
            op > 2 && electrode_wire::cipher::IS_BUILT
        );
    }
    assert_eq!(pair.arrived, [2, 3, 4]);
}

#[test]
fn after_a_loss_on_a_quick_link_medium_messages_take_datagrams_for_a_while() {
    const MEDIUM: usize = 40_000;
    for (bytes_per_ms, is_quick) in [(usize::MAX, true), (2000, false)] {
        let mut pair = Pair::open();
        assert_eq!(pair.send(2, MEDIUM), Route::Stream);
        pair.run(30, bytes_per_ms);
        assert_eq!(pair.send(3, MEDIUM), Route::Stream);
        pair.run(60, 0);
        let routes =
            [Route::Skip, Route::Stream].map(|it| if is_quick { Route::Datagrams } else { it });
        assert_eq!(pair.send(3, MEDIUM), routes[0]);
        pair.run(5, usize::MAX);
        assert_eq!(pair.send(4, MEDIUM), routes[1]);
        assert_eq!(pair.send(5, 100_000), Route::Stream);
        pair.run(1010, usize::MAX);
        assert_eq!(pair.send(6, MEDIUM), Route::Stream);
    }
}

#[test]
fn a_link_that_has_become_narrow_does_not_count_as_quick_for_ever() {
    let mut pair = Pair::open();
    assert_eq!(pair.send(2, 40_000), Route::Stream);
    pair.run(30, usize::MAX);
    for op in 3..300 {
        assert_eq!(pair.send(op, 70_000), Route::Stream);
        pair.run(100, 0);
        pair.run(100, 2000);
    }
    assert_eq!(pair.send(300, 40_000), Route::Stream);
}

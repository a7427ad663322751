//! Clients' endpoints and one replica's streams.

use std::io::IoSlice;
use std::net::SocketAddr;
use std::sync::Arc;

use electrode_parts::Parts;
use electrode_transport::{
    CLIENT_BACKLOG_BYTES, CLIENT_STREAMS, Endpoint, Sockets, Streams, TooLong, Wire,
};
use electrode_vr::{ClientId, GroupId, Reply, RequestNumber, SplitMix64, Time, Token, View};
use electrode_wire::claim::ClientClaim;
use electrode_wire::{
    CLIENT, Cookie, Envelope, FLAG_PACKS, Key, Question, encode_challenge, encode_reply,
    encode_request, peek,
};

use crate::net::{MEMBERS, MS, Wires, address};

const REPLICA: SocketAddr = MEMBERS[1];
const BACKUP: SocketAddr = address(2);
const COOKIE: Cookie = Cookie(77);
const ALL: usize = usize::MAX;

#[derive(Default)]
struct Sent(TooLong);

impl Wire for Sent {
    fn put(&mut self, to: SocketAddr, datagram: &[u8]) {
        self.0.push((to, datagram.to_vec()));
    }

    fn flush(&mut self) -> TooLong {
        TooLong::new()
    }
}

fn envelope(sender: u8) -> Envelope {
    Envelope {
        group: GroupId(1),
        epoch: 0,
        sender,
        flags: 0,
    }
}

fn question(number: u64) -> Question {
    Question {
        client: ClientId(1),
        token: Token(2),
        request: RequestNumber(number),
    }
}

fn request(number: u64, bytes: usize) -> Vec<u8> {
    request_with(FLAG_PACKS, number, bytes)
}

fn retry(number: u64, bytes: usize) -> Vec<u8> {
    request_with(0, number, bytes)
}

fn request_with(flags: u8, number: u64, bytes: usize) -> Vec<u8> {
    let (op, mut out) = (vec![number as u8; bytes], Vec::new());
    encode_request(
        &Envelope {
            flags,
            ..envelope(CLIENT)
        },
        question(number),
        COOKIE,
        &op,
        &mut out,
    );
    out
}

fn reply(number: u64, bytes: usize) -> Vec<u8> {
    let (reply, mut out) = (Reply::Done(vec![number as u8; bytes].into()), Vec::new());
    encode_reply(
        &envelope(1),
        &Key::UNKEYED,
        View(0),
        question(number),
        &reply,
        &mut out,
    );
    out
}

struct Client {
    endpoint: Endpoint,
    wires: Wires,
    source: SocketAddr,
    sent: Sent,
    /// The bytes of its datagrams other than claims.
    datagram_bytes: usize,
    replies: Vec<Vec<u8>>,
    reads: bool,
}

struct World {
    wires: Wires,
    replica: Streams,
    clients: Vec<Client>,
    now: Time,
    requests: Vec<Vec<u8>>,
}

impl World {
    /// Each client has sent and received enough to want both streams.
    fn new(clients: usize, is_blocked: bool) -> World {
        let (wires, now) = (Wires::default(), Time(1 << 40));
        wires.0.borrow_mut().is_blocked = is_blocked;
        let replica = Streams::new(Key([2; 16]));
        let mut world = World {
            wires,
            replica,
            clients: Vec::new(),
            now,
            requests: Vec::new(),
        };
        for index in 0..clients {
            world.clients.push(Client {
                endpoint: Endpoint::new(Parts::new(CLIENT, Key::UNKEYED, [1, 2])),
                wires: Wires(world.wires.0.clone(), 2 + index),
                source: SocketAddr::new(MEMBERS[0].ip(), 9000 + index as u16),
                sent: Sent::default(),
                datagram_bytes: 0,
                replies: Vec::new(),
                reads: true,
            });
            world.send(index, REPLICA, &request(0, 70_000));
            let mut challenge = Vec::new();
            encode_challenge(&envelope(1), question(0), COOKIE, &mut challenge);
            world.answer(index, &challenge);
            world.answer(index, &reply(0, 70_000));
            world.run(8, ALL);
            world.clients[index].datagram_bytes = 0;
        }
        world
    }

    fn send(&mut self, client: usize, to: SocketAddr, request: &[u8]) {
        let client = &mut self.clients[client];
        client
            .endpoint
            .send(self.now, to, request, &mut client.sent);
    }

    /// As if by datagrams.
    fn answer(&mut self, client: usize, message: &[u8]) {
        (self.clients[client].endpoint).on_datagram(self.now, REPLICA, message, |_| {});
    }

    fn stream_reply(&mut self, client: usize, reply: &Arc<Vec<u8>>) -> bool {
        (self.replica).takes_reply(self.now, self.clients[client].source, reply)
    }

    /// Lets so many milliseconds pass. In each, so many bytes reach each end.
    fn run(&mut self, ms: u64, bytes: usize) {
        for _ in 0..ms {
            self.now = self.now.plus(MS);
            self.wires.carry(bytes);
            for client in self.clients.iter_mut().filter(|it| it.reads) {
                let (events, wires) = (client.wires.events(client.wires.1), &mut client.wires);
                let take = |_, reply: &[u8]| client.replies.push(reply.to_vec());
                client.endpoint.on_events(self.now, &events, wires, take);
                client.endpoint.flush_all(self.now, &mut client.sent, wires);
                for (_, datagram) in client.sent.0.drain(..) {
                    let Some(claim) = ClientClaim::decode(&datagram) else {
                        client.datagram_bytes += datagram.len();
                        continue;
                    };
                    assert_eq!(claim.cookie, COOKIE);
                    (self.replica).on_client_claim(
                        self.now,
                        (client.source, claim),
                        &mut self.wires,
                    );
                }
            }
            let events = self.wires.events(1);
            let count = (self.replica).poll(
                self.now,
                (&events, &MEMBERS),
                &mut self.wires,
                |_, _| panic!(),
            );
            let arrived = (0..count).map(|index| self.replica.message(index).0.to_vec());
            self.requests.extend(arrived);
        }
    }
}

#[test]
fn a_client_that_asks_once_opens_no_connection() {
    let mut world = World::new(1, false);
    assert_eq!(world.wires.ends_at(1), 2);
    let client = &mut world.clients[0];
    client.endpoint = Endpoint::new(Parts::new(CLIENT, Key::UNKEYED, [1, 2]));
    world.send(0, REPLICA, &request(1, 30_000));
    world.answer(0, &reply(1, 30_000));
    // Nor does it connect to an address that it has never sent to.
    (world.clients[0].endpoint).on_datagram(world.now, BACKUP, &reply(1, 200_000), |_| {});
    world.run(5, ALL);
    assert!(!world.clients[0].endpoint.is_connected());
}

#[test]
fn long_messages_stay_in_datagrams_where_tcp_is_blocked() {
    let mut world = World::new(1, true);
    world.send(0, REPLICA, &request(1, 50_000));
    world.run(5, ALL);
    assert!(world.clients[0].datagram_bytes > 50_000);
    assert!(!world.stream_reply(0, &Arc::new(reply(1, 50_000))));
}

#[test]
fn a_request_is_not_repeated_while_it_or_the_queue_before_it_gets_on() {
    let mut world = World::new(1, false);
    let requests = [1, 2, 3].map(|number| request(number, 300_000));
    let send_all = |world: &mut World, from: usize| {
        for number in from as u64 + 1..=3 {
            let request = &retry(number, 300_000);
            world.send(0, REPLICA, request);
            world.send(0, BACKUP, request);
        }
    };
    requests.iter().for_each(|it| world.send(0, REPLICA, it));
    // The first arrives after 300 ms, and each is answered 40 ms after the one before it.
    for _ in 0..6 {
        world.run(49, 1000);
        send_all(&mut world, 0);
    }
    world.run(10, ALL);
    for answered in 1..=2 {
        world.run(30, ALL);
        world.answer(0, &reply(answered as u64, 1));
        world.run(10, ALL);
        send_all(&mut world, answered);
    }
    world.run(1, ALL);
    assert!(world.requests == requests && world.clients[0].datagram_bytes == 0);
    // The last gets no answer.
    world.run(60, ALL);
    send_all(&mut world, 2);
    world.run(20, ALL);
    assert!(world.clients[0].datagram_bytes > 2 * 300_000);
}

#[test]
fn a_stalled_stream_keeps_no_request_from_the_other_replicas() {
    let mut world = World::new(1, false);
    let long = retry(1, 100_000);
    world.send(0, REPLICA, &request(1, 100_000));
    world.run(60, 0);
    world.send(0, REPLICA, &long);
    world.run(5, 0);
    assert_eq!(world.clients[0].datagram_bytes, 0);
    world.send(0, BACKUP, &long);
    world.run(5, 0);
    assert!(world.clients[0].datagram_bytes > 100_000);
}

#[test]
fn the_retry_of_a_refused_request_reaches_the_other_replicas() {
    let mut world = World::new(1, false);
    world.send(0, REPLICA, &request(1, 100_000));
    world.run(3, ALL);
    world.answer(0, &reply(1, 0));
    world.send(0, REPLICA, &retry(1, 100_000));
    world.send(0, BACKUP, &retry(1, 100_000));
    world.run(5, ALL);
    assert!(world.clients[0].datagram_bytes > 200_000);
}

#[test]
fn a_narrow_link_carries_each_request_once_while_the_primary_passes_it_on() {
    const BYTES: usize = 200_000;
    let mut world = World::new(1, false);
    // The first transmission of request 1 was in fragments, before the stream opened.
    world.send(0, REPLICA, &request(2, BYTES));
    for answered in 1..=2 {
        for _ in 0..10 {
            for number in answered..=2 {
                world.send(0, REPLICA, &retry(number, BYTES));
                world.send(0, BACKUP, &retry(number, BYTES));
            }
            world.run(70, 1250);
        }
        world.answer(0, &reply(answered, 1));
    }
    assert_eq!(
        (world.requests.len(), world.clients[0].datagram_bytes),
        (2, 0)
    );
    // A request without any answer is repeated on the stream, and reaches the other replicas.
    world.send(0, REPLICA, &request(3, BYTES));
    world.run(2000, 1250);
    world.send(0, REPLICA, &retry(3, BYTES));
    world.send(0, BACKUP, &retry(3, BYTES));
    world.run(200, 1250);
    assert_eq!(
        (
            world.requests.len(),
            world.clients[0].datagram_bytes / BYTES
        ),
        (4, 1)
    );
}

#[test]
fn a_long_request_waits_for_a_stream_that_opens_and_only_once_for_one_that_does_not() {
    for opens in [true, false] {
        let (mut world, carried) = (World::new(1, false), if opens { ALL } else { 0 });
        // The replica closes the idle streams.
        world.run(10_200, ALL);
        world.send(0, REPLICA, &request(1, 100_000));
        world.run(20, carried);
        assert_eq!(
            (world.requests.len(), world.clients[0].datagram_bytes),
            (opens.into(), 0)
        );
        if !opens {
            world.run(250, 0);
            world.send(0, REPLICA, &retry(1, 100_000));
            world.send(0, REPLICA, &request(2, 100_000));
            world.run(20, 0);
            assert!(world.clients[0].datagram_bytes > 200_000);
        }
    }
}

#[test]
fn a_stream_for_replies_whose_end_the_client_has_missed_is_opened_again() {
    for (bytes, silent_ms) in [(70_000, 1000), (3000, 10_000)] {
        let mut world = World::new(1, false);
        // The replica's machine starts again, and closes nothing.
        world.replica = Streams::new(Key([3; 16]));
        world.answer(0, &reply(1, bytes));
        world.run(silent_ms, ALL);
        assert!(!world.stream_reply(0, &Arc::new(reply(2, bytes))));
        world.answer(0, &reply(2, bytes));
        world.run(10, ALL);
        assert!(world.stream_reply(0, &Arc::new(reply(3, bytes))));
        world.run(10, ALL);
        assert!(world.clients[0].replies == [reply(3, bytes)]);
    }
}

#[test]
fn a_client_cannot_acknowledge_replies_that_are_still_queued() {
    let mut world = World::new(1, false);
    world.clients[0].reads = false;
    let long = Arc::new(reply(1, 1 << 20));
    assert!(world.stream_reply(0, &long));
    // The second connection is that for replies.
    let word = (long.len() as u64).to_le_bytes();
    world.wires.write(4, &[IoSlice::new(&word)]).unwrap();
    world.run(2, ALL);
    assert!(!world.stream_reply(0, &Arc::new(reply(2, 2000))));
}

#[test]
fn a_new_owner_of_a_port_does_not_inherit_its_stream() {
    let mut world = World::new(1, false);
    (world.replica).on_new_client(world.clients[0].source, &mut world.wires);
    assert!(!world.stream_reply(0, &Arc::new(reply(1, 2000))));
}

#[test]
fn clients_that_never_read_cost_bounded_memory_and_time() {
    let mut world = World::new(4, false);
    world.clients.iter_mut().for_each(|it| it.reads = false);
    for client in 0..4 {
        for number in 1..50 {
            world.stream_reply(client, &Arc::new(reply(number, 1 << 20)));
        }
        let most = CLIENT_BACKLOG_BYTES.min((client as u64 + 1) * (CLIENT_BACKLOG_BYTES / 2));
        assert!((most - (4 << 20)..=most).contains(&(world.replica.counts().replies << 20)));
    }
    world.run(1000, ALL);
    assert!(!world.stream_reply(0, &Arc::new(reply(50, 2000))));
    world.run(10_000, ALL);
    assert_eq!(
        (world.wires.ends_at(1), world.replica.deadline()),
        (0, None)
    );
}

#[test]
fn further_clients_get_streams_when_idle_ones_are_closed() {
    let mut world = World::new(CLIENT_STREAMS + 1, false);
    assert_eq!(world.wires.ends_at(1), 2 * CLIENT_STREAMS);
    assert!(!world.stream_reply(CLIENT_STREAMS, &Arc::new(reply(1, 2000))));
    world.clients.drain(..CLIENT_STREAMS);
    world.run(10_000, ALL);
    world.answer(0, &reply(1, 70_000));
    world.run(10, ALL);
    assert!(world.stream_reply(0, &Arc::new(reply(2, 2000))));
}

#[test]
fn a_clients_stream_brings_nothing_but_long_requests() {
    for message in [reply(1, 2000), request(1, 100)] {
        let mut world = World::new(1, false);
        // The first connection is that for requests.
        world.wires.write(2, &[IoSlice::new(&message)]).unwrap();
        world.run(2, ALL);
        assert_eq!(
            (world.requests.len(), world.replica.counts().refused),
            (0, 1)
        );
    }
}

#[test]
fn messages_of_all_lengths_arrive_whole_and_in_order_through_stalls_and_resets() {
    for seed in 0..10 {
        let (mut world, mut random) = (World::new(1, false), SplitMix64(seed));
        let mut below = |bound: u64| random.next() % bound;
        let mut lengths = vec![0];
        // After a stall the shorter ones take datagrams for a while.
        for number in 1..500 {
            let most = [100, 3000, 70_000, 1 << 20][below(4) as usize];
            lengths.push(1400 + below(most - 1400.min(most - 1)) as usize);
            let length = lengths[number as usize];
            world.send(0, REPLICA, &request(number, length));
            if !world.stream_reply(0, &Arc::new(reply(number, length))) {
                world.answer(0, &reply(number, length));
            }
            if below(40) == 0 {
                world.wires.0.borrow_mut().ends.pop_last();
            }
            world.run(below(40), [0, 7, 50_000, ALL][below(4) as usize]);
        }
        type Make = fn(u64, usize) -> Vec<u8>;
        let both: [(_, Make); 2] = [
            (&world.requests, request),
            (&world.clients[0].replies, reply),
        ];
        for (arrived, make) in both {
            let numbers: Vec<u64> = arrived
                .iter()
                .map(|it| peek(it).unwrap().request.get())
                .collect();
            assert!(
                numbers.len() > 50 && numbers.is_sorted_by(|a, b| a < b),
                "{numbers:?}"
            );
            let made = numbers.iter().map(|it| make(*it, lengths[*it as usize]));
            assert!(made.eq(arrived.iter().cloned()), "seed {seed}");
        }
    }
}

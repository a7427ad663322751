//! Many subscriptions and many blocked clients: no step visits all of them.

use std::cell::RefCell;
use std::time::Duration;

use electrode_redis_machine::{Machine, Workers};
use electrode_store::Kv;
use electrode_store::watch::Event;
use electrode_vr::{SplitMix64, Time};

use super::lab::Lab;
use crate::clients::Clients;
use crate::pubsub::{AT_ONCE, Hub, Item, Kind, Notice};
use crate::room::Room;

fn large_lab() -> Lab {
    Lab::of(
        crate::service::Settings::default(),
        Machine::new(Kv::default(), Workers::Threads),
        electrode_store::level::LATEST,
    )
}

/// Passes on the next control record, and returns its number of items.
fn pass_record(from: &mut Hub, to: &mut Hub) -> usize {
    let items = from.peers.next_items();
    let count = items.len();
    let bytes = Notice {
        replica: 0,
        server: from.peers.own,
        items,
    }
    .encode();
    to.on_event(
        Event::Notice {
            bytes,
            attempt: electrode_store::watch::Attempt::Empty,
        },
        Time(0),
    );
    to.settle(&Kv::default(), Time(0));
    count
}

#[test]
fn a_list_of_subscriptions_comes_in_short_records_while_they_change() {
    for (seed, count) in (0..).zip([3, AT_ONCE - 1, AT_ONCE, AT_ONCE + 1, 20 * AT_ONCE].repeat(4)) {
        let mut random = SplitMix64(seed);
        let [mut own, mut other] =
            [1, 2].map(|name| Hub::new(name, "", Clients::new(Room::new(0))));
        let names = [2, 1 << 20][seed as usize / 10];
        let all: Vec<_> = (0..count as u64)
            .map(|client| {
                (
                    Kind::SUBSCRIBED[random.next() as usize % 3],
                    (random.next() % names).to_string().into_bytes(),
                    client,
                )
            })
            .collect();
        all.iter()
            .for_each(|(kind, name, client)| own.channels.add(*kind, name, *client));
        own.channels.add(Kind::Shard, b"stays", 0);
        for round in 0..3 {
            own.announce_all();
            for step in 0..60 {
                let (kind, name, client) = all[random.next() as usize % count].clone();
                if random.next().is_multiple_of(2) {
                    own.channels.add(kind, &name, client);
                    own.peers
                        .outbox
                        .push_back(Item::Listen { client, kind, name });
                } else {
                    own.channels.remove(kind, &name, client);
                    own.peers
                        .outbox
                        .push_back(Item::Leave { client, kind, name });
                }
                if (round, step) == (1, 5) {
                    own.announce_all();
                }
                own.list_more();
                assert!(pass_record(&mut own, &mut other) <= AT_ONCE + 3);
                if round > 0 {
                    assert_eq!(other.channels.subscribers(Kind::Shard, b"stays"), 1);
                }
            }
            for kind in Kind::SUBSCRIBED {
                assert!(
                    *own.channels.counts(kind).read() == *other.channels.counts(kind).read(),
                    "seed {seed}"
                );
            }
            // The records of these changes are lost.
            for (kind, name, client) in all.iter().skip(round).step_by(3) {
                own.channels.remove(*kind, name, *client);
            }
        }
    }
}

#[test]
fn pipelined_subscriptions_share_ops_and_keep_their_replies() {
    let mut lab = Lab::new("user default on nopass ~* &room* +@all");
    let [stream, other] = [lab.connect(), lab.connect()];
    let (mut input, mut expected) = (String::new(), String::new());
    for number in 1..=3000 {
        input += &format!("subscribe room{number:04}\r\n");
        expected += &format!("*3 $9 subscribe $8 room{number:04} :{number} ");
        if number == 700 {
            input += "subscribe secret\r\nping\r\n";
            expected += &(lab.say(&other, b"subscribe secret\r\n") + "*2 $4 pong $0  ");
        }
    }
    let before = lab.ops;
    assert!(lab.say(&stream, input.as_bytes()) == expected && expected.contains("-NOPERM"));
    assert!(lab.ops - before < 12, "{}", lab.ops - before);
    assert!(
        lab.say(&other, b"info\r\n")
            .contains(" pubsub_channels:3000 ")
    );
    drop(stream);
    lab.settle();
    assert_eq!(lab.say(&other, b"pubsub channels\r\n"), "*0 ");
}

#[test]
fn a_step_exceeds_its_budget_by_one_subscribe_at_most() {
    const MICROS_EACH: usize = 10;
    for (clients, channels) in [(100, 30), (100, 100), (40, 500), (200, 100)] {
        let mut lab = large_lab();
        let counts = lab.server.service().hub.channels.counts(Kind::Channel);
        let counts = counts.clone();
        lab.work = Box::new(move || (counts.read().len() * MICROS_EACH * 1000) as u64);
        let streams: Vec<_> = (0..clients).map(|_| lab.connect()).collect();
        for (client, stream) in streams.iter().enumerate() {
            let names: String = (0..channels).map(|at| format!(" {client}:{at}")).collect();
            stream.send(format!("subscribe{names}\r\n").as_bytes());
        }
        let (mut longest, mut has_work) = (0, true);
        while has_work {
            let before = (lab.work)();
            has_work = lab.poll();
            longest = longest.max((lab.work)() - before);
        }
        assert_eq!(
            (lab.work)() as usize,
            clients * channels * MICROS_EACH * 1000
        );
        assert!(
            longest as usize / 1000 <= 2000 + channels * MICROS_EACH,
            "{clients} clients with {channels} channels: {longest} ns"
        );
    }
}

#[test]
fn an_entry_wakes_few_consumers_and_reaches_every_group() {
    let mut lab = large_lab();
    let stream = lab.connect();
    lab.say(
        &stream,
        b"xgroup create s 0 $ mkstream\r\nxgroup create s 1 $\r\n",
    );
    let mut workers: Vec<_> = (0..200).map(|_| lab.connect()).collect();
    for (at, worker) in workers.iter().enumerate() {
        lab.say(
            worker,
            format!(
                "xreadgroup group {} c{at} count 1 block 0 streams s >\r\n",
                at % 2
            )
            .as_bytes(),
        );
    }
    for entries in [1, 1, 7, 1, 30] {
        lab.say(&stream, b"config resetstat\r\n");
        // The first consumer hangs up just when it is its turn.
        workers.remove(0);
        lab.say(&stream, &b"xadd s * f v\r\n".repeat(entries));
        let before = workers.len();
        workers.retain(|worker| worker.take().is_empty());
        assert_eq!(before - workers.len(), 2 * entries);
        let attempts: u64 = lab
            .server
            .service_mut()
            .statistics
            .of(electrode_redis_machine::table::find(b"xreadgroup")
                .unwrap()
                .name)
            .histogram
            .iter()
            .sum();
        assert!(
            (2 * entries..=6 * entries).contains(&(attempts as usize)),
            "{attempts}"
        );
    }
    lab.say(&stream, b"del s\r\n");
    assert!(workers.iter().all(|worker| worker.take().starts_with(b"-")));
}

#[test]
fn a_consumer_that_does_not_read_keeps_no_entry_from_its_group() {
    let mut lab = large_lab();
    let [stream, worker, paused] = [lab.connect(), lab.connect(), lab.sockets.connect(1000)];
    let read = b"xreadgroup group g c block 0 streams s >\r\n";
    lab.say(&stream, b"xgroup create s g $ mkstream\r\n");
    lab.say(
        &paused,
        &[&b"hello 3\r\nsubscribe news\r\n"[..], read].concat(),
    );
    lab.say(&worker, read);
    lab.say(
        &stream,
        &super::lab::command(&["publish", "news", &"x".repeat(100_000)]),
    );
    lab.say(&stream, b"xadd s * job 1\r\n");
    assert!(lab.say(&worker, b"").contains("job"));
}

#[test]
fn control_records_do_not_pile_up_while_the_group_is_down() {
    let mut lab = large_lab();
    let workers: Vec<_> = (0..6 * AT_ONCE).map(|_| lab.connect()).collect();
    workers
        .iter()
        .for_each(|worker| worker.send(b"blpop jobs 0\r\n"));
    lab.settle();
    lab.is_broken = true;
    drop(workers);
    (0..8).for_each(|_| lab.wait(20_000));
    assert!(lab.server.service().hub.peers.outbox.len() <= 7 * AT_ONCE);
    lab.is_broken = false;
    (0..3).for_each(|_| lab.wait(20_000));
    assert!(lab.server.service().hub.waiters.is_empty());
}

thread_local! {
    /// A store, the microseconds that each of its new keys takes, and its number of keys at each reading of the clock.
    static TIMED: RefCell<Option<(Machine, u64, Vec<usize>)>> = const { RefCell::new(None) };
}

fn clock_of_keys() -> Duration {
    TIMED.with_borrow_mut(|timed| {
        let (machine, micros, readings) = timed.as_mut().unwrap();
        let keys = machine.store().len();
        readings.push(keys);
        Duration::from_micros(*micros * keys as u64)
    })
}

#[test]
fn ops_get_shorter_while_commands_are_slow_and_keep_their_order() {
    for clients in [1, 40] {
        let mut lab = large_lab();
        let streams: Vec<_> = (0..clients).map(|_| lab.connect()).collect();
        let mut last = 0;
        for (micros, most) in [(10, 150), (0, 1024), (100, 64), (3, 500), (3, 250)] {
            if most == 250 {
                lab.say(&streams[0], b"set expires-soon 1 px 50\r\n");
            }
            TIMED.set(Some((lab.machine.clone(), micros, Vec::new())));
            lab.machine.time_slice().set_clock(clock_of_keys);
            // The first pipelines were parsed for the earlier size.
            for is_measured in (0..16).map(|round| round == 15) {
                TIMED.with_borrow_mut(|timed| timed.as_mut().unwrap().2.clear());
                let numbers = last + 1..=last + 2400 / clients;
                last = *numbers.end();
                for (at, stream) in streams.iter().enumerate() {
                    let set = |number| format!("set {at}:{number} 1\r\n");
                    let mut input: String = numbers.clone().map(set).collect();
                    input += &format!("get {at}:{last}\r\n");
                    stream.send(input.as_bytes());
                }
                lab.settle();
                let replies = "+OK\r\n".repeat(2400 / clients) + "$1\r\n1\r\n";
                assert!(streams.iter().all(|it| it.take() == replies.as_bytes()));
                let readings = TIMED.with_borrow(|timed| timed.as_ref().unwrap().2.clone());
                let longest = readings.windows(2).map(|it| it[1] - it[0]).max().unwrap();
                assert!(
                    !is_measured || (most / 2..=most * 9 / 8).contains(&longest),
                    "{clients} clients, {micros} µs: {longest}"
                );
            }
        }
        TIMED.take();
    }
}

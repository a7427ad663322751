//! The same random commands for the store and for Valkey 9 or Redis 8, which have commands that Debian's
//! Redis lacks. Replies and keyspace events have to be equal.
//!
//! `later_servers.txt` has a checksum of what the server gave for each seed, so the test needs no server.
//! With `valkey-server` or `redis-server` of such a version in PATH, it compares call by call too, and
//! `GOLDEN=write` records the checksums, for which it needs Valkey 9.2.

use std::ops::ControlFlow;
use std::process::Command;

use electrode_store::rdb::{Export, Import};
use electrode_store::watch::Wanted;
use electrode_test_commands::{REDIS_8_SHAPES, Random, SHAPES, VALKEY_9_2_SHAPES, VALKEY_9_SHAPES};
use electrode_testkit::listing::is_updating;
use electrode_vr::{Pieces as _, SplitMix64};

use crate::events::{published, received};
use crate::real_redis::Redis;
use crate::support::{Reply, Store, now};

const RECORDED: &str = "tests/store/later_servers.txt";
const SEEDS: u64 = 40;
const CALLS: usize = 400;

/// Earlier commands that run between the later ones.
const EARLIER: &str = "hset hmset hsetnx hget hmget hgetall hkeys hvals hlen hstrlen hexists hdel hincrby \
                       get append type persist del|unlink|exists|touch rename|renamenx";

struct Server {
    program: &'static str,
    /// How `--version` begins, and the lowest version.
    version: (&'static str, [u32; 2]),
    shapes: &'static str,
    /// The earlier commands that its shapes need, besides [`EARLIER`].
    earlier: &'static str,
}

const SERVERS: [Server; 3] = [
    Server {
        program: "valkey-server",
        version: ("Valkey server v=", [9, 1]),
        shapes: VALKEY_9_SHAPES,
        earlier: "",
    },
    Server {
        program: "redis-server",
        version: ("Redis server v=", [8, 4]),
        shapes: REDIS_8_SHAPES,
        earlier: "",
    },
    Server {
        program: "valkey-server",
        version: ("Valkey server v=", [9, 2]),
        shapes: VALKEY_9_2_SHAPES,
        earlier: "sadd zadd incrby",
    },
];

impl Server {
    /// `None` if this version isn't installed.
    fn start(&self) -> Option<Redis> {
        let output = Command::new(self.program).arg("--version").output().ok()?;
        let text = String::from_utf8(output.stdout).ok()?;
        let numbers = text.strip_prefix(self.version.0)?.split('.');
        let numbers: Vec<u32> = numbers.map_while(|it| it.parse().ok()).collect();
        (numbers[..] >= self.version.1[..]).then(|| Redis::start_program(self.program))
    }

    fn calls(&self, seed: u64) -> Vec<Vec<String>> {
        let is_wanted = |shape: &&str| {
            (EARLIER.split(' ').chain(self.earlier.split_whitespace()))
                .any(|it| shape.split(' ').next() == Some(it))
        };
        let mut shapes: Vec<&str> = SHAPES.lines().filter(is_wanted).collect();
        shapes.extend(self.shapes.trim().lines().flat_map(|shape| [shape; 2]));
        let mut random = Random(SplitMix64(seed));
        (0..CALLS).map(|_| random.command(&shapes)).collect()
    }
}

/// A call with its reply and events, without what depends on a hash table's order or on the time.
fn transcript(words: &[String], mut reply: Reply, events: &[String]) -> String {
    let name = words[0].as_str();
    // Redis has a text of its own for a key that is no string.
    if let ("delex", Reply::Error(text)) = (name, &mut reply) {
        text.clear();
    }
    if let Reply::Array(items) = &mut reply {
        if let "hgetall" | "hkeys" | "hvals" = name {
            let width = 1 + usize::from(name == "hgetall");
            let mut rows: Vec<_> = items.chunks(width).map(<[Reply]>::to_vec).collect();
            rows.sort();
            *items = rows.concat();
        }
        // Times that a command has named are later than those of durations.
        let named = match name {
            "httl" | "hpttl" => i64::MAX,
            "hexpiretime" => 9_000_000_000,
            "hpexpiretime" => 9_000_000_000_000,
            _ => 0,
        };
        for item in items {
            if matches!(item, Reply::Integer(time) if (1..named).contains(time)) {
                *item = Reply::Status("some time".to_owned());
            }
        }
    }
    format!("{words:?}: {reply:?} {events:?}")
}

fn of_store(calls: &[Vec<String>]) -> Vec<String> {
    let mut store = Store {
        time: 1_800_000_000_000,
        ..Store::default()
    };
    store.kv.want(Wanted::ALL);
    let run = |words: &Vec<String>| {
        let reply = store.reply(words);
        let events = published(&mut store.kv).filter(|(class, _)| *class != 0);
        let events: Vec<_> = events.map(|(_, line)| line).collect();
        transcript(words, reply, &events)
    };
    calls.iter().map(run).collect()
}

fn of_server(redis: &mut Redis, calls: &[Vec<String>]) -> Vec<String> {
    let mut other = None;
    redis.ok("flushall");
    redis.ok("config set notify-keyspace-events EAn");
    redis.switch(&mut other);
    redis.ok("psubscribe __keyevent@*");
    redis.switch(&mut other);
    let run = |words: &Vec<String>| {
        let reply = redis.run(words);
        redis.switch(&mut other);
        let events = received(redis);
        redis.switch(&mut other);
        transcript(words, reply, &events)
    };
    calls.iter().map(run).collect()
}

#[test]
fn later_commands_have_the_replies_and_events_of_valkey_9_and_redis_8() {
    let (mut lines, mut problems) = (String::new(), Vec::new());
    for server in SERVERS {
        let mut redis = server.start();
        assert!(
            redis.is_some() || !is_updating(),
            "recording needs {}",
            server.program
        );
        for seed in 0..SEEDS {
            let calls = server.calls(seed);
            let ours = of_store(&calls);
            let theirs = redis.as_mut().map(|redis| of_server(redis, &calls));
            let mut both = ours.iter().zip(theirs.iter().flatten());
            if let Some((ours, theirs)) = both.find(|(ours, theirs)| ours != theirs) {
                problems.push(format!(
                    "{}, seed {seed}\nours:   {ours}\ntheirs: {theirs}",
                    server.program
                ));
            }
            let checksum =
                crc::Crc::<u64>::new(&crc::CRC_64_REDIS).checksum(ours.concat().as_bytes());
            lines += &format!("{} {seed} {checksum:016x}\n", server.program);
        }
    }
    assert!(problems.is_empty(), "\n{}", problems.join("\n"));
    if is_updating() {
        std::fs::write(RECORDED, &lines).unwrap();
    }
    let is_recorded = lines == std::fs::read_to_string(RECORDED).unwrap();
    assert!(
        is_recorded,
        "the calls or the replies have changed: run this test with both servers in PATH"
    );
}

/// Each server that is installed gets the store's file, and the store gets the server's.
#[test]
fn deadlines_of_fields_survive_export_and_import() {
    let ask = ["hpexpiretime", "h", "fields", "4", "a", "b", "c", "d"];
    let mut store = Store {
        time: now(),
        ..Store::default()
    };
    store.run(&["hset", "h", "a", "1", "b", "2", "c", "3"]);
    store.run(&["hpexpireat", "h", "9999999999999", "fields", "1", "c"]);
    store.run(&["hexpire", "h", "100000", "fields", "1", "a"]);
    let expected = store.reply(&ask);
    let snapshot = store.kv.piece(0, usize::MAX >> 1);
    for (server, is_valkey) in SERVERS.iter().zip([true, false]) {
        let mut file = Vec::new();
        let export = match is_valkey {
            true => Export::begin_for_valkey(&mut file),
            false => Export::begin(&mut file),
        };
        let mut export = export.unwrap();
        snapshot
            .chunks(7)
            .for_each(|chunk| export.add(chunk).unwrap());
        assert_eq!(export.finish().unwrap(), 1);
        let mut copy = Store::default();
        if let Some(mut redis) = server.start() {
            redis.load(&file);
            assert_eq!(redis.run(&ask), expected);
            file = redis.save();
            let theirs = redis.ok("dump h").into_bytes();
            copy.run(&[&b"restore"[..], b"h", b"0", &theirs]);
            assert_eq!(copy.reply(&ask), expected);
            copy.run(&["del", "h"]);
            if !is_valkey {
                let ours = store.reply(&["dump", "h"]).into_bytes();
                redis.ok("del h");
                redis.run(&[&b"restore"[..], b"h", b"0", &ours]);
                assert_eq!(redis.run(&ask), expected);
            }
        }
        let read = Import::default().read(&mut &file[..], &mut |restore| {
            copy.run(&restore.words());
            ControlFlow::Continue(())
        });
        assert_eq!(read.unwrap().field_ttls, 0);
        assert_eq!(copy.reply(&ask), expected);
    }
}

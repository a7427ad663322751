//! Files and payloads that real Redis writes and reads.

use std::ops::ControlFlow;

use electrode_store::rdb::{Error, Export, Import, Problem, Summary};
use electrode_vr::{Pieces, SplitMix64};

use crate::commands::expect;
use crate::real_redis::Redis;
use crate::support::{Reply, Store, now};

fn repeat(count: usize, words: impl Fn(usize) -> String) -> String {
    (0..count).map(words).collect::<Vec<_>>().join(" ")
}

/// Every type in each of its encodings. The large ones have so many elements.
fn fill(redis: &mut Redis, large: usize) {
    let integers = "0 127 128 -1 4095 -4096 32767 -32768 8388607 -8388608 2147483647 -2147483648 \
                    9223372036854775807 -9223372036854775808";
    redis.ok("debug quicklist-packed-threshold 20000");
    let mut commands = vec![
        "mset empty  byte -7 short 300 int 70000 long 9000000000 text abc".to_owned(),
        format!(
            "set compressed {} pxat 9999999999999",
            "ab\u{ff}".repeat(large)
        ),
        format!(
            "rpush packed-list {integers} a {} {}",
            "b".repeat(64),
            "c".repeat(5000)
        ),
        format!(
            "rpush list {} {}",
            repeat(large, |n| format!("e{n}")),
            "p".repeat(30_000)
        ),
        "sadd set16 1 -2".to_owned(),
        "sadd set32 1 -70000".to_owned(),
        format!("sadd set64 {integers}"),
        format!("sadd set {}", repeat(large, |n| format!("m{n}"))),
        "hset packed-hash a 1 2 b".to_owned(),
        format!("hset hash {}", repeat(large, |n| format!("f{n} {n}"))),
        "pexpireat hash 9999999999998".to_owned(),
        "zadd packed-zset 1 a 0.1 b inf c -inf d 1e300 7".to_owned(),
        format!("zadd zset {}", repeat(large, |n| format!("{n}.3 m{n}"))),
        "xgroup create no-entries g $ mkstream".to_owned(),
    ];
    for n in 1..=large {
        let name = ["a", "a", "a", "b"][n % 4];
        commands.push(format!("xadd stream {}-{} {name} {n} c x", n * n, n % 7));
    }
    // Lengths around those at which a listpack's trailing length grows.
    for length in [125, 126, 16_377, 16_378, 16_379] {
        commands.push(format!("xadd edges {length}-0 f {}", "v".repeat(length)));
    }
    commands.extend([
        "xgroup create stream one 0".to_owned(),
        "xgroup create stream two 0".to_owned(),
        "xgroup createconsumer stream one idle".to_owned(),
        "xreadgroup group one alice count 3 streams stream >".to_owned(),
        format!(
            "xreadgroup group one bob count {} streams stream >",
            large / 2
        ),
        "xclaim stream one bob 0 1-1 retrycount 9".to_owned(),
        // This entry stays pending.
        "xdel stream 4-2".to_owned(),
    ]);
    for command in commands {
        redis.ok(&command);
    }
}

/// All that Redis reports of its data, except how it lays out streams.
fn describe(redis: &mut Redis) -> Vec<Reply> {
    fn strip(reply: Reply) -> Reply {
        let Reply::Array(items) = reply else {
            return reply;
        };
        let layout = ["radix-tree-keys", "radix-tree-nodes"];
        let layout = layout.map(|name| Reply::Bulk(name.into()));
        let is_kept = |at: &usize| *at == 0 || !layout.contains(&items[at - 1]);
        let kept = (0..items.len()).filter(is_kept);
        Reply::Array(kept.map(|at| strip(items[at].clone())).collect())
    }
    let commands = [
        "debug digest",
        "pexpiretime compressed",
        "pexpiretime hash",
        "xinfo stream stream full count 0",
        "xinfo stream no-entries full",
        "xrevrange edges + -",
    ];
    commands.map(|command| strip(redis.ok(command))).into()
}

fn check(import: Import, mut file: &[u8]) -> Result<Summary, Error> {
    import.read(&mut file, &mut |_| ControlFlow::Continue(()))
}

/// Returns the number of commands too.
fn imported(import: Import, mut file: &[u8]) -> (Store, usize) {
    let (mut store, mut commands) = (
        Store {
            time: now(),
            ..Store::default()
        },
        0,
    );
    let ok = Reply::Status("OK".to_owned());
    let read = import.read(&mut file, &mut |restore| {
        let swap = ["swapdb", "0", &restore.database.to_string()].map(str::to_owned);
        assert_eq!(store.reply(&swap), ok);
        assert_eq!(store.reply(&restore.words()), ok);
        assert_eq!(store.reply(&swap), ok);
        commands += 1;
        ControlFlow::Continue(())
    });
    read.unwrap();
    (store, commands)
}

#[test]
fn a_file_of_redis_survives_import_and_export() {
    let Some(mut redis) = Redis::start() else {
        return;
    };
    for command in [
        "select 15",
        "set other 1 ex 100000",
        "select 3",
        "rpush other a",
        "select 0",
    ] {
        redis.ok(command);
    }
    fill(&mut redis, 3000);
    let before = describe(&mut redis);
    // With these, the file has the keys' idle times or frequencies.
    for policy in ["allkeys-lru", "allkeys-lfu"] {
        redis.ok(&format!("config set maxmemory-policy {policy}"));
        let (store, commands) = imported(Import::default(), &redis.save());
        assert!(commands > 30, "large values are split");
        let mut file = Vec::new();
        store.kv.write_rdb(&mut file).unwrap();
        redis.load(&file);
        assert!(describe(&mut redis) == before);
        for count in [37, 100_000] {
            let mut file = Vec::new();
            let mut export = Export::begin(&mut file).unwrap();
            for offset in (0..store.kv.length()).step_by(count) {
                export.add(&store.kv.piece(offset, count)).unwrap();
            }
            assert_eq!(export.finish().unwrap(), 22);
            redis.load(&file);
            assert!(describe(&mut redis) == before, "in pieces of {count}");
        }
    }
}

#[test]
fn payloads_go_to_the_store_and_back() {
    let Some(mut redis) = Redis::start() else {
        return;
    };
    fill(&mut redis, 600);
    redis.ok("persist hash");
    redis.ok("persist compressed");
    let (before, mut store) = (describe(&mut redis), Store::default());
    let Reply::Array(keys) = redis.ok("keys *") else {
        panic!("KEYS returns an array");
    };
    for key in keys.into_iter().map(Reply::into_bytes) {
        let theirs = redis.run(&[b"dump", &key[..]]).into_bytes();
        let ok = store.reply(&[b"restore", &key[..], b"0", &theirs]);
        let ours = store.reply(&[b"dump", &key[..]]).into_bytes();
        assert_eq!(
            redis.run(&[b"restore", &key[..], b"0", &ours, b"replace"]),
            ok
        );
    }
    assert!(describe(&mut redis) == before);
}

#[test]
fn every_truncation_and_every_damaged_byte_is_refused_with_an_offset() {
    let Some(mut redis) = Redis::start() else {
        return;
    };
    fill(&mut redis, 6);
    let mut file = redis.save();
    check(Import::default(), &file).unwrap();
    for at in 0..file.len() {
        let error = check(Import::default(), &file[..at]).unwrap_err();
        assert!(matches!(error.problem, Problem::Truncated), "{error}");
        assert!(
            error.offset <= at as u64 && at as u64 <= error.offset + 16,
            "{at}: {error}"
        );
        // Versions below 5 have no checksum, so that its bytes are too many then.
        file[at] ^= 1 << (at % 8);
        assert!(check(Import::default(), &file).is_err(), "byte {at}");
        file[at] ^= 1 << (at % 8);
    }
    file.extend(b"*1\r\n$4\r\nPING\r\n");
    assert!(matches!(
        check(Import::default(), &file).unwrap_err().problem,
        Problem::Trailing
    ));
}

/// A payload with the right checksum.
fn payload(body: &[u8], version: u16) -> Vec<u8> {
    let mut bytes = [body, &version.to_le_bytes()].concat();
    bytes.extend(
        crc::Crc::<u64>::new(&crc::CRC_64_REDIS)
            .checksum(&bytes)
            .to_le_bytes(),
    );
    bytes
}

#[test]
fn a_damaged_payload_changes_nothing_or_leaves_a_usable_value() {
    let Some(mut redis) = Redis::start() else {
        return;
    };
    fill(&mut redis, 6);
    let keys = [
        "compressed",
        "packed-list",
        "set64",
        "packed-hash",
        "packed-zset",
        "stream",
    ];
    let payloads = keys.map(|key| redis.run(&["dump", key]).into_bytes());
    let (mut random, mut accepted) = (SplitMix64(1), 0);
    let mut below = |count: usize| random.next() as usize % count;
    for _ in 0..electrode_testkit::cases(50_000) {
        let whole = &payloads[below(keys.len())];
        let mut body = whole[..whole.len() - 10].to_vec();
        let at = below(body.len());
        body[at] = [below(256) as u8, 0, 255, body[at] ^ 1][below(4)];
        let mut store = Store::default();
        if let Reply::Error(_) = store.reply(&[&b"restore"[..], b"k", b"0", &payload(&body, 10)]) {
            assert!(store.kv.is_empty());
            continue;
        }
        accepted += 1;
        let again = store.reply(&["dump", "k"]).into_bytes();
        store.reply(&[&b"restore"[..], b"copy", b"0", &again]);
        assert_eq!(store.reply(&["dump", "copy"]).into_bytes(), again);
        for command in [
            "xinfo groups k",
            "xautoclaim k one c 0 0",
            "xgroup destroy k one",
        ] {
            store.reply(&command.split(' ').collect::<Vec<_>>());
        }
    }
    assert!(accepted > 100);
}

/// A file without a checksum, whose key `k` has this kind and value.
fn file_of(header: &str, kind: u8, value: &[u8]) -> Vec<u8> {
    [header.as_bytes(), &[kind, 1, b'k'], value, &[255], &[0; 8]].concat()
}

#[test]
fn encodings_of_other_versions_are_read() {
    // "a", then 1 in its four bits.
    let ziplist = b"\x10\x10\0\0\0\x0d\0\0\0\x02\0\0\x01a\x03\xf2\xff";
    let listpack = b"\x0c\x0c\0\0\0\x02\0\x81a\x02\x01\x01\xff";
    let nodes = [&[1], &ziplist[..]].concat();
    let cases: [(u8, &[u8], &str); 7] = [
        (3, b"\x01\x01a\x011", "zrange k 0 -1 withscores"),
        (9, b"\x08\x01\x01a\x01\x011x\xff", "hgetall k"),
        (10, ziplist, "lrange k 0 -1"),
        (12, ziplist, "zrange k 0 -1 withscores"),
        (13, ziplist, "hgetall k"),
        (14, &nodes, "lrange k 0 -1"),
        (20, listpack, "sort k alpha desc"),
    ];
    for (kind, value, command) in cases {
        let (mut store, _) = imported(Import::default(), &file_of("REDIS0011", kind, value));
        let expected = Reply::Array(["a", "1"].map(|it| Reply::Bulk(it.into())).into());
        assert_eq!(
            store.reply(&command.split(' ').collect::<Vec<_>>()),
            expected,
            "{kind}"
        );
    }
}

#[test]
fn what_the_store_lacks_is_refused_by_name() {
    let refusal = |file: &[u8]| check(Import::default(), file).unwrap_err().to_string();
    let module = file_of("REDIS0009", 7, b"\x81\x45\xe2\x52\x38\xdf\x91\x2c\x03");
    assert!(refusal(&module).starts_with("offset 21, key \"k\": the value has the type ReJSON-RL"));
    // Redis 8.8 gave this for an array with an index of the next insertion, a string, and a number.
    let array = file_of(
        "REDIS0014",
        28,
        b"\x02\x01\x01\x00\x03\x01q\x01\x01\x0c\0\0\0\0\0\0\0",
    );
    let module = file_of(
        "REDIS0009",
        7,
        b"\x81\x45\xe2\x52\x38\xdf\x91\x2c\x03\x05\x02{}\x02\x07\0",
    );
    let paths = file_of("VALKEY081", 23, b"\x01\x02/a\x02\x01f\x01v\x01g\x01w");
    for (file, name) in [(array, "array"), (module, "ReJSON-RL"), (paths, "pathhash")] {
        assert!(refusal(&file).contains(&format!("--skip-type {name}")));
        let skipped_types = &[name.to_owned()];
        let summary = check(
            Import {
                skipped_types,
                ..Import::default()
            },
            &file,
        );
        assert_eq!(summary.unwrap().skipped, [(name.to_owned(), 1)].into());
    }
    assert!(refusal(b"VCS\x01\x01\0\x01\x04\x22\x4d\x18").contains("rdbcompression yes"));
    assert!(refusal(b"VALKEY081\xf2*1\r\n").contains("forkless"));
    assert!(refusal(&file_of("REDIS0009", 99, b"")).contains("type 99"));
    assert!(refusal(b"REDIS0009\xfe\x10\0\x01k\x01v").contains("database 16"));
    assert!(refusal(b"set key value\n").contains("not an RDB file"));
}

#[test]
fn deadlines_of_fields_are_read_in_each_encoding() {
    // The field a expires at millisecond 100, and b never.
    let time = 100_u64.to_le_bytes();
    let valkey = [b"\x02\x01a\x011", &time[..], b"\x01b\x012", &[255; 8]].concat();
    let plain = [&time[..], b"\x02\x01\x01a\x011\0\x01b\x012"].concat();
    let packed = [
        &time[..],
        b"\x15\x15\0\0\0\x06\0\x81a\x02\x01\x01\x64\x01\x81b\x02\x02\x01\0\x01\xff",
    ]
    .concat();
    for file in [
        file_of("VALKEY080", 22, &valkey),
        file_of("REDIS0012", 24, &plain),
        file_of("REDIS0012", 25, &packed),
    ] {
        let mut store = Store::default();
        let read = Import::default().read(&mut &file[..], &mut |restore| {
            store.run(&restore.words());
            ControlFlow::Continue(())
        });
        read.unwrap();
        assert_eq!(
            store.reply(&["hpexpiretime", "k", "fields", "2", "a", "b"]),
            Reply::Array([100, -1].map(Reply::Integer).into())
        );
        let fields = |import| imported(import, &file).0.reply(&["hlen", "k"]);
        assert_eq!(
            fields(Import {
                now: 100,
                ..Import::default()
            }),
            Reply::Integer(1)
        );
        assert_eq!(
            fields(Import {
                now: 99,
                drops_field_ttls: true,
                ..Import::default()
            }),
            Reply::Integer(2)
        );
    }
}

#[test]
fn streams_of_redis_8_are_read_without_their_producers() {
    let id = [1_u64.to_be_bytes(); 2].concat();
    let node = b"\x1d\x1d\0\0\0\n\0\x01\x01\0\x01\x01\x01\x81a\x02\0\x01\x02\x01\0\x01\0\x01\x81b\x02\x04\x01\xff";
    let entries = [b"\x01\x10", &id[..], node, &[1, 1, 1, 1, 1, 0, 0, 1]].concat();
    // The entry is pending in the group g, which has no consumers, and it was released.
    let group = [
        b"\x01\x01g\x01\x01\x01\x01",
        &id[..],
        &[0; 8],
        &[1, 0, 1],
        &id,
    ]
    .concat();
    let producers = b"\x40\x64\x40\x64\x01\x01p\x01\x01i\x01\x01\x01\0";
    for (kind, version, groups, claimed) in [
        (26, 13, &[0][..], None),
        (27, 14, &group, Some("[0-0 [1-1] []]")),
    ] {
        let value = [&entries, groups, producers].concat();
        let (from_file, _) = imported(
            Import::default(),
            &file_of(&format!("REDIS00{version}"), kind, &value),
        );
        let mut restored = Store {
            time: now(),
            ..Store::default()
        };
        restored.run(&[
            &b"restore"[..],
            b"k",
            b"0",
            &payload(&[&[kind], &value[..]].concat(), version),
        ]);
        for mut store in [from_file, restored] {
            expect(&mut store, &[("xrange k - +", "[[1-1 [a b]]]")]);
            if let Some(claimed) = claimed {
                expect(&mut store, &[("xautoclaim k g c 1000 0 justid", claimed)]);
            }
        }
    }
}

#[test]
fn the_base_of_an_aof_is_recognised() {
    for flag in [0, 1] {
        let file = [&b"REDIS0010\xfa\x08aof-base\xc0"[..], &[flag, 255], &[0; 8]].concat();
        assert_eq!(
            check(Import::default(), &file).unwrap().is_aof_base,
            flag == 1
        );
    }
}

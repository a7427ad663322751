//! Strings in chunks give the replies that strings in one piece give: at level 3, and in Redis.

use electrode_store::answer::Answers;
use electrode_store::batch::{Commands, Marks, Unit};
use electrode_store::level;
use electrode_store::rdb::{Export, Import};
use electrode_store::{Kv, Policy};
use electrode_test_commands::Random;
use electrode_vr::{
    ClientId, Context, OpNumber, Pieces as _, SplitMix64, StateMachine as _, UnixTime,
};

use crate::real_redis::Redis;
use crate::support::{Reply, reply};

/// `O` is an offset in bytes, `B` one in bits, and `V` a value.
const SHAPES: [&str; 22] = [
    "set K V",
    "append K V",
    "append K V",
    "setrange K O V",
    "setrange K O V",
    "setbit K B 1",
    "setbit K B 0",
    "bitfield K set i64 B -3 incrby u13 B 77 get i7 B",
    "bitfield K get u63 B",
    "bitfield_ro K get i64 B",
    "getbit K B",
    "getrange K O O",
    "get K",
    "strlen K",
    "bitcount K B B bit",
    "bitcount K",
    "bitpos K 0|1 B B bit",
    "bitpos K 0|1 O",
    "bitop and|or|xor K K K",
    "bitop not K K",
    "copy K K replace",
    "incr|type|getdel|persist K",
];

/// Offsets and lengths lie near the ends of chunks as often as anywhere.
fn call(random: &mut Random) -> Vec<Vec<u8>> {
    let shape = SHAPES[random.below(SHAPES.len())];
    let word = |word: &str| {
        let near = match random.below(2) {
            0 => random.below(40_000),
            _ => (4080 * random.below(10) + random.below(9)).saturating_sub(4),
        };
        match word {
            "K" => format!("k{}", random.below(3)).into(),
            "O" => near.to_string().into(),
            "B" => (8 * near + random.below(8)).to_string().into(),
            "V" => {
                vec![[0, 0xff, b'7', 0xa5][random.below(4)]; near / [1, 4, 5000][random.below(3)]]
            }
            _ => {
                let choices: Vec<_> = word.split('|').collect();
                choices[random.below(choices.len())].into()
            }
        }
    };
    shape.split(' ').map(word).collect()
}

fn run(kv: &mut Kv, level: u32, call: &[Vec<u8>]) -> (Reply, usize) {
    let context = Context::new(OpNumber(1), ClientId(1), UnixTime(1)).at_level(level);
    let mut stage = kv.stage(&context, 0, true);
    let words: Vec<_> = call.iter().map(Vec::as_slice).collect();
    let answer = reply(&mut Answers::new(stage.call(&words)));
    *kv = stage.snapshot();
    (answer, stage.steps())
}

#[test]
fn both_forms_and_redis_give_the_same_replies_across_snapshots() {
    let mut redis = Redis::start();
    for seed in 0..electrode_testkit::cases(40) {
        let (mut random, mut whole, mut chunked) =
            (Random(SplitMix64(seed)), Kv::default(), Kv::default());
        redis
            .iter_mut()
            .for_each(|redis| drop(redis.ok("flushall")));
        for step in 0..300 {
            let call = call(&mut random);
            let (ours, _) = run(&mut chunked, level::CHAINS, &call);
            let name = format!("seed {seed}, call {step}: {}", call[0].escape_ascii());
            assert!(ours == run(&mut whole, level::SETTINGS, &call).0, "{name}");
            assert!(
                redis.as_mut().is_none_or(|redis| redis.run(&call) == ours),
                "{name}"
            );
            assert_eq!(
                (whole.footprint(), whole.changes()),
                (chunked.footprint(), chunked.changes()),
                "{name}"
            );
            if step % 20 == 0 {
                let mut loaded = Kv::default();
                for offset in (0..chunked.length()).step_by(5000) {
                    loaded.add(&chunked.piece(offset, 5000)).unwrap();
                }
                assert!(
                    loaded == chunked && loaded.digest() == chunked.digest(),
                    "{name}"
                );
                chunked = loaded;
            }
        }
    }
}

#[test]
fn a_small_change_takes_the_same_steps_in_a_string_of_any_length() {
    let steps = |length: usize| {
        let mut kv = Kv::default();
        let first = format!("setrange k {length} x");
        let lines = [
            &first,
            "setbit k 9 1",
            "append k x",
            "setrange k 7 x",
            "bitfield k incrby u8 8 1",
            "expire k 9",
        ];
        let calls = lines.map(|line| line.split(' ').map(Vec::from).collect::<Vec<_>>());
        calls.map(|call| run(&mut kv, level::CHAINS, &call).1)[1..].to_vec()
    };
    assert_eq!(steps(100_000), steps(60_000_000));
}

fn ask(kv: &mut Kv, level: u32, line: &str) -> Reply {
    run(
        kv,
        level,
        &line.split(' ').map(Vec::from).collect::<Vec<_>>(),
    )
    .0
}

#[test]
fn a_string_grows_to_512_mib_from_level_4_on_and_within_the_quota() {
    let (mut kv, last) = (Kv::default(), u32::MAX);
    let is_error =
        |reply: Reply, start: &str| matches!(reply, Reply::Error(it) if it.starts_with(start));
    assert!(is_error(
        ask(&mut kv, level::SETTINGS, &format!("setbit k {last} 1")),
        "ERR bit offset"
    ));
    assert_eq!(
        ask(&mut kv, level::CHAINS, &format!("setbit k {last} 1")),
        Reply::Integer(0)
    );
    assert_eq!(
        ask(&mut kv, level::CHAINS, "strlen k"),
        Reply::Integer(512 << 20)
    );
    assert!(is_error(
        ask(&mut kv, level::CHAINS, "append k x"),
        "ERR string exceeds"
    ));
    assert!(is_error(
        ask(&mut kv, level::CHAINS, "setbit k 4294967296 1"),
        "ERR bit offset"
    ));
    for line in [
        "setbit k 80000000 1",
        "setrange k 10000000 x",
        "bitfield k set u8 80000000 1",
    ] {
        assert!(
            is_error(
                ask(&mut Kv::with_quota(8 << 20), level::CHAINS, line),
                "OOM"
            ),
            "{line}"
        );
        assert!(
            !is_error(ask(&mut Kv::with_quota(16 << 20), level::CHAINS, line), ""),
            "{line}"
        );
    }
}

#[test]
fn a_full_cache_lets_a_string_grow_by_what_it_can_evict() {
    let append = format!("append k {}", "v".repeat(2_000_000));
    let (volatile, latest) = (Policy::VolatileLru, level::LATEST);
    for (policy, level, line, fits) in [
        (volatile, latest, "setbit k 20000000 1", true),
        (
            Policy::VolatileTtl,
            latest,
            "bitfield k set u8 20000000 1",
            true,
        ),
        (Policy::VolatileLfu, latest, &append, true),
        (Policy::VolatileRandom, latest, "bitop not k kept", true),
        (volatile, latest, "setrange k 4000000 x", true),
        (volatile, latest, "setrange k 4200000 x", false),
        (volatile, latest, "setrange a 4200000 x", false),
        (volatile, level::CHAINS, "setbit k 20000000 1", false),
        (Policy::NoEviction, latest, "setbit k 20000000 1", false),
        (Policy::NoEviction, latest, "bitop not kept kept", true),
    ] {
        let mut kv = Kv::default();
        for key in ["kept", "lock:a", "a", "b"] {
            ask(&mut kv, level, &format!("setrange {key} 2000000 x"));
            ask(&mut kv, level, &format!("expire {key} 1000"));
        }
        ask(&mut kv, level, "persist kept");
        let mut cache = Kv::with_quota(8_100_000).evicting(policy);
        cache.restore(kv).unwrap();
        let is_refused = matches!(ask(&mut cache, level, line), Reply::Error(_));
        assert_eq!(!is_refused, fits, "{policy}, level {level}: {line:.40}");
    }
}

#[test]
fn a_string_that_no_command_can_carry_survives_a_snapshot_an_export_and_an_import() {
    let mut kv = Kv::default();
    for line in [
        "setrange a 68000000 end",
        "setrange b 5 start",
        "bitop or k a b",
        "del a b",
        "pexpireat k 9999999999999",
    ] {
        ask(&mut kv, level::CHAINS, line);
    }
    let mut file = Vec::new();
    let mut export = Export::begin(&mut file).unwrap();
    for offset in (0..kv.length()).step_by(1 << 20) {
        export.add(&kv.piece(offset, 1 << 20)).unwrap();
    }
    export.finish().unwrap();
    let mut copies = [Kv::default(), Kv::default()];
    let read = Import::default().read(&mut &file[..], &mut |restore| {
        run(&mut copies[0], level::CHAINS, &restore.words());
        for words in restore.if_missing(b"spare", 5000) {
            run(&mut copies[1], level::CHAINS, &words);
        }
        std::ops::ControlFlow::Continue(())
    });
    assert_eq!(read.unwrap().keys[0], 1);
    for line in [
        "dbsize",
        "strlen k",
        "getrange k 0 11",
        "getrange k -9 -1",
        "pexpiretime k",
    ] {
        let expected = ask(&mut kv, level::CHAINS, line);
        copies
            .iter_mut()
            .for_each(|copy| assert_eq!(ask(copy, level::CHAINS, line), expected, "{line}"));
    }
}

#[test]
fn no_transaction_grows_a_string_beyond_the_quota_and_sort_takes_no_string_that_a_list_could_not_hold()
 {
    let (mut kv, mut commands) = (Kv::with_quota(8 << 20), Commands::default());
    commands.push(&["set", "a", "b"].map(str::as_bytes));
    commands.push(&["setbit", "k", "4000000000", "1"].map(str::as_bytes));
    let unit = Unit {
        atomic: true,
        commands: commands.list(),
        ..Unit::default()
    };
    let context = Context::new(OpNumber(1), ClientId(1), UnixTime(1)).at_level(level::CHAINS);
    kv.apply(&context, &unit.to_op(Marks::LONG, 0));
    let lengths = ["strlen a", "strlen k"].map(|line| ask(&mut kv, level::CHAINS, line));
    assert_eq!(lengths, [1, 0].map(Reply::Integer));

    let mut kv = Kv::default();
    ask(&mut kv, level::CHAINS, "setrange big 70000000 x");
    ask(&mut kv, level::CHAINS, "rpush l big");
    for line in ["sort l by nosort get * store to", "sort l by * alpha"] {
        let reply = ask(&mut kv, level::CHAINS, line);
        assert!(
            matches!(&reply, Reply::Error(it) if it.contains("64 MiB")),
            "{reply:?}"
        );
    }
}

#[test]
fn restore_takes_the_dump_of_a_string_that_set_could_not_carry() {
    let mut kv = Kv::default();
    ask(&mut kv, level::LATEST, "setrange a 70000000 end");
    let payload = ask(&mut kv, level::LATEST, "dump a").into_bytes();
    let restore = ["restore".into(), "b".into(), "0".into(), payload];
    assert!(matches!(
        run(&mut kv, level::CHAINS, &restore).0,
        Reply::Error(_)
    ));
    run(&mut kv, level::LATEST, &restore);
    ask(&mut kv, level::LATEST, "del a");
    let mut loaded = Kv::default();
    for offset in (0..kv.length()).step_by(1 << 20) {
        loaded.add(&kv.piece(offset, 1 << 20)).unwrap();
    }
    assert_eq!(
        ask(&mut loaded, level::LATEST, "getrange b 69999999 -1").into_bytes(),
        b"\0end"
    );
}

//! Strings in chunks give the replies that strings in one piece give: at level 3, and in Redis.

use electrode_store::Kv;
use electrode_store::answer::Answers;
use electrode_store::level;
use electrode_test_commands::Random;
use electrode_vr::{ClientId, Context, OpNumber, Pieces as _, SplitMix64, UnixTime};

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

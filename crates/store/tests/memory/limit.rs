//! The memory limit follows what the allocator has handed out, for any shape and history of the data.

use std::collections::VecDeque;

use electrode_store::batch::{Commands, Header, Kind, Marks, Unit};
use electrode_store::{Defragmentation, Kv, Voter, lazy_free, level, settings};
use electrode_test_commands::Random;
use electrode_vr::{
    ClientId, Context, OpNumber, Pieces as _, SplitMix64, StateMachine as _, UnixTime,
};

use crate::{alone, taken};

/// It leaves 4 MiB for the data.
const LIMIT: u64 = 24 << 20;

/// The real memory at the first refusal, in percent of those.
const AT_REFUSAL: std::ops::RangeInclusive<u64> = 98..=103;

/// So many ops pass a measurement on its way into the log.
const IN_FLIGHT: usize = 2;

/// Around the thresholds of rows, pages, leaves, nodes and size classes.
const KEY_LENGTHS: &[usize] = &[8, 8, 8, 40, 80, 81, 300];
const COUNTS: &[usize] = &[1, 1, 2, 9, 33, 65, 129, 513, 5000, 100_000];
const LENGTHS: &[usize] = &[6, 22, 23, 56, 57, 81, 129, 255, 270, 1000, 4100, 9000];

/// The commands that add and remove an element. `K` is the key, `E` the element, and `N` its number.
const KINDS: &[[&str; 2]] = &[
    ["set KN E", "del KN"],
    ["set KN E ex 9000", "del KN"],
    ["append K E", "setrange K N x"],
    ["rpush K E", "lpop K"],
    ["sadd K E", "srem K E"],
    ["hset K N E", "hdel K N"],
    ["hset K E E", "hdel K E"],
    ["hsetex K ex 9000 fields 1 E N", "hdel K E"],
    ["hsetex K ex 9000 fields 1 N E", "hpersist K fields 1 N"],
    ["zadd K N E", "zrem K E"],
    ["xadd K N-1 temperature_celsius E status ok", "xdel K N-1"],
    ["xadd K N-1 E N", "xdel K N-1"],
];

const CONTEXT: Context =
    Context::new(OpNumber(1), ClientId(1), UnixTime(1)).at_level(level::LATEST);
const HEADER: Header = Header {
    kind: Kind::Batch,
    marks: Marks::empty(),
    seed: 0,
};

/// Keys that are alike.
#[derive(Clone, Copy, Debug)]
struct Shape {
    name: usize,
    kind: [&'static str; 2],
    key_length: usize,
    count: usize,
    /// The length of each key's first element, and of the others.
    lengths: [usize; 2],
}

impl Shape {
    fn draw(name: usize, random: &mut Random) -> Shape {
        let mut pick = |choices: &[usize]| choices[random.below(choices.len())];
        let (key_length, count) = (pick(KEY_LENGTHS), pick(COUNTS));
        let lengths = [pick(LENGTHS), pick(LENGTHS).min(pick(LENGTHS))];
        Shape {
            name,
            kind: KINDS[random.below(KINDS.len())],
            key_length,
            count,
            lengths,
        }
    }

    /// Appends the command for the element with this number among all of its keys.
    fn push(&self, line: &str, number: usize, commands: &mut Commands) {
        let (key, at) = (number / self.count, number % self.count);
        let mixed = SplitMix64(key as u64).next() >> 32;
        let key = format!("{}{mixed:k>1$x}", self.name, self.key_length - 1);
        let length = self.lengths[usize::from(at > 0)];
        let digits = (at + 1).to_string();
        let element = "1".repeat(length - digits.len().min(length)) + &digits;
        let line = line.replace('N', &digits).replace('K', &key);
        let words = line.split(' ').map(|word| match word {
            "E" => element.as_bytes(),
            word => word.as_bytes(),
        });
        commands.push(&words.collect::<Vec<_>>());
    }
}

/// A primary's store.
struct Store {
    kv: Kv,
    /// What was allocated before it.
    before: usize,
    /// The measurement under way, behind the ops that pass it.
    in_flight: VecDeque<Option<Vec<u8>>>,
}

impl Store {
    fn new() -> Store {
        let (before, mut kv) = (settled(), Kv::default());
        let mut stage = kv.stage(&CONTEXT, 0, false);
        for (name, value) in [
            (settings::QUOTA, "0"),
            (settings::POLICY, "noeviction"),
            (settings::SINCE, "1"),
            (settings::MEMORY_LIMIT, &LIMIT.to_string()),
        ] {
            stage.call_internal(&[b"hset", settings::KEY, name.as_bytes(), value.as_bytes()]);
        }
        kv.apply(&CONTEXT, &stage.into_ops(HEADER, b"")[0]);
        Store {
            kv,
            before,
            in_flight: VecDeque::new(),
        }
    }

    /// Executes an op with the commands for these elements. Returns whether none was refused.
    fn run(&mut self, shape: &Shape, line: &str, numbers: impl Iterator<Item = usize>) -> bool {
        let (mut commands, mut op) = (Commands::default(), HEADER.encode().to_vec());
        numbers.for_each(|number| shape.push(line, number, &mut commands));
        let unit = Unit {
            commands: commands.list(),
            ..Unit::default()
        };
        unit.write(&mut op);
        let result = self.kv.apply(&CONTEXT, &op);
        if self.in_flight.is_empty()
            && let Some(measurement) = self.kv.measurement(Voter::Primary {
                index: 0,
                quorum: 1,
                backups: 0,
            })
        {
            self.in_flight.resize(IN_FLIGHT, None);
            self.in_flight.push_back(Some(measurement.op(0)));
        }
        if let Some(op) = self.in_flight.pop_front().flatten() {
            self.kv.apply(&CONTEXT, &op);
        }
        !result.windows(4).any(|word| word == b"OOM ")
    }

    /// Lets the measurements catch up.
    fn rest(&mut self, shape: &Shape) {
        (0..2 * IN_FLIGHT + 2).for_each(|_| _ = self.run(shape, "", 0..0));
    }

    /// The bytes that the allocator has handed out for it. Its history of changes is dropped first.
    fn real_bytes(&mut self) -> u64 {
        self.kv.restore(self.kv.snapshot()).unwrap();
        (settled() - self.before) as u64
    }

    fn restart(&mut self) {
        let mut snapshot = Kv::default();
        snapshot.add(&self.kv.piece(0, usize::MAX)).unwrap();
        self.kv.restore(snapshot).unwrap();
    }

    fn defragment(&mut self) {
        let (mut pass, before) = (Defragmentation::default(), self.kv.allocated_bytes());
        while !self.kv.defragment(&mut pass, 1 << 20) {}
        assert_eq!(self.kv.allocated_bytes(), before);
    }
}

/// What is allocated once other threads have freed their part.
fn settled() -> usize {
    while lazy_free::pending() > 0 {
        std::thread::yield_now();
    }
    taken()
}

/// Fills the store with one shape after another, and removes a part of each in between.
fn run(seed: u64) {
    let (mut random, mut history) = (Random(SplitMix64(seed)), Vec::new());
    let mut store = Store::new();
    for name in 0..3 {
        let shape = Shape::draw(name, &mut random);
        history.push(shape);
        let each =
            (1000 / (shape.key_length + shape.lengths[0].max(shape.lengths[1]))).clamp(1, 16);
        // A checkpoint shares the leaves, which the next writes copy.
        let snapshot = (random.below(2) == 0).then(|| store.kv.snapshot());
        store.rest(&shape);
        let mut added = 0;
        while store.run(&shape, shape.kind[0], added..added + each) {
            added += each;
        }
        drop(snapshot);
        let (real, most) = (store.real_bytes(), settings::footprint_within(LIMIT));
        let percent = 100 * real / most;
        assert!(
            AT_REFUSAL.contains(&percent),
            "seed {seed}: {percent} % at the first refusal, counted as {} of {real}, after {history:?}",
            store.kv.allocated_bytes()
        );
        // Some of each key's elements stay, so values shrink through their thresholds.
        let (period, first) = ([2, 3, 10, 70][random.below(4)], random.below(2));
        let removed: Vec<_> = (0..added).filter(|at| at % period != first).collect();
        for numbers in removed.chunks(each) {
            store.run(&shape, shape.kind[1], numbers.iter().copied());
        }
        drop(removed);
        match random.below(3) {
            0 => store.restart(),
            1 => store.defragment(),
            _ => {}
        }
        let (real, counted) = (store.real_bytes(), store.kv.allocated_bytes());
        assert!(
            real.abs_diff(counted) < most / 50,
            "seed {seed}: {real} bytes count as {counted} after {history:?}"
        );
        if real > most {
            break;
        }
    }
}

#[test]
fn the_first_refusal_comes_when_the_data_really_fill_their_share() {
    let _alone = alone();
    let share = settings::footprint_within(1 << 30) * AT_REFUSAL.start() / 100;
    assert!(share >= (1 << 30) / 10 * 8);
    (0..electrode_testkit::long_cases(40)).for_each(run);
}

#[test]
fn deleting_data_that_the_estimate_overrates_frees_only_their_real_room() {
    let _alone = alone();
    let shape = |length| Shape {
        name: 0,
        kind: KINDS[0],
        key_length: 8,
        count: usize::MAX,
        lengths: [length; 2],
    };
    for restarts in [false, true] {
        let mut store = Store::new();
        // The estimate counts this name for each entry, and the stream holds it once for many.
        let add = format!("xadd K N-1 {} 1", "name".repeat(250));
        for first in (0..60_000).step_by(10) {
            assert!(store.run(&shape(1), &add, first..first + 10));
        }
        store.rest(&shape(1));
        // From here on the next measurement never arrives.
        store.in_flight.resize(1000, None);
        store.run(&shape(1), "del K", 0..1);
        if restarts {
            store.restart();
        }
        let stored = (0..500).take_while(|at| store.run(&shape(100_000), "set KN E", *at..at + 1));
        assert!(stored.count() > 30);
        let ceiling = settings::footprint_within(LIMIT) + (20 << 20);
        assert!(
            store.kv.allocated_bytes() < ceiling * 5 / 4,
            "{}",
            store.kv.allocated_bytes()
        );
    }
}

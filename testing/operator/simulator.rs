//! The operator's simulator (docs/internals/testing.md). It runs the code of `electrode cluster`, `member`, `status` and the
//! supervisors in simulated time. An operator kills and pauses commands, stops machines, and leaves files outdated.
//!
//! Each command reaches its goal or names a remedy, no write is lost, and the exit codes of `status` and `check` are true.

#[expect(dead_code, reason = "another simulation uses the rest")]
#[path = "../sim/tests/operator/group.rs"]
mod group;
mod machine;
mod operator;
mod oracle;
pub(crate) mod schedule;
pub(crate) mod world;

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use electrode_store::cluster::Shard;

use operator::{Event, Operator};
use schedule::Moment;
use world::{WORLD, World};

/// What has happened, and how often.
type Counts = BTreeMap<&'static str, u64>;

fn asked(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap())
}

/// Runs a cluster that starts with so many shards, and returns whether all rules have held.
fn holds(seed: u64, shards: Shard, counts: &mut Counts, work: impl FnOnce(&mut Operator)) -> bool {
    WORLD.set(Some(World::new(seed)));
    let outcome = catch_unwind(AssertUnwindSafe(|| {
        let mut operator = Operator::new(shards);
        work(&mut operator);
        operator.finish();
        for (kind, count) in operator.counts {
            *counts.entry(kind).or_default() += count;
        }
    }));
    let log = WORLD.take().unwrap().log;
    if outcome.is_err() {
        println!("FAILED: seed {seed}\n{}", log.join("\n"));
    }
    outcome.is_ok()
}

#[test]
fn every_command_reaches_its_goal_or_names_the_remedy() {
    let first = asked("FROM").unwrap_or(0);
    let seeds = asked("SIM_SEEDS").unwrap_or_else(|| electrode_testkit::cases(32));
    let mut counts = Counts::new();
    let fails = |seed: &u64| {
        let work = |operator: &mut Operator| (0..5).for_each(|_| operator.step());
        !holds(*seed, 1 + (seed % 3) as Shard, &mut counts, work)
    };
    // In these a removal is killed before its last step, shards form while a machine is replaced, and a move ends between two surveys.
    let rare = [1_000_111, 1_000_552, 1_000_575, 2_000_591]
        .into_iter()
        .filter(|_| asked("FROM").is_none());
    let failed: Vec<_> = (first..first + seeds).chain(rare).filter(fails).collect();
    println!("{seeds} seeds: {counts:?}");
    assert!(
        failed.is_empty(),
        "{failed:?}; to run one alone: FROM=SEED SIM_SEEDS=1"
    );
    let kinds = [
        "killed",
        "paused",
        "overlapped",
        "reached",
        "refused",
        "replaced",
        "unsound",
    ];
    assert!(seeds < 32 || kinds.iter().all(|kind| counts.contains_key(kind)));
}

/// The cluster has two shards before the first of them.
const COMMANDS: [&str; 8] = [
    "cluster add 2",
    "cluster remove 1",
    "cluster drain 0",
    "cluster resize 3",
    "member replace 1",
    "cluster resize 2",
    "cluster rebalance",
    "cluster remove 2",
];

/// Kills each command after each of its changes, and gives each command next. `EVERY=1` omits no pair.
#[test]
fn any_command_follows_one_that_was_killed_at_any_step() {
    let every = asked("EVERY").unwrap_or(if electrode_testkit::is_full() {
        19
    } else {
        199
    });
    let (mut counts, mut failed, mut seed) = (Counts::new(), Vec::new(), 0);
    for first in &COMMANDS[..5] {
        let mut changes = 0;
        let measure = |operator: &mut Operator| changes = operator.give(first, None);
        assert!(
            holds(seed, 2, &mut counts, measure) && changes > 1,
            "{first}"
        );
        for (change, second) in (1..=changes).flat_map(|it| COMMANDS.map(|second| (it, second))) {
            seed += 1;
            let work = |operator: &mut Operator| {
                operator.give(first, Some((Moment::Change(change), Event::Kill)));
                operator.pause();
                operator.give(second, None);
            };
            if seed % every == 0 && !holds(seed, 2, &mut counts, work) {
                failed.push((first, change, second));
            }
        }
    }
    println!("{} of {seed} pairs: {counts:?}", seed / every);
    assert_eq!(failed, []);
}

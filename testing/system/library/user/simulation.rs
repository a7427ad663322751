//! The user's state machine in the simulator: a correct one, and faulty ones.

use std::collections::HashMap;
use std::ops::Range;
use std::time::UNIX_EPOCH;

use electrode::testing::{Failure, FailureKind, Random, Report, Simulation};
use electrode::typed::Application;
use electrode::{Context, RestoreError, StateMachine};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::ledger::Ledger;
use super::{deposit, transfer};

#[test]
fn the_ledger_survives_the_simulator() {
    let account = |random: &mut Random| random.pick(&["ada", "bob", "eve"]);
    let report = Simulation::typed(Ledger::default, move |random, _| match random.below(4) {
        0 => deposit(account(random), 100),
        _ => transfer(account(random), account(random), random.below(300)),
    })
    .queries(move |random, _| account(random).into())
    .invariant(|ledger| assert_eq!(ledger.balances.values().sum::<u64>() % 100, 0))
    .seeds(10..14)
    .check();
    assert!(report.seeds == 4 && report.ops > 600, "{report:?}");
    assert!(
        report.crashes > 0 && report.view_changes > 0 && report.restores > 0,
        "{report:?}"
    );
}

/// A state whose commands and outputs are numbers.
trait Numbers: Default + Serialize + DeserializeOwned + 'static {
    fn step(&mut self, context: &Context, number: u64) -> u64;
}

#[derive(Default, Serialize, Deserialize)]
struct Machine<N>(N);

impl<N: Numbers> Application for Machine<N> {
    const NAME: &str = "numbers";
    type Command = u64;
    type Output = u64;
    type Query = ();
    type Answer = ();

    fn apply(&mut self, context: &Context, number: u64) -> u64 {
        self.0.step(context, number)
    }

    fn query(&self, (): ()) {}
}

/// The failure of seed 7, whose message names the seed and the op.
fn failure<N: Numbers>() -> Failure {
    let simulation = Simulation::typed(Machine::<N>::default, |random, _| random.below(20));
    let failure = simulation.seeds(7..8).run().unwrap_err();
    println!("{failure}");
    assert_eq!(failure.history.last().unwrap().0, failure.op);
    assert!(
        failure
            .to_string()
            .starts_with(&format!("seed 7, op {}:", failure.op))
    );
    failure
}

#[test]
fn the_order_of_a_hash_map_is_a_divergence() {
    #[derive(Default, Serialize, Deserialize)]
    struct Counts(HashMap<u64, u64>);
    impl Numbers for Counts {
        fn step(&mut self, _: &Context, number: u64) -> u64 {
            *self.0.entry(number).or_default() += 1;
            self.0.keys().copied().next().unwrap_or(0)
        }
    }
    assert_eq!(failure::<Counts>().kind, FailureKind::Divergence);
}

#[test]
fn a_field_missing_in_the_snapshot_is_found_at_the_op_that_needs_it() {
    #[derive(Default, Serialize, Deserialize)]
    struct Sum {
        total: u64,
        #[serde(skip)]
        largest: u64,
    }
    impl Numbers for Sum {
        fn step(&mut self, _: &Context, number: u64) -> u64 {
            self.total += number;
            self.largest = self.largest.max(number);
            if number == 3 {
                self.largest
            } else {
                self.total
            }
        }
    }
    let found = failure::<Sum>();
    assert_eq!(found.kind, FailureKind::Snapshot);
    assert_eq!(found.history.last().unwrap().1, "3");
    assert_eq!(found, failure::<Sum>(), "the seed reproduces it");
}

#[test]
fn the_wall_clock_is_a_divergence_even_in_whole_seconds() {
    #[derive(Default, Serialize, Deserialize)]
    struct Expiry(u64);
    impl Numbers for Expiry {
        fn step(&mut self, _: &Context, seconds: u64) -> u64 {
            self.0 = UNIX_EPOCH.elapsed().unwrap().as_secs() + seconds;
            seconds
        }
    }
    assert_eq!(failure::<Expiry>().kind, FailureKind::Divergence);
}

#[test]
fn a_panic_is_reported_with_its_command_and_its_line() {
    #[derive(Default, Serialize, Deserialize)]
    struct Share;
    impl Numbers for Share {
        fn step(&mut self, context: &Context, parts: u64) -> u64 {
            context.time.0 / parts
        }
    }
    let found = failure::<Share>();
    assert_eq!(
        (found.kind, &*found.history.last().unwrap().1),
        (FailureKind::Panic, "0")
    );
    assert!(found.detail.contains("divide by zero") && found.detail.contains(file!()));
}

#[test]
fn timers_are_advanced() {
    #[derive(Default, Serialize, Deserialize)]
    struct Timer;
    impl Application for Timer {
        const NAME: &str = "timer";
        type Command = ();
        type Output = ();
        type Query = ();
        type Answer = ();
        fn apply(&mut self, _: &Context, (): ()) {}
        fn query(&self, (): ()) {}
        fn has_timers(&self) -> bool {
            true
        }
        fn advance(&mut self, _: &Context) {
            panic!("expired");
        }
    }
    let found = Simulation::typed(Timer::default, |_, _| ())
        .run()
        .unwrap_err();
    assert_eq!(found.history.last().unwrap().1, "advance");
}

#[test]
fn the_default_seeds_have_crashes_long_stretches_and_steps_of_the_wall_clock() {
    const DAY: u64 = 86_400_000;
    /// It has the clocks of its first op, and fails once the fault of this kind shows.
    #[derive(Default, Serialize, Deserialize)]
    struct Planted<const KIND: u8>(Option<(u64, u64)>);
    impl<const KIND: u8> Numbers for Planted<KIND> {
        fn step(&mut self, context: &Context, _: u64) -> u64 {
            let (time, elapsed) = *self.0.get_or_insert((context.time.0, context.elapsed));
            let (time, elapsed) = (context.time.0 - time, context.elapsed - elapsed);
            assert!(
                ![
                    elapsed > 30 * DAY,
                    time > elapsed + DAY,
                    elapsed > time + 60_000,
                    false
                ][usize::from(KIND)]
            );
            0
        }
    }
    fn run<N: Numbers>(seeds: Range<u64>) -> Result<Report, Failure> {
        Simulation::typed(Machine::<N>::default, |_, _| 0)
            .seeds(seeds)
            .run()
    }
    for found in [
        run::<Planted<0>>(0..10),
        run::<Planted<1>>(0..10),
        run::<Planted<2>>(0..10),
    ] {
        assert_eq!(found.unwrap_err().kind, FailureKind::Panic);
    }
    let report = run::<Planted<3>>(0..3).unwrap();
    println!("{report:?}");
    assert!(report.crashes >= 2 * report.seeds, "{report:?}");
}

#[test]
fn a_broken_invariant_is_reported() {
    let simulation = Simulation::typed(Ledger::default, |_, _| deposit("ada", 1));
    let simulation = simulation.invariant(|ledger| assert!(ledger.balances["ada"] < 9));
    let found = simulation.run().unwrap_err();
    assert_eq!(
        (found.kind, found.history.len()),
        (FailureKind::Invariant, 9)
    );
}

#[test]
fn a_type_that_postcard_cannot_decode_is_reported() {
    #[derive(Debug, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Untagged {
        Number(u64),
    }
    #[derive(Default, Serialize, Deserialize)]
    struct Sink;
    impl Application for Sink {
        const NAME: &str = "sink";
        type Command = Untagged;
        type Output = ();
        type Query = ();
        type Answer = ();
        fn apply(&mut self, _: &Context, _: Untagged) {}
        fn query(&self, (): ()) {}
    }
    let simulation = Simulation::typed(Sink::default, |_, _| Untagged::Number(1));
    assert_eq!(simulation.run().unwrap_err().kind, FailureKind::Encoding);
}

/// Only a replica that already has a state shows this fault, when it catches up from a checkpoint.
#[test]
fn a_restore_that_keeps_the_old_state_is_found_in_a_state_transfer() {
    #[derive(Default)]
    struct Appends(Vec<u8>);
    impl StateMachine for Appends {
        type Snapshot = Vec<u8>;
        fn apply(&mut self, _: &Context, op: &[u8]) -> Vec<u8> {
            self.0.extend(op);
            Vec::new()
        }
        fn snapshot(&self) -> Vec<u8> {
            self.0.clone()
        }
        fn restore(&mut self, snapshot: Vec<u8>) -> Result<(), RestoreError> {
            self.0.extend(snapshot);
            Ok(())
        }
    }
    let simulation = Simulation::new(Appends::default, |random, _| random.bytes(1));
    let found = simulation.seeds(0..100).run().unwrap_err();
    assert_eq!(found.kind, FailureKind::Snapshot);
    assert!(found.detail.starts_with("On replica"), "{found}");
}

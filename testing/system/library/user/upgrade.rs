//! Upgrades from one release of an application to the next: safe ones, and the usual mistakes.

use std::time::{Duration, Instant};

use electrode::testing::{Failure, FailureKind, Group, Random, Simulation};
use electrode::typed::{Application, Error, Upgraded, blocking::Client, decode_state};
use electrode::{Builder, Context, Durability, Replica, RestoreError, StateMachine};
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
struct First {
    sum: u64,
}

#[derive(Serialize, Deserialize)]
enum FirstCommand {
    Add(u64),
}

impl Application for First {
    const NAME: &str = "sum";
    type Command = FirstCommand;
    type Output = u64;
    type Query = FirstQuery;
    type Answer = u64;

    fn apply(&mut self, _: &Context, FirstCommand::Add(step): FirstCommand) -> u64 {
        self.sum += step;
        self.sum
    }

    fn query(&self, _: FirstQuery) -> u64 {
        self.sum
    }
}

#[derive(Serialize, Deserialize)]
enum FirstQuery {
    Sum,
}

/// The next release counts additions from level `COUNTS`, and has a new command from level `RESETS`.
#[derive(Default, Serialize, Deserialize)]
struct Second<const LEVEL: u32, const COUNTS: u32, const RESETS: u32, const VERSION: u32 = 1> {
    sum: u64,
    additions: u64,
}

#[derive(Debug, Serialize, Deserialize)]
enum Command {
    Add(u64),
    Reset,
}

#[derive(Debug, Serialize, Deserialize)]
enum Query {
    Sum,
    Additions,
}

impl<const LEVEL: u32, const COUNTS: u32, const RESETS: u32, const VERSION: u32> Application
    for Second<LEVEL, COUNTS, RESETS, VERSION>
{
    const NAME: &str = "sum";
    const LEVEL: u32 = LEVEL;
    const STATE_VERSION: u32 = VERSION;
    type Command = Command;
    type Output = u64;
    type Query = Query;
    type Answer = u64;

    fn apply(&mut self, context: &Context, command: Command) -> u64 {
        match command {
            Command::Add(step) => {
                self.sum += step;
                self.additions += u64::from(context.level >= COUNTS);
            }
            Command::Reset => self.sum = 0,
        }
        self.sum
    }

    fn query(&self, query: Query) -> u64 {
        match query {
            Query::Sum => self.sum,
            Query::Additions => self.additions,
        }
    }

    fn level_of(command: &Command) -> u32 {
        match command {
            Command::Add(_) => 0,
            Command::Reset => RESETS,
        }
    }

    fn migrate(version: u32, state: &[u8]) -> Result<Self, RestoreError> {
        let (sum, additions) = match version {
            0 => (decode_state::<First>(state)?.sum, 0),
            // A third release counts in tens, to show that its migration ran once.
            _ => decode_state(state).map(|(sum, additions): (u64, u64)| (sum, 10 * additions))?,
        };
        Ok(Second { sum, additions })
    }
}

/// It never looks at the level.
type Naive = Second<1, 0, 0>;

fn first() -> Builder<electrode::typed::Typed<First>> {
    Replica::typed(First::default())
}

fn command(random: &mut Random) -> Command {
    match random.one_in(5) {
        true => Command::Reset,
        false => Command::Add(random.below(100)),
    }
}

/// Simulates the replacement of [`First`] by `A`, without `upgrade_to`.
fn replace<A>() -> Result<electrode::testing::Report, Failure>
where
    A: Application<Command = Command, Output = u64> + Default + 'static,
{
    let next = || Replica::typed(A::default());
    let simulation = Simulation::upgrade(first, next, |random, _| command(random));
    simulation.seeds(7..8).run()
}

#[track_caller]
fn assert_found(result: Result<electrode::testing::Report, Failure>, words: &str) {
    let failure = result.unwrap_err();
    println!("{failure}");
    assert_eq!(failure.kind, FailureKind::Upgrade, "{failure}");
    assert!(failure.detail.contains(words), "{failure}");
}

#[test]
fn a_new_field_that_an_old_command_updates_is_found() {
    assert_found(replace::<Second<1, 0, 1>>(), "gets another state");
}

#[test]
fn a_new_command_without_a_level_is_found() {
    assert_found(
        replace::<Second<1, 1, 0>>(),
        "Reset returns 0 in the new release",
    );
}

#[test]
fn a_level_that_is_used_and_not_declared_is_found() {
    let next = || Replica::typed(Second::<0, 1, 1>::default());
    let additions = Simulation::upgrade(first, next, |random, _| Command::Add(random.below(9)));
    assert_found(additions.seeds(7..8).run(), "level is still 0");
    let next = || Replica::typed(Second::<0, 9, 1>::default());
    let resets = Simulation::upgrade(first, next, |_, _| Command::Reset);
    let failure = resets.seeds(7..8).run().unwrap_err();
    assert!(
        failure.to_string().contains("`LEVEL` covers `level_of`"),
        "{failure}"
    );
}

#[test]
fn a_forgotten_state_version_is_found() {
    assert_found(
        replace::<Second<1, 1, 1, 0>>(),
        "raise `Application::STATE_VERSION`",
    );
}

#[test]
fn a_release_that_waits_for_its_level_passes() {
    let report = replace::<Second<1, 1, 1>>().unwrap();
    assert!(report.upgrades == 100 && report.ops > 100, "{report:?}");
}

#[test]
fn upgrade_to_makes_a_release_safe_that_never_looks_at_the_level() {
    let next = || first().upgrade_to::<Naive>();
    let report = Simulation::upgrade(first, next, |random, _| command(random))
        .queries(|_, _| Query::Additions)
        .invariant(|state| assert!(state.additions <= 200))
        .seeds(10..14)
        .check();
    assert!(report.upgrades == 400 && report.restores > 0, "{report:?}");
}

#[test]
fn a_later_release_may_add_a_level_or_another_migration() {
    let second = || first().upgrade_to::<Naive>();
    let raised = || first().upgrade_to::<Second<2, 0, 0>>();
    let third = move || second().upgrade_to::<Second<2, 0, 0, 2>>();
    let generate = |random: &mut Random, _: &_| command(random);
    let raising = Simulation::upgrade(second, raised, |random, _| command(random));
    raising.seeds(0..1).check();
    Simulation::upgrade(second, third, generate)
        .seeds(0..1)
        .check();
    Simulation::upgrade(first, third, generate)
        .seeds(0..1)
        .check();
}

#[test]
#[should_panic(expected = "implement `Application::migrate`")]
fn a_release_without_migrate_does_not_start() {
    #[derive(Serialize, Deserialize)]
    struct Forgetful;

    impl Application for Forgetful {
        const NAME: &str = "sum";
        const LEVEL: u32 = 1;
        const STATE_VERSION: u32 = 1;
        type Command = ();
        type Output = ();
        type Query = ();
        type Answer = ();

        fn apply(&mut self, _: &Context, (): ()) {}

        fn query(&self, (): ()) {}
    }

    let _: Builder<Upgraded<_, Forgetful>> = first().upgrade_to();
}

/// A counter on bytes, whose later releases double at `b"d"` from level `from`.
struct Bytes {
    level: u32,
    from: u32,
    count: u8,
}

impl StateMachine for Bytes {
    type Snapshot = Vec<u8>;

    fn level(&self) -> u32 {
        self.level
    }

    fn apply(&mut self, context: &Context, op: &[u8]) -> Vec<u8> {
        match op {
            b"a" => self.count = self.count.wrapping_add(1),
            b"d" if context.level >= self.from => self.count = self.count.wrapping_mul(2),
            _ => return b"unknown".to_vec(),
        }
        self.snapshot()
    }

    fn snapshot(&self) -> Vec<u8> {
        vec![self.count]
    }

    fn restore(&mut self, snapshot: Vec<u8>) -> Result<(), RestoreError> {
        self.count = snapshot[0];
        Ok(())
    }
}

#[test]
fn a_state_machine_on_bytes_is_checked_too() {
    let release = |level, from| {
        move || Bytes {
            level,
            from,
            count: 0,
        }
    };
    let upgrade = |old, new| {
        let simulation = Simulation::new(new, |random, _| vec![random.pick(b"ad")]);
        simulation.upgrade_from(old).seeds(0..1).run()
    };
    upgrade(release(0, u32::MAX), release(1, 1)).unwrap();
    assert_found(
        upgrade(release(0, u32::MAX), release(0, 0)),
        "in the previous one",
    );
    assert_found(upgrade(release(1, 1), release(0, 1)), "falls from 1 to 0");
}

#[test]
fn real_replicas_in_memory_mode_are_upgraded_one_by_one() {
    upgrade_real_replicas(Durability::Memory);
}

#[test]
fn real_replicas_in_disk_mode_are_upgraded_one_by_one() {
    upgrade_real_replicas(Durability::Disk);
}

fn upgrade_real_replicas(durability: Durability) {
    let old = move || first().durability(durability).timeout_factor(2);
    let new = move || old().upgrade_to::<Naive>();
    let mut group = Group::start(3, old).unwrap();
    let client = Client::<Naive>::from(group.client().unwrap());
    // Replica 1 is downgraded once.
    let restarts = [(2, true), (1, true), (1, false), (0, true), (1, true)];
    for (sum, (index, is_new)) in (1..).zip(restarts) {
        assert_eq!(client.execute(Command::Add(1)), Ok(sum));
        assert_eq!(client.execute(Command::Reset), Err(Error::Unsupported));
        match is_new {
            true => group.deploy(new),
            false => group.deploy(old),
        }
        group.restart(index).unwrap();
        group.primary().unwrap();
    }
    let mut admin = group.admin().unwrap();
    let until = Instant::now() + Duration::from_secs(120);
    let pause = |what: &str| {
        assert!(Instant::now() < until, "timed out waiting for {what}");
        std::thread::sleep(Duration::from_millis(10));
    };
    while !admin.members().is_ok_and(|members| members.level == 1) {
        pause("the new level");
    }
    assert_eq!(client.query(Query::Additions), Ok(0));
    assert_eq!(client.execute(Command::Add(1)), Ok(6));
    // Every replica has counted from the same op.
    for index in 0..3 {
        while group.primary().unwrap() != index && admin.transfer_primary(Some(index)).is_err() {
            pause("a hand-over");
        }
        assert_eq!(client.query(Query::Additions), Ok(1));
    }
    assert_eq!(client.execute(Command::Reset), Ok(0));
}

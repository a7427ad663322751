//! A program reads its replica's state, waits for it, and follows its ops.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::thread;
use std::time::{Duration, SystemTime};

use electrode::testing::Group;
use electrode::typed::blocking::Client;
use electrode::typed::{Application, Follower};
use electrode::{
    Change, Context, Durability, Gap, LocalError, LocalState, Position, Replica, RestoreError,
    StateMachine,
};
use serde::{Deserialize, Serialize};

use super::ledger::{Command, Ledger, Rejected};
use super::{TIMEOUT, deposit, transfer};

fn observed_ledgers(size: u8) -> (Group, Client<Ledger>) {
    let replica = || Replica::typed(Ledger::default()).with_local_state().0;
    let group = Group::start(size, replica).unwrap();
    let client = Client::from(group.client().unwrap());
    (group, client)
}

fn local<T: 'static>(group: &Group, index: u8) -> LocalState<T> {
    let state = group.replica(index).unwrap().local_state().unwrap();
    state.with_deadline(TIMEOUT)
}

fn ada(ledger: &Ledger, _: Position) -> u64 {
    ledger.query("ada".into())
}

/// The next change but for the passing of time.
fn next(follower: &mut Follower<Ledger>) -> Change<Command, Result<(), Rejected>> {
    let mut changes = std::iter::from_fn(|| follower.next_within(TIMEOUT));
    let change = changes.find(|change| !matches!(change, Change::Advanced(_)));
    change.expect("no further change")
}

fn wall_ms() -> u64 {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap();
    now.as_millis().try_into().unwrap()
}

#[test]
fn a_linearizable_read_sees_the_last_command_at_every_voter_and_at_a_learner() {
    // The backups of three replicas answer reads themselves, and those of five don't.
    for size in [3, 5] {
        let (mut group, client) = observed_ledgers(size);
        let learner = group.add_learner().unwrap();
        let mut sum = 0;
        for index in (0..=learner).cycle().take(20) {
            client.execute(deposit("ada", 1)).unwrap().unwrap();
            sum += 1;
            assert_eq!(local(&group, index).read_blocking(ada), Ok(sum));
        }
    }
}

#[test]
fn a_linearizable_read_has_the_present_time_and_a_stale_one_that_of_its_op() {
    let (mut group, client) = observed_ledgers(3);
    let backup = (group.primary().unwrap() + 1) % 3;
    let state = local::<Ledger>(&group, backup);
    let position = |_: &Ledger, position| position;
    let before_any_op = state.read_blocking(position).unwrap();
    assert!(before_any_op.time.0 > wall_ms() / 2, "{before_any_op:?}");

    client.execute(deposit("ada", 1)).unwrap().unwrap();
    let has_it = |ledger: &Ledger, at| (ada(ledger, at) == 1).then_some(at);
    let applied = state.wait_until_blocking(TIMEOUT, has_it).unwrap();
    thread::sleep(Duration::from_millis(100));
    let later = state.read_blocking(position).unwrap();
    assert!(later.elapsed > applied.elapsed, "{later:?}, {applied:?}");
    assert!(later.time > applied.time && later.op >= applied.op);
}

#[test]
fn without_a_quorum_only_a_stale_read_succeeds_and_after_a_stop_none() {
    let (mut group, client) = observed_ledgers(3);
    client.execute(deposit("ada", 7)).unwrap().unwrap();
    let state = local::<Ledger>(&group, 0);
    assert_eq!(state.read_blocking(ada), Ok(7));
    group.crash(1).unwrap();
    group.crash(2).unwrap();
    let impatient = state.clone().with_deadline(Duration::from_millis(200));
    let unconfirmed = impatient.read_blocking(ada);
    assert!(
        matches!(unconfirmed, Err(LocalError::Unconfirmed(_))),
        "{unconfirmed:?}"
    );
    assert_eq!(state.read_stale(ada), Ok(7));
    let never = |_: &Ledger, _| None::<()>;
    let timed_out = state.wait_until_blocking(Duration::from_millis(10), never);
    assert_eq!(timed_out, Err(LocalError::TimedOut));

    let waiter = state.clone();
    let waiting = thread::spawn(move || waiter.wait_until_blocking(Duration::MAX, never));
    group.crash(0).unwrap();
    assert_eq!(waiting.join().unwrap(), Err(LocalError::Stopped));
    assert_eq!(state.read_stale(ada), Err(LocalError::Stopped));
    assert_eq!(state.read_blocking(ada), Err(LocalError::Stopped));
}

#[test]
fn a_follower_gets_each_command_once_and_in_order_across_a_failover() {
    let (mut group, client) = observed_ledgers(3);
    let primary = group.primary().unwrap();
    let backup = (primary + 1) % 3;
    let mut follower = local::<Ledger>(&group, backup).follow();
    assert!(matches!(next(&mut follower), Change::Gap(Gap::Started)));
    for amount in 1..=10 {
        if amount == 5 {
            group.crash(primary).unwrap();
        }
        client.execute(deposit("ada", amount)).unwrap().unwrap();
        // Neither of these reaches `apply`.
        client.query("ada".into()).unwrap();
        group.client().unwrap().request(*b"no command").unwrap();
    }
    client
        .execute(transfer("bob", "ada", 1))
        .unwrap()
        .unwrap_err();
    let mut last_op = 0;
    for expected in 1..=10 {
        let Change::Applied {
            context,
            command: Command::Deposit { amount, .. },
            output: Ok(()),
        } = next(&mut follower)
        else {
            panic!("deposit {expected} is missing");
        };
        assert!(amount == expected && context.op.0 > last_op);
        last_op = context.op.0;
    }
    let rejected = Err(Rejected::InsufficientFunds);
    assert!(matches!(next(&mut follower), Change::Applied { output, .. } if output == rejected));
    group.crash(backup).unwrap();
    assert!(follower.all(|change| matches!(change, Change::Advanced(_))));
}

#[test]
fn a_restart_shows_no_old_state_and_replays_no_command() {
    let (sender, handles) = std::sync::mpsc::channel();
    let replica = move || {
        let builder = Replica::typed(Ledger::default()).durability(Durability::Disk);
        let (builder, state) = builder.with_local_state();
        sender.send((state.follow(), state)).unwrap();
        builder
    };
    let mut group = Group::start(3, replica).unwrap();
    let client = Client::<Ledger>::from(group.client().unwrap());
    for _ in 0..20 {
        client.execute(deposit("ada", 1)).unwrap().unwrap();
    }
    (0..3).for_each(|index| group.crash(index).unwrap());
    group.restart(0).unwrap();
    let (mut follower, state) = handles.try_iter().last().unwrap();
    assert_eq!(state.read_stale(ada), Err(LocalError::Starting));
    assert!(follower.next_within(Duration::from_millis(50)).is_none());

    (1..3).for_each(|index| group.restart(index).unwrap());
    let first_seen = state.wait_until_blocking(TIMEOUT, |ledger, at| Some(ada(ledger, at)));
    assert_eq!(first_seen, Ok(20));
    assert!(matches!(next(&mut follower), Change::Gap(Gap::Started)));
    client.execute(deposit("ada", 3)).unwrap().unwrap();
    let Change::Applied { command, .. } = next(&mut follower) else {
        panic!("the deposit is missing");
    };
    assert!(matches!(command, Command::Deposit { amount: 3, .. }));
}

/// A sum. Replica 1 gets the first command wrong, which has the amount 0.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Faulty(u64);

impl Application for Faulty {
    const NAME: &str = "faulty";
    type Command = u64;
    type Output = ();
    type Query = ();
    type Answer = ();

    fn apply(&mut self, _: &Context, amount: u64) {
        let is_wrong = amount == 0 && thread::current().name() == Some("replica 1");
        self.0 += amount + u64::from(is_wrong);
    }

    fn query(&self, (): ()) {}
}

#[test]
fn a_repair_is_a_gap_and_a_resync_continues_right_after_the_state_that_it_reads() {
    let replica = || {
        let builder = Replica::typed(Faulty(0)).background_snapshots();
        builder.with_local_state().0
    };
    let group = Group::start(3, replica).unwrap();
    let client = Client::<Faulty>::from(group.client().unwrap());
    let state = local::<Faulty>(&group, 1);
    let mut follower = state.follow();
    assert_eq!(
        follower.next_within(TIMEOUT),
        Some(Change::Gap(Gap::Started))
    );
    client.execute(0).unwrap();
    let mut changes = std::iter::from_fn(|| follower.next_within(TIMEOUT));
    assert!(changes.any(|change| change == Change::Gap(Gap::Restored)));

    client.execute(20).unwrap();
    assert_eq!(state.read_blocking(|sum, _| sum.0), Ok(20));
    assert_eq!(follower.resync(|sum, _| sum.0), Ok(20));
    client.execute(3).unwrap();
    let mut changes = std::iter::from_fn(|| follower.next_within(TIMEOUT));
    let first = changes.find_map(|change| match change {
        Change::Applied { command, .. } => Some(command),
        _ => None,
    });
    assert_eq!(first, Some(3));
}

#[test]
fn a_closure_that_panics_or_reads_again_stops_nothing() {
    let (group, client) = observed_ledgers(1);
    let state = local::<Ledger>(&group, 0);
    let nested = state.read_blocking(|_, _| [state.read_stale(ada), state.read_blocking(ada)]);
    assert_eq!(nested, Ok([const { Err(LocalError::Nested) }; 2]));
    let read = || state.read_stale(|_, _| panic!("a reader's bug"));
    assert!(catch_unwind(AssertUnwindSafe(read)).is_err());
    client.execute(deposit("ada", 1)).unwrap().unwrap();
    assert_eq!(state.read_blocking(ada), Ok(1));
}

#[test]
fn the_group_key_serves_local_reads_and_clients_where_a_key_is_required() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("group-key");
    std::fs::write(&file, "000102030405060708090a0b0c0d0e0f").unwrap();
    let key = electrode::read_group_key(&file).unwrap();
    let replica = move || {
        let builder = Replica::typed(Ledger::default()).group_key_file(&file);
        builder.require_client_key(true).with_local_state().0
    };
    let group = Group::start(3, replica).unwrap();
    let client = Client::<Ledger>::connect_with_key(group.config(), key).unwrap();
    let client = client.with_deadline(TIMEOUT);
    client.execute(deposit("ada", 1)).unwrap().unwrap();
    assert_eq!(local(&group, 1).read_blocking(ada), Ok(1));
}

/// Keeps the last op. An empty one panics after it has cleared that.
struct Register(Vec<u8>);

impl StateMachine for Register {
    type Snapshot = Vec<u8>;

    fn apply(&mut self, _: &Context, op: &[u8]) -> Vec<u8> {
        let old = std::mem::replace(&mut self.0, op.to_vec());
        assert!(!op.is_empty(), "a command's bug");
        old
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.clone()
    }

    fn restore(&mut self, snapshot: Vec<u8>) -> Result<(), RestoreError> {
        self.0 = snapshot;
        Ok(())
    }
}

#[test]
fn a_machine_on_bytes_keeps_its_name_and_shows_no_state_that_a_panic_has_left() {
    let replica = || {
        Replica::builder(Register(b"old".into()))
            .with_local_machine()
            .0
    };
    let group = Group::start(1, replica).unwrap();
    let status = electrode::status(group.config(), TIMEOUT).unwrap();
    assert_eq!(status[0].report.as_ref().unwrap().app, "Register");
    let state = local::<Register>(&group, 0);
    let mut follower = state.follow_bytes();
    assert_eq!(
        follower.next_within(TIMEOUT),
        Some(Change::Gap(Gap::Started))
    );
    let client = electrode::Client::connect(group.config()).unwrap();
    let client = client.with_deadline(TIMEOUT);
    let _requests = ["new", ""].map(|op| client.request(op));
    let applied = follower.by_ref().filter_map(|change| match change {
        Change::Applied {
            command, output, ..
        } => Some((command, output)),
        _ => None,
    });
    assert_eq!(
        applied.collect::<Vec<_>>(),
        [(b"new".into(), b"old".into())]
    );
    assert_eq!(state.read_stale(|_, _| ()), Err(LocalError::Stopped));
}

/// The time of the last command. A query returns how long ago that was.
#[derive(Default, Serialize, Deserialize)]
struct Stopwatch(u64);

impl Application for Stopwatch {
    const NAME: &str = "stopwatch";
    type Command = ();
    type Output = ();
    type Query = ();
    type Answer = Option<u64>;

    fn apply(&mut self, context: &Context, (): ()) {
        self.0 = context.elapsed;
    }

    fn query(&self, (): ()) -> Option<u64> {
        None
    }

    fn timed_query(&self, elapsed: u64, (): ()) -> Option<u64> {
        elapsed.checked_sub(self.0)
    }
}

#[test]
fn a_query_gets_the_time_through_the_log_and_under_a_lease() {
    for has_leases in [false, true] {
        let replica = move || Replica::typed(Stopwatch(0)).read_leases(has_leases);
        let group = Group::start(1, replica).unwrap();
        let client = Client::<Stopwatch>::from(group.client().unwrap());
        client.execute(()).unwrap();
        thread::sleep(Duration::from_millis(50));
        let passed = client.query(()).unwrap();
        assert!(passed > Some(0), "{passed:?}");
    }
}

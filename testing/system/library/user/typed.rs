//! The typed layer, roles, and the test group.

use std::collections::BTreeMap;
use std::sync::mpsc;
use std::time::Duration;

use electrode::testing::{Group, GroupError};
use electrode::typed::blocking::Client;
use electrode::typed::{self, Application, Error};
use electrode::{Context, Durability, Replica, Role};
use serde::{Deserialize, Serialize};

use super::ledger::{Ledger, Rejected};
use super::{deposit, ledgers, transfer, wait_for};

#[test]
fn a_ledger_survives_the_crash_of_each_primary() {
    let (mut group, client) = ledgers(3);
    for _ in 0..2 {
        let primary = group.primary().unwrap();
        group.crash(primary).unwrap();
        assert_eq!(client.execute(transfer("ada", "bob", 40)), Ok(Ok(())));
        group.restart(primary).unwrap();
    }
    let rejected = client.execute(transfer("ada", "bob", 40));
    assert_eq!(rejected, Ok(Err(Rejected::InsufficientFunds)));
    assert_eq!(client.query("bob".into()), Ok(80));
}

#[test]
fn on_disk_a_ledger_survives_the_crash_of_all_replicas() {
    let replica = || Replica::typed(Ledger::default()).durability(Durability::Disk);
    let mut group = Group::start(3, replica).unwrap();
    let client = Client::<Ledger>::from(group.client().unwrap());
    client.execute(deposit("ada", 7)).unwrap().unwrap();
    (0..3).for_each(|index| group.crash(index).unwrap());
    assert!(matches!(group.crash(0), Err(GroupError::NotRunning(0))));
    assert!(matches!(
        group.restart(3),
        Err(GroupError::NoSuchReplica(3))
    ));
    assert!(matches!(Group::start(0, replica), Err(GroupError::Size(0))));
    (0..3).for_each(|index| group.restart(index).unwrap());
    assert_eq!(client.query("ada".into()), Ok(7));
}

#[test]
fn async_commands_are_executed_in_the_order_of_the_calls() {
    fn sendable<F: Future + Send + 'static>(future: F) -> F {
        future
    }
    let (group, _) = ledgers(1);
    let client = typed::Client::<Ledger>::connect(group.config()).unwrap();
    let client = client.with_deadline(Duration::from_secs(60));
    let first = sendable(client.execute(transfer("ada", "bob", 100)));
    let second = sendable(client.execute(transfer("bob", "eve", 100)));
    electrode::store::block_on(async {
        assert_eq!((second.await, first.await), (Ok(Ok(())), Ok(Ok(()))));
        assert_eq!(client.query("eve".into()).await, Ok(100));
    });
}

/// Another application, whose only command came with a later release.
#[derive(Default, Serialize, Deserialize)]
struct Notes(BTreeMap<u64, String>);

impl Application for Notes {
    const NAME: &str = "notes";
    const LEVEL: u32 = 1;
    type Command = String;
    type Output = usize;
    type Query = ();
    type Answer = ();

    fn apply(&mut self, context: &Context, note: String) -> usize {
        self.0.insert(context.op.0, note);
        self.0.len()
    }

    fn query(&self, (): ()) {}

    fn level_of(_: &String) -> u32 {
        1
    }
}

#[test]
fn a_test_group_starts_at_its_level_and_rejects_another_application() {
    let group = Group::start(3, || Replica::typed(Notes::default())).unwrap();
    let notes = Client::<Notes>::from(group.client().unwrap());
    assert_eq!(notes.execute("first".into()), Ok(1));
    let ledger = Client::<Ledger>::from(group.client().unwrap());
    let wrong = Error::WrongApplication {
        expected: "ledger",
        found: "notes".into(),
    };
    assert!(!wrong.outcome_unknown());
    assert_eq!(ledger.execute(deposit("ada", 1)), Err(wrong.clone()));
    assert_eq!(ledger.query("ada".into()), Err(wrong));
    let status = electrode::status(group.config(), Duration::from_secs(60)).unwrap();
    assert_eq!(status[0].report.as_ref().unwrap().app, "notes");
}

#[test]
fn role_changes_follow_a_transfer_and_end_with_the_replica() {
    let (mut group, _) = ledgers(3);
    let old = group.primary().unwrap();
    let new = (old + 1) % 3;
    let mut changes = group.replica(old).unwrap().role_changes();
    let first = changes.next().unwrap();
    assert_eq!((first.role, first.primary), (Role::Primary, Some(old)));
    assert_eq!(
        group.admin().unwrap().transfer_primary(Some(new)).unwrap(),
        new
    );
    let follows = wait_for(&mut changes, |change| change.primary == Some(new));
    assert_eq!(follows.role, Role::Backup);
    assert!((follows.epoch, follows.view) > (first.epoch, first.view));
    assert_eq!(group.primary().unwrap(), new);
    assert_eq!(group.replica(new).unwrap().role(), Role::Primary);
    group.leave(old).unwrap();
    assert_eq!(changes.last().unwrap().role, Role::Stopped);
}

#[test]
fn a_primary_without_a_quorum_reports_that_it_no_longer_leads() {
    let (sender, roles) = mpsc::channel();
    let replica = move || {
        let (sender, builder) = (sender.clone(), Replica::typed(Ledger::default()));
        builder.on_role_change(move |change| sender.send(change.role).unwrap_or(()))
    };
    let mut group = Group::start(3, replica).unwrap();
    let primary = group.primary().unwrap();
    let mut changes = group.replica(primary).unwrap().role_changes();
    for backup in (0..3).filter(|index| *index != primary) {
        group.crash(backup).unwrap();
    }
    let change = wait_for(&mut changes, |change| change.role != Role::Primary);
    assert_eq!((change.role, change.primary), (Role::ViewChange, None));
    drop(group);
    let stopped = roles.iter().filter(|role| *role == Role::Stopped);
    assert_eq!(stopped.count(), 3);
}

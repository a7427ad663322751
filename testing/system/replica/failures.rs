//! Replicas that die and come back.

use electrode_journal::forgetful::Forgetful;
use electrode_journal::{Identity, PROMISE, PromiseFile};
use electrode_lab::{ran_in_own_process, wait_until};
use electrode_vr::ReplicaId;

use super::harness::{Client, Group};

#[test]
fn killing_the_primary_loses_nothing_that_was_acknowledged() {
    let mut group = Group::idle(3, false);
    for index in 0..3 {
        group.spawn(index);
    }
    group.wait_normal();
    let mut client = Client::new(&group, 1);
    for _ in 0..20 {
        client.call(b"before");
    }
    group.kill(0);
    for _ in 0..20 {
        client.call(b"after");
    }
    let view = group.expect_status(1).view;
    assert!(view >= 1);
    group.spawn(0);
    group.wait_equal(40);
    assert!(group.expect_status(0).view >= view);
}

#[test]
fn each_replica_can_be_restarted_in_turn() {
    if ran_in_own_process() {
        return;
    }
    let mut group = Group::start();
    let mut client = Client::new(&group, 1);
    for (round, index) in [1, 2, 0, 1].into_iter().enumerate() {
        group.kill(index);
        client.call(b"while one is away");
        group.start_all();
        group.wait_equal(round as u64 + 1);
    }
}

#[test]
fn a_promise_outlives_the_process() {
    let mut group = Group::start();
    group.kill(0);
    wait_until("a view without replica 0", || {
        (1..3).all(|index| {
            group
                .status(index)
                .is_some_and(|report| report.status == "normal" && report.view >= 1)
        })
    });
    let view = group.expect_status(1).view;
    group.kill(1);
    let files = Forgetful::default();
    files.tamper(
        PROMISE,
        Some(std::fs::read(group.state_dir(1).join(PROMISE)).unwrap()),
    );
    let identity = Identity {
        index: ReplicaId(1),
        replicas: 3,
    };
    let (_, kept) = PromiseFile::open(files, identity).unwrap();
    assert_eq!((kept.promise.unwrap().view.0, kept.repaired), (view, None));
}

#[test]
fn two_of_five_may_die() {
    if ran_in_own_process() {
        return;
    }
    let mut group = Group::idle(5, false);
    group.start_all();
    let mut client = Client::new(&group, 1);
    client.call(b"all");
    group.kill(0);
    group.kill(3);
    for _ in 0..5 {
        client.call(b"three of five");
    }
    group.start_all();
    group.wait_equal(6);
}

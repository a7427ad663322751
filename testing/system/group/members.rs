//! Members that change while the group works: `electrode member`.

use std::time::{Duration, Instant};

use electrode_lab::ran_in_own_process;

use super::counter::Counter;
use super::harness::Group;
use super::load::{Load, Shape};

#[test]
fn a_group_moves_to_other_machines_under_load_and_loses_nothing() {
    if ran_in_own_process() {
        return;
    }
    let Some(mut group) = Group::accelerated(3) else {
        return;
    };
    group.adopt_executor();
    let load = Load::start(&group, Shape::default());
    let counter = Counter::start(&group, 3);
    load.wait_for(&group, 200);
    let first = group.expect_status(0).epoch;
    let mut changes = Vec::new();
    // Each of the first machines is replaced by a new one. The clients know only the first ones.
    for old in 0..3 {
        changes.push(("add", Instant::now()));
        let new = group.add_machine();
        let address = group.addresses[new].to_string();
        load.wait_for(&group, 200);
        group.spawn(new);
        group.wait_ready();
        changes.push(("replace", Instant::now()));
        group.change(&["replace", &old.to_string(), &address]);
        assert_eq!(group.wait_exit(old), Some(2));
        assert_eq!(group.logged(old, "was removed from its group"), 1);
        group.expect_kernel_commits(100);
        load.wait_for(&group, 200);
    }
    let reports = group.wait_ready();
    assert_eq!(reports.len(), 3);
    assert!(reports.iter().all(|report| report.epoch == first + 6));
    let raised = counter.prove(&group);
    let proved = load.prove(&group);
    println!(
        "{} writes, counter raised {raised} times",
        proved.acknowledged
    );
    for (what, since) in changes {
        let silence = proved.longest_silence_within(since, Duration::from_secs(1));
        println!("{what}: the clients waited for {silence:?} at most");
    }
    group.wait_equal();
}

#[test]
fn a_group_that_began_with_one_replica_uses_its_kernel_when_it_has_three() {
    if ran_in_own_process() {
        return;
    }
    let Some(mut group) = Group::accelerated(1) else {
        return;
    };
    group.adopt_executor();
    let load = Load::start(&group, Shape::default());
    load.wait_for(&group, 100);
    for _ in 0..2 {
        let new = group.add_machine();
        group.spawn(new);
        group.wait_ready();
        group.change(&["promote", &group.index(new).to_string()]);
    }
    assert_eq!(group.primary(), 0, "it never stopped");
    group.expect_kernel_commits(100);
    load.prove(&group);
    group.wait_equal();
}

#[test]
fn a_group_remembers_its_members_when_all_machines_lose_their_power() {
    if ran_in_own_process() {
        return;
    }
    let Some(mut group) = Group::durable(3) else {
        return;
    };
    group.adopt_executor();
    let first = std::fs::read(group.config()).unwrap();
    let load = Load::start(&group, Shape::default());
    load.wait_for(&group, 100);
    let new = group.add_machine();
    group.spawn(new);
    group.change(&["promote", &group.index(new).to_string()]);
    let removed = group.primary();
    group.change(&["remove", &removed.to_string()]);
    assert_eq!(group.wait_exit(removed), Some(2));
    load.wait_for(&group, 100);
    load.prove(&group);
    let before = group.wait_equal();
    let live = group.live();
    for index in &live {
        group.kill(*index);
    }
    // The file of the first epoch says nothing against what the state directories remember. Only the
    // new replica isn't in it.
    let present = std::fs::read(group.config()).unwrap();
    for index in live {
        let config = if index == new { &present } else { &first };
        std::fs::write(group.config(), config).unwrap();
        group.spawn(index);
        group.wait("started", |reports| !reports.is_empty());
    }
    let after = group.wait_equal();
    assert_eq!(after[0].epoch, before[0].epoch);
    assert!(after[0].commit >= before[0].commit);
    // The removed one stays out, whether its file lists it or not.
    group.spawn(removed);
    assert_eq!(group.wait_exit(removed), Some(2));
    std::fs::write(group.config(), first).unwrap();
    group.spawn(removed);
    assert_eq!(group.wait_exit(removed), Some(2));
}

#[test]
fn a_replica_that_comes_back_at_another_address_takes_part_again() {
    if ran_in_own_process() {
        return;
    }
    let Some(mut group) = Group::accelerated(3) else {
        return;
    };
    group.adopt_executor();
    let load = Load::start(&group, Shape::default());
    load.wait_for(&group, 200);
    // Each one in turn, so that in the end no replica is where the clients knew it.
    for index in 0..3 {
        let before = group.expect_status(index).epoch;
        group.kill(index);
        group.move_machine(index);
        group.spawn(index);
        let ready = group.wait_ready();
        assert_eq!(ready[0].epoch, before + 1, "{}", group.describe());
        load.wait_for(&group, 100);
    }
    load.prove(&group);
    group.wait_equal();
    group.expect_kernel_commits(100);
}

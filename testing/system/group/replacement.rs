//! Dead hosts that are replaced under the same index: the machine and its disk are gone, and a new
//! one starts with an empty directory.

use super::harness::Group;
use super::load::{Load, Shape};

#[test]
fn a_replaced_host_recovers_under_its_index_and_never_begins_a_group() {
    let Some(mut group) = Group::accelerated(3) else {
        return;
    };
    let name = group.expect_status(0).group;
    let load = Load::start(&group, Shape::default());
    load.wait_for(&group, 200);
    // First a backup is replaced, then the primary. That is replica 0, which named the group and
    // could name another one alone.
    let victims = [group.backups()[0], group.primary()];
    for victim in victims {
        group.kill(victim);
        group.lose_disk(victim);
        load.wait_for(&group, 200);
        group.spawn(victim);
        let reports = group.wait_ready();
        assert!(reports.iter().all(|report| report.group == name));
        assert_ne!(group.primary(), victim);
        load.wait_for(&group, 200);
    }
    let proved = load.prove(&group);
    println!("two hosts replaced: {} writes", proved.acknowledged);
    group.wait_equal();
    // Only one host was never replaced. When it dies, the group needs the state that the new hosts
    // have recovered.
    let original = (0..3).find(|index| !victims.contains(index));
    let original = original.expect("one of three");
    group.kill(original);
    assert_ne!(group.primary(), original);
    group.expect_kernel_commits(100);
}

#[test]
fn a_replaced_host_gets_the_log_on_its_disk_again_in_disk_mode() {
    let Some(mut group) = Group::durable(3) else {
        return;
    };
    let load = Load::start(&group, Shape::default());
    load.wait_for(&group, 100);
    let victim = group.primary();
    group.kill(victim);
    group.lose_disk(victim);
    load.wait_for(&group, 100);
    group.spawn(victim);
    group.wait_ready();
    let proved = load.prove(&group);
    println!(
        "a host and its disk replaced: {} writes",
        proved.acknowledged
    );
    let before = group.wait_equal();
    // This simulates a power cut. All replicas start from disk alone, and the new one is among the
    // f + 1 that are needed.
    for index in group.live() {
        group.kill(index);
    }
    group.spawn(victim);
    group.spawn((victim + 1) % 3);
    let after = group.wait_equal();
    assert!(after[0].commit >= before[0].commit);
    assert_eq!(after[0].group, before[0].group);
}

#[test]
fn n4_a_replica_with_other_settings_than_the_groups_ends_with_words() {
    let Some(mut group) = Group::accelerated(3) else {
        return;
    };
    let backup = group.backups()[0];
    group.kill(backup);
    // The state directory names a level that `null` lacks, so that replica ends before it asks others.
    assert_eq!(
        group.spawn_with_settings(backup, &["--app", "null"]),
        Some(2)
    );
    let words = "the group's app if this is another one";
    assert_eq!(group.logged(backup, words), 1, "{}", group.describe());
    group.spawn(backup);
    group.wait_equal();
}

#[test]
fn n5_a_state_directory_that_was_put_back_from_a_copy_is_noticed_and_nothing_is_lost() {
    let Some(mut group) = Group::durable(3) else {
        return;
    };
    let load = Load::start(&group, Shape::default());
    load.wait_for(&group, 100);
    let backup = group.backups()[0];
    group.kill(backup);
    group.copy_disk(backup);
    let copied = group.wait_ready()[0].op;
    group.spawn(backup);
    group.wait_ready();
    // A copy is old only if its replica has shown more since.
    group.wait("all have more on disk than the copy", |reports| {
        let mut durable = reports.iter().map(|report| report.durable);
        durable.all(|op| op.is_some_and(|op| op > copied))
    });
    load.wait_for(&group, 100);
    group.kill(backup);
    group.restore_disk(backup);
    group.spawn(backup);
    group.wait_ready();
    assert_eq!(group.logged(backup, "the disk is an old copy"), 1);
    load.wait_for(&group, 100);
    load.prove(&group);
    group.wait_equal();
}

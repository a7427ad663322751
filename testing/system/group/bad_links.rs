//! Links that lose, duplicate, reorder and damage packets.

use electrode_lab::{FaultCounts, Faults, HostFaults};

use super::counter::Counter;
use super::harness::{Group, kernel};
use super::load::{Load, Shape};

/// Of 1024 packets: about 5 % lost, 1 % damaged, 5 % duplicated, 10 % reordered.
const BAD: Faults = Faults {
    drop: 51,
    corrupt: 10,
    duplicate: 51,
    reorder: 102,
    delay: 0,
    late: 0,
};

/// The least number of writes that are acknowledged during the faults.
const STORM: u64 = 200;

fn set_everywhere(group: &Group, faults: Faults) {
    for host in group.hosts.iter().chain([&group.client]) {
        host.set_faults(faults).unwrap();
    }
}

fn counts(group: &Group) -> FaultCounts {
    let mut sum = FaultCounts::default();
    for host in group.hosts.iter().chain([&group.client]) {
        sum += host.fault_counts().unwrap();
    }
    sum
}

/// Bad links for a group under load. No acknowledged write is lost, and afterwards the group works
/// as before.
fn storm(n: usize, ipv6: bool) {
    let Some(group) = Group::start(&vec!["all"; n], ipv6) else {
        return;
    };
    let shape = Shape {
        writers: 6,
        ..Shape::default()
    };
    let load = Load::start(&group, shape);
    let counter = Counter::start(&group, 3);
    load.wait_for(&group, 200);
    set_everywhere(&group, BAD);
    let before = load.acknowledged();
    load.wait_for(&group, STORM);
    // R8: the programs notice the damaged packets and don't store them.
    group.wait("a damaged packet at a program", |reports| {
        let noticed = |report, program| kernel(report, program, "dropped_bad_check");
        let mut reports = reports.iter();
        reports.any(|report| noticed(report, "prepare") + noticed(report, "prepare_ok") > 0)
    });
    let during = load.acknowledged() - before;
    set_everywhere(&group, Faults::default());
    let counts = counts(&group);
    load.wait_for(&group, 200);
    let raised = counter.prove(&group);
    let proved = load.prove(&group);
    println!(
        "storm over {n} replicas: {during} writes meanwhile, {} in all, counter raised {raised} times, slowest {:?}, {counts:?}",
        proved.acknowledged, proved.slowest
    );
    for happened in [
        counts.dropped,
        counts.corrupted,
        counts.duplicated,
        counts.reordered,
    ] {
        assert!(happened > 0, "{counts:?}");
    }
    group.wait_equal();
    // R6: the fast path comes back without help.
    group.expect_kernel_commits(200);
}

#[test]
fn bad_links_lose_no_acknowledged_write_and_the_kernel_is_back_afterwards() {
    storm(3, false);
}

#[test]
fn bad_links_between_five_replicas_over_ipv6() {
    storm(5, true);
}

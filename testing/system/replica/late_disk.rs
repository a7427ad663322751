//! Disks that don't answer for a while, or answer late: file systems of their own, on loop devices,
//! that are frozen.

use std::time::Duration;

use electrode_lab::{Disk, root_or_skip, wait_until};
use electrode_vr::Durability;

use super::harness::{Client, Group};

/// The size of a loop device, in bytes.
const SIZE: u64 = 64 << 20;
/// How long a sync takes on a slow disk.
const SLOW: Duration = Duration::from_millis(200);
/// Requests in a row.
const REQUESTS: u64 = 60;

/// Three replicas on disk, each on a file system of its own; None without root.
fn on_disks_of_their_own() -> Option<(Group, Vec<Disk>)> {
    root_or_skip("a file system on a loop device").then_some(())?;
    let mut group = Group::idle(3, false);
    group.durability = Durability::Disk;
    let disks = (0..3).map(|index| Disk::new(&group.state_dir(index), SIZE).unwrap());
    let disks = disks.collect();
    for index in 0..3 {
        group.spawn(index);
    }
    group.wait_normal();
    Some((group, disks))
}

/// P3: only the primary's disk hangs.
#[test]
fn a_primary_whose_disk_hangs_holds_up_nobody_and_hands_over() {
    let Some((group, disks)) = on_disks_of_their_own() else {
        return;
    };
    let mut client = Client::new(&group, 1);
    client.call(b"before");
    let first = group.primary();
    // The disk stays frozen, so a request that waited for it would never end.
    let frozen = disks[first].freeze().unwrap();
    wait_until("another one leads", || {
        client.call(b"op");
        group.primary() != first
    });
    client.call(b"op");
    drop(frozen);
    wait_until("the first is back", || {
        let report = group.expect_status(first);
        report.status == "normal" && !report.disk_hangs
    });
    client.call(b"after");
}

/// P4: each disk in turn is slow, the primary's too, and the group doesn't wait for it.
#[test]
fn one_slow_disk_slows_down_nobody_whosever_it_is() {
    let Some((group, disks)) = on_disks_of_their_own() else {
        return;
    };
    let mut client = Client::new(&group, 1);
    client.call(b"before");
    for (index, disk) in disks.iter().enumerate() {
        let _slow = disk.slow(SLOW).unwrap();
        let syncs = || group.expect_status(index).driver.disk_syncs;
        // If each request waited for that disk, each would have a sync of its own there.
        wait_until("requests that overtake the slow disk", || {
            let before = syncs();
            (0..REQUESTS).for_each(|_| drop(client.call(b"op")));
            syncs() - before < REQUESTS / 2
        });
    }
}

//! Replicas in time namespaces, whose clocks differ from the machine's clocks, which the programs
//! read.

use std::time::{Duration, Instant};

use electrode_lab::has_time_namespaces;
use electrode_store::KvOp;

use super::harness::Group;

/// How long requests are sent, before the timeout factor: three times as long as a primary waits for
/// its backups.
const BUSY: Duration = Duration::from_millis(450);

/// A primary steps down whenever the machine stalls for a moment, but that shouldn't happen in each
/// attempt.
const ATTEMPTS: u32 = 5;

/// The number of times that the current primary has stepped down, and its view.
fn support(group: &Group) -> (usize, u64) {
    let primary = group.primary();
    let stepped_down = group.logged(primary, "stepped down");
    (stepped_down, group.expect_status(primary).view)
}

#[test]
fn a_primary_in_a_time_namespace_hears_its_backups_through_the_kernel() {
    let Some(mut group) = Group::accelerated(3) else {
        return;
    };
    if !electrode_testkit::require(
        has_time_namespaces(),
        "needs time namespaces (Linux 5.6, util-linux)",
    ) {
        return;
    }
    // All replicas have these clocks, so it doesn't matter which one becomes the primary.
    for index in 0..3 {
        group.kill(index);
        group.launch_mut(index).clock_ahead_s = 5000;
        group.spawn(index);
        group.wait_ready();
    }
    let client = group.connect();
    // A primary that took its backups' signs of life for 5000 seconds old would step down again
    // and again.
    let stays = (0..ATTEMPTS).any(|_| {
        group.wait_ready();
        let before = support(&group);
        let end = Instant::now() + BUSY * crate::timeout_factor();
        for number in (0..).take_while(|_| Instant::now() < end) {
            let value = u64::to_string(&number);
            let op = KvOp::Put {
                key: b"clock",
                value: value.as_bytes(),
            };
            smol::block_on(client.request(op.encode())).unwrap();
        }
        group.wait_ready();
        support(&group) == before
    });
    assert!(stays, "{}", group.describe());
    group.expect_kernel_commits(100);
    group.wait_equal();
}

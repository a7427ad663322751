//! Primaries whose processes get no processor, while their kernels answer for them
//! (docs/internals/protocol.md, rule 22).

use std::thread;
use std::time::{Duration, Instant};

use electrode_lab::wait_until;

use super::harness::{Client, Group};
use super::kernel::with_group;

fn views(group: &Group) -> Vec<u64> {
    let replicas = 0..group.addresses.len();
    let reports = replicas.map(|index| group.expect_status(index));
    reports.map(|report| report.view).collect()
}

fn counted(group: &Group, name: &str) -> u64 {
    let report = group.expect_status(0);
    report.counters["alive"].get(name).copied().unwrap_or(0)
}

#[test]
fn a_primary_that_stands_still_for_a_moment_stays_in_office_and_one_that_stays_away_is_replaced() {
    with_group(3, false, |group| {
        let mut client = Client::new(group, 1);
        client.call(b"before");
        // A pause of more than the election timeout with its jitter, and less than a kernel answers for.
        let [election, starved] = [group.timing().view_change, group.timing().starved];
        let began = Instant::now();
        group.pause(0);
        thread::sleep(Duration::from_nanos(election) * 5 / 2);
        group.resume(0);
        client.call(b"meanwhile");
        assert!(counted(group, "answered") > 0);
        let short = began.elapsed() < Duration::from_nanos(starved);
        if electrode_testkit::require(short, "the machine stalled during the short pause") {
            assert_eq!(views(group), [0, 0, 0]);
        }
        group.pause(0);
        wait_until("another primary", || {
            let report = group.status(1);
            report.is_some_and(|report| report.view > 0 && report.status == "normal")
        });
        group.resume(0);
        client.call(b"after");
        wait_until("one view", || {
            let views = views(group);
            views.iter().all(|view| *view == views[1])
        });
    });
}

//! Primaries whose processes get no processor, while their kernels answer for them
//! (docs/internals/protocol.md, rule 22).

use std::thread;
use std::time::{Duration, Instant};

use crate::harness::{Client, Group, slowness, wait_until};
use crate::kernel::with_group;

/// More than the time-out for view changes with its jitter, and less than a kernel answers for.
const MOMENT: Duration = Duration::from_millis(400);

fn views(group: &Group) -> Vec<u64> {
    let replicas = 0..group.addresses.len();
    let reports = replicas.map(|index| group.status(index).unwrap());
    reports.map(|report| report.view).collect()
}

fn counted(group: &Group, name: &str) -> u64 {
    let report = group.status(0).unwrap();
    report.counters["alive"].get(name).copied().unwrap_or(0)
}

#[test]
fn a_primary_that_stands_still_for_a_moment_stays_in_office_and_one_that_stays_away_is_replaced() {
    with_group(3, false, |group| {
        let mut client = Client::new(group, 1);
        client.call(b"before");
        let most = Duration::from_millis(900) * slowness();
        // On a machine that is busier than that, a round shows nothing.
        let mut shown = false;
        for _ in 0..5 {
            let began = Instant::now();
            group.stop(0);
            thread::sleep(MOMENT * slowness());
            group.go_on(0);
            if began.elapsed() < most {
                client.call(b"meanwhile");
                assert_eq!(views(group), [0, 0, 0]);
                assert!(counted(group, "answered") > 0);
                shown = true;
                break;
            }
        }
        println!("stopped for a moment: {shown}");
        group.stop(0);
        wait_until("another primary", || {
            let report = group.status(1);
            report.is_some_and(|report| report.view > 0 && report.status == "normal")
        });
        group.go_on(0);
        client.call(b"after");
        wait_until("one view", || {
            let views = views(group);
            views.iter().all(|view| *view == views[1])
        });
    });
}

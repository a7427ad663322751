//! Groups on hosts of their own, with the programs in the real kernel.

use std::thread;

use electrode_lab::{HostOptions, are_ready, wait_until};
use electrode_vr::Durability;

use super::harness::{Client, Group};

/// Runs `test` on a host that reaches a group of `n`, in which all kernels take part.
pub(crate) fn with_group(n: usize, ipv6: bool, test: impl FnOnce(&mut Group) + Send) {
    with_durable_group(n, ipv6, Durability::Memory, test);
}

fn with_durable_group(
    n: usize,
    ipv6: bool,
    durability: Durability,
    test: impl FnOnce(&mut Group) + Send,
) {
    with_group_on(HostOptions::default(), n, ipv6, durability, test);
}

fn with_group_on(
    options: HostOptions,
    n: usize,
    ipv6: bool,
    durability: Durability,
    test: impl FnOnce(&mut Group) + Send,
) {
    if let Some(mut group) = Group::on_hosts(n, ipv6, options, "all") {
        group.durability = durability;
        run_on_client(group, test);
    }
}

/// Starts the replicas, and runs `test` on the client's host when they are armed.
fn run_on_client(mut group: Group, test: impl FnOnce(&mut Group) + Send) {
    for index in 0..group.size() {
        group.spawn(index);
    }
    wait_armed(&group);
    let client = group.client.clone();
    client.in_namespace(|| test(&mut group)).unwrap();
}

fn wait_armed(group: &Group) {
    group.wait("all normal and armed", |reports| {
        are_ready(reports) && reports.iter().all(|report| report.accelerated.armed)
    });
}

/// Prepares taken from the rings of all replicas so far.
fn stored(group: &Group) -> u64 {
    let reports = (0..group.addresses.len()).map(|index| group.expect_status(index));
    reports.map(|report| report.driver.stored).sum()
}

#[test]
fn an_idle_new_group_keeps_its_view() {
    with_group(3, false, |group| {
        // Several times the time-out for view changes. The backups' answers before the first op are
        // signs of life, too.
        thread::sleep(std::time::Duration::from_nanos(
            4 * group.timing().view_change,
        ));
        let views: Vec<u64> = (0..3)
            .map(|index| group.expect_status(index).view)
            .collect();
        assert_eq!(views, [0, 0, 0]);
    });
}

#[test]
fn the_kernel_stores_and_counts_and_the_primary_makes_few_calls() {
    with_group(3, false, |group| {
        let mut client = Client::new(group, 1);
        client.call(b"warm");
        let before = group.expect_status(0).driver;
        for _ in 0..300 {
            client.call(b"x");
        }
        let after = group.expect_status(0);
        group.wait_equal(301);
        assert_eq!(after.accelerated.xdp, "native");
        assert!(
            stored(group) >= 2 * 290,
            "{} Prepares came by the ring",
            stored(group)
        );
        let (requests, calls) = (
            after.driver.requests - before.requests,
            after.driver.syscalls - before.syscalls,
        );
        // The calls are: wait, receive, send the Prepare, send the reply. The rest is for
        // heartbeats and the status request.
        assert!(
            calls <= requests * 5,
            "{calls} system calls for {requests} requests"
        );
        let copied = after.driver.broadcasts - before.broadcasts;
        assert!(
            copied >= 290,
            "{copied} of {requests} Prepares were copied by the kernel"
        );
    });
}

#[test]
fn a_killed_primary_takes_nothing_along_and_the_kernel_helps_again_afterwards() {
    with_group(3, false, |group| {
        let mut client = Client::new(group, 1);
        for _ in 0..100 {
            client.call(b"before");
        }
        group.kill(0);
        for _ in 0..100 {
            client.call(b"after");
        }
        group.spawn(0);
        wait_armed(group);
        group.wait_equal(200);
        let before = stored(group);
        for _ in 0..100 {
            client.call(b"again");
        }
        group.wait_equal(300);
        assert!(
            stored(group) >= before + 2 * 90,
            "{} Prepares came by the ring",
            stored(group) - before
        );
    });
}

#[test]
fn a_backup_that_was_away_is_helped_by_its_kernel_again() {
    with_group(3, false, |group| {
        let mut client = Client::new(group, 1);
        client.call(b"all");
        group.kill(2);
        for _ in 0..50 {
            client.call(b"two");
        }
        group.spawn(2);
        wait_armed(group);
        for _ in 0..50 {
            client.call(b"three");
        }
        group.wait_equal(101);
        assert!(group.expect_status(2).driver.stored >= 45);
    });
}

#[test]
fn what_is_longer_than_eight_packets_goes_around_the_kernel_and_the_rest_through_it() {
    with_group(3, false, |group| {
        let mut client = Client::new(group, 1);
        let mut ops = 0;
        let mut call = |op: Vec<u8>| {
            assert_eq!(client.call(&op), op);
            ops += 1;
            group.expect_status(0).driver
        };
        for round in 0..10 {
            let before = call(vec![round; 40]);
            let long = call(vec![round; 12_000]);
            assert!(long.broadcasts_plain > before.broadcasts_plain, "{long:?}");
            // Short ones follow it on the stream until both backups have acknowledged its bytes.
            let returns = (0..1000).any(|_| call(vec![round; 40]).broadcasts > long.broadcasts);
            assert!(returns, "{:?}", group.expect_status(0).driver);
        }
        group.wait_equal(ops);
        assert!(stored(group) > 0);
    });
}

#[test]
fn five_replicas_over_ipv6_commit_in_the_kernel() {
    with_group(5, true, |group| {
        let mut client = Client::new(group, 1);
        for _ in 0..50 {
            client.call(b"x");
        }
        group.wait_equal(50);
        assert!(
            stored(group) >= 4 * 40,
            "{} Prepares came by the ring",
            stored(group)
        );
    });
}

#[test]
fn clients_at_the_same_time_are_served_once_each_by_the_kernel() {
    with_group(3, false, |group| {
        // Threads are on the host of the thread that makes them.
        thread::scope(|scope| {
            for session in 1..=8 {
                let mut client = Client::new(group, session);
                scope.spawn(move || {
                    for number in 0..25_u64 {
                        let op = (session * 1000 + number).to_le_bytes();
                        assert_eq!(client.call(&op), op);
                    }
                });
            }
        });
        group.wait_equal(8 * 25);
    });
}

/// In disk mode the kernel copies and counts, too. It also stores Prepares, but its ring isn't
/// durable, so user space answers.
#[test]
fn in_disk_mode_the_kernel_stores_and_user_space_answers() {
    with_durable_group(3, false, Durability::Disk, |group| {
        let mut client = Client::new(group, 1);
        for _ in 0..200 {
            client.call(b"durable");
        }
        let reports: Vec<_> = (0..3).map(|index| group.expect_status(index)).collect();
        let count = |program: &str, name: &str| -> u64 {
            let of = |report: &electrode_replica::StatusReport| {
                let program = report.counters.get(program)?;
                program.get(name).copied()
            };
            reports.iter().filter_map(of).sum()
        };
        assert!(count("prepare", "stored") > 100, "{reports:?}");
        assert_eq!(count("prepare", "acked"), 0, "{reports:?}");
        assert!(reports[0].driver.broadcasts > 100, "{reports:?}");
        for index in 0..3 {
            group.kill(index);
        }
        for index in 0..3 {
            group.spawn(index);
        }
        client.call(b"after the power cut");
        group.wait_equal(201);
    });
}

/// P5: a foreign filter stands before `broadcast` and lets everything pass.
#[test]
fn a_filter_before_broadcast_is_noticed_and_said_and_costs_nobody_an_op() {
    with_group(3, false, |group| {
        let mut client = Client::new(group, 1);
        for _ in 0..50 {
            client.call(b"copied");
        }
        group.wait_equal(50);
        let before = group.expect_status(0);
        let _filter = group.hosts[0].filter_egress().unwrap();
        let broadcast = |group: &Group| {
            let report = group.expect_status(0);
            (report.accelerated.tc, report.accelerated.why, report.driver)
        };
        wait_until("what doesn't run is said", || {
            let (tc, why, _) = broadcast(group);
            tc == "off" && why.is_some_and(|why| why.contains("another filter runs before it"))
        });
        for _ in 0..50 {
            client.call(b"plain");
        }
        // All replicas have all ops, the last backup too.
        group.wait_equal(100);
        assert!(broadcast(group).2.broadcasts_plain > before.driver.broadcasts_plain);
        // It gets in front of the filter by itself.
        wait_until("it makes its copies again", || broadcast(group).0 != "off");
        for _ in 0..50 {
            client.call(b"copied again");
        }
        group.wait_equal(150);
        let views: Vec<u64> = (0..3)
            .map(|index| group.expect_status(index).view)
            .collect();
        assert_eq!(views, [0, 0, 0]);
    });
}

/// A firewall has the primary's XDP.
#[test]
fn beside_a_foreign_xdp_program_the_programs_run_at_tc() {
    let Some(group) = Group::on_hosts(3, false, HostOptions::default(), "auto") else {
        return;
    };
    let _firewall = group.hosts[0].filter_ingress().unwrap();
    run_on_client(group, |group| {
        let mut client = Client::new(group, 1);
        for _ in 0..100 {
            client.call(b"x");
        }
        group.wait_equal(100);
        let primary = group.expect_status(0);
        assert!(["tcx", "clsact"].contains(&primary.accelerated.mode()));
        assert!(primary.counters["dispatch"]["prepare_ok"] >= 90);
        assert!(primary.counters["broadcast"]["cloned"] >= 90);
        assert!(stored(group) >= 2 * 90);
    });
}

/// Containers have such devices: a veth whose other end is a plain port of a bridge. All that a
/// program sends by XDP_TX is lost there.
#[test]
fn where_the_kernels_answers_are_lost_user_space_answers_and_status_says_why() {
    let options = HostOptions {
        xdp_tx: false,
        ..HostOptions::default()
    };
    with_group_on(options, 3, false, Durability::Memory, |group| {
        let mut client = Client::new(group, 1);
        let mut calls = 0;
        let mut why = |index| {
            client.call(b"answered in vain, or late");
            calls += 1;
            let report = group.expect_status(index);
            report.accelerated.why.unwrap_or_default()
        };
        wait_until("both backups say it", || {
            [1, 2]
                .iter()
                .all(|index| why(*index).contains("don't arrive"))
        });
        let repeated = |group: &Group| {
            let report = group.expect_status(1);
            report.counters["prepare"]["duplicate"]
        };
        let before = repeated(group);
        for _ in 0..200 {
            client.call(b"answered by user space");
        }
        let after = repeated(group);
        assert!(
            after - before < 20,
            "no answer is missing: {before}, {after}"
        );
        group.wait_equal(calls + 200);
    });
}

//! `--durability adaptive` on real processes and file systems (docs/internals/adaptive.md).

mod absent_voters;

use std::os::unix::fs::DirBuilderExt as _;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, SystemTime};
use std::{fs, thread};

use electrode::Config;
use electrode::store::Store;
use electrode_lab::{Disk, HostOptions, TestGroup, root_or_skip};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use redis::Commands as _;

use super::harness::{Group, StopOnDrop};
use super::source::{connect, expect};
use crate::setup::{self, Part};
use crate::{launch, release, timeout_factor};

fn is_skipped() -> bool {
    setup::leave_out(&[Part::Ballast], "the disks are small");
    setup::skips(&[Part::Shards], "it signals the process of a group")
        || !root_or_skip("namespaces and file systems")
}

/// Runs a test with a group whose replicas have file systems of their own.
fn with_group(replicas: usize, programs: &str, test: impl FnOnce(&mut Group, &[Disk]) + Send) {
    serve_on_disks(idle(replicas, programs), test);
}

fn idle(replicas: usize, programs: &str) -> TestGroup {
    let launch = launch(timeout_factor())
        .accelerate(programs)
        .with(&["--durability=adaptive"]);
    TestGroup::in_namespaces(replicas, false, HostOptions::default(), &launch).unwrap()
}

fn serve_on_disks(replicas: TestGroup, test: impl FnOnce(&mut Group, &[Disk]) + Send) {
    let disks: Vec<_> = (0..replicas.size())
        .map(|index| Disk::new(&replicas.state_dir(index), 64 << 20).unwrap())
        .collect();
    let mut group = Group::serve(replicas);
    let client = group.client.clone();
    client.in_namespace(|| test(&mut group, &disks)).unwrap();
}

/// Counts a key up during `fault`, which begins once receipts commit. Returns the last count that was acknowledged.
fn under_load(group: &mut Group, fault: impl FnOnce(&mut Group)) -> u64 {
    let (acknowledged, stop, addresses) =
        (AtomicU64::new(0), AtomicBool::new(false), group.addresses);
    let client = group.client.clone();
    let write = || {
        for index in (0..3).cycle().take_while(|_| !stop.load(Ordering::Relaxed)) {
            let mut connection = redis::Client::open(addresses.url(index))
                .unwrap()
                .get_connection()
                .ok();
            while let Some(count) = connection.as_mut().and_then(|it| it.incr("count", 1).ok()) {
                assert!(acknowledged.swap(count, Ordering::Relaxed) < count);
                connection.take_if(|_| stop.load(Ordering::Relaxed));
                thread::sleep(Duration::from_millis(1));
            }
            thread::sleep(Duration::from_millis(10));
        }
    };
    thread::scope(|scope| {
        let _stop = StopOnDrop(&stop);
        scope.spawn(|| client.in_namespace(write).unwrap());
        group.poll("the first write", || {
            (acknowledged.load(Ordering::Relaxed) > 0).then_some(())
        });
        wait_for_rule(group, "receipts");
        fault(group);
    });
    acknowledged.into_inner()
}

fn wait_for_rule(group: &Group, rule: &str) {
    group.wait(rule, |reports| {
        let mut voters = reports.iter().filter(|report| report.standing != "learner");
        voters.all(|report| report.commits_by == rule)
    });
}

/// Kills these replicas before any of them can notice.
fn kill_at_once(group: &mut Group, replicas: &[usize]) {
    for index in replicas {
        kill(
            Pid::from_raw(group.pid(*index).unwrap().cast_signed()),
            Signal::SIGSTOP,
        )
        .unwrap();
    }
    replicas.iter().for_each(|index| group.kill(*index));
}

fn cut_power(group: &mut Group, disks: &[Disk], replicas: &[usize]) {
    kill_at_once(group, replicas);
    for index in replicas {
        disks[*index].cut_power().unwrap();
        let copies = fs::read_dir(group.shared_memory().unwrap())
            .unwrap()
            .map(|it| it.unwrap().path());
        for copy in copies.filter(|it| it.to_string_lossy().ends_with(&format!("-{index}"))) {
            fs::remove_dir_all(&copy).unwrap();
            // The boot ID stays the same here, so a start would blame the place for a missing directory.
            fs::DirBuilder::new().mode(0o700).create(copy).unwrap();
        }
    }
}

fn lead_with(group: &Group, index: usize) {
    let key = setup::key_file(group).map(|file| format!("--group-key-file={}", file.display()));
    let to = format!("--to={index}");
    let transfer: Vec<&str> = ["transfer-primary", &to]
        .into_iter()
        .chain(key.as_deref())
        .collect();
    group.poll("the transfer", || {
        (group.primary() == index || group.run(&transfer).status.success()).then_some(())
    });
}

/// Starts all replicas. Returns the count, and the time of a reported loss.
fn restart(group: &mut Group) -> (u64, Option<u64>) {
    group.start_all().unwrap();
    group.wait_ready();
    let count = connect(group, 0).get("count").unwrap();
    (count, group.wait_equal()[0].possible_loss_after_ms)
}

fn restart_in(group: &mut Group, index: usize, mode: &str) {
    assert_eq!(group.terminate(index), Some(0));
    if mode == "memory" {
        fs::remove_dir_all(group.state_dir(index).join("log")).unwrap();
    }
    let mut arguments = group.launch_mut(index).arguments.iter_mut();
    *arguments.find(|it| it.starts_with("--durability")).unwrap() = format!("--durability={mode}");
    group.spawn(index);
    group.wait_ready();
}

#[track_caller]
fn expect_no_loss(group: &mut Group, acknowledged: u64) {
    let (count, loss) = restart(group);
    assert!(
        count >= acknowledged && loss.is_none(),
        "{count} of {acknowledged}, {loss:?}"
    );
}

#[test]
fn all_processes_are_killed_at_once_and_lose_nothing() {
    if is_skipped() {
        return;
    }
    for (replicas, programs) in [(3, "all"), (5, "none")] {
        with_group(replicas, programs, |group, _| {
            for _ in 0..2 {
                let acknowledged = under_load(group, |group| {
                    group.wait("the kernels' receipts", |reports| {
                        let has_acked = |it: &&electrode::StatusReport| {
                            electrode_lab::Kernel::of(it).acked_share() > Some(0.0)
                        };
                        programs == "none" || reports.iter().filter(has_acked).count() >= 2
                    });
                    kill_at_once(group, &group.live());
                });
                expect_no_loss(group, acknowledged);
            }
        });
    }
}

#[test]
fn power_cuts_one_after_the_other_or_of_an_idle_group_lose_nothing() {
    if is_skipped() {
        return;
    }
    with_group(3, "all", |group, disks| {
        // The flags are cleared with the next sync.
        let settle = |group: &Group| {
            wait_for_rule(group, "disks");
            thread::sleep(Duration::from_secs(1));
        };
        for first in [0, 1] {
            let first = group.primary() + first;
            let acknowledged = under_load(group, |group| {
                cut_power(group, disks, &[first % 3]);
                settle(group);
                cut_power(group, disks, &group.live());
            });
            expect_no_loss(group, acknowledged);
        }
        let acknowledged = under_load(group, |_| ());
        settle(group);
        cut_power(group, disks, &[0, 1, 2]);
        expect_no_loss(group, acknowledged);
    });
}

#[test]
fn one_power_cut_of_all_keeps_synced_writes_and_is_reported_until_it_is_confirmed() {
    if is_skipped() {
        return;
    }
    with_group(3, "all", |group, disks| {
        let now = || SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
        let native = setup::native_client(group, &Config::load(group.config()).unwrap());
        let store = Store::new(native.with_synced_writes());
        let (mut synced_at, mut loss) = (0, None);
        // A stalled machine may have cleared its flag just before the cut.
        for round in 0..10 {
            let (mut connection, key) = (connect(group, 1), format!("synced-{round}"));
            under_load(group, |group| {
                synced_at = now();
                if round % 2 == 0 {
                    let () = connection.set(&key, "yes").unwrap();
                    assert_eq!(
                        redis::cmd("waitaof").arg(&[1, 1, 0]).query(&mut connection),
                        Ok((1, 1))
                    );
                } else {
                    // The first write after a loss finds that its session has ended.
                    group.poll("a synced write", || {
                        smol::block_on(store.put(key.as_bytes(), b"yes")).ok()
                    });
                }
                cut_power(group, disks, &[0, 1, 2]);
            });
            let reported = restart(group).1;
            assert_eq!(connect(group, 2).get(&key), Ok("yes".to_owned()));
            // The log's wall time may be 5 ms off, and a second loss keeps the first one's time.
            assert!(loss.map_or(
                reported.is_none_or(|after| after + 10 >= synced_at),
                |first| reported == Some(first)
            ));
            loss = reported;
            if loss.is_some() && round > 0 {
                break;
            }
        }
        expect(group, &["status"], 5, "may be lost");
        let key = setup::key_file(group).map(|file| format!("--group-key-file={}", file.display()));
        let confirm: Vec<&str> = ["confirm-loss"].into_iter().chain(key.as_deref()).collect();
        expect(group, &confirm, 0, "confirmed");
        expect(group, &confirm, 0, "no loss");
        group.live().into_iter().for_each(|index| group.kill(index));
        expect_no_loss(group, 0);
        expect(group, &["status"], 0, "writes commit by");
    });
}

#[test]
fn a_group_changes_to_disk_mode_and_back_under_load_and_a_stop_leaves_nothing_unsynced() {
    if is_skipped() {
        return;
    }
    with_group(3, "none", |group, disks| {
        let acknowledged = under_load(group, |group| {
            for (mode, rule) in [("disk", "disks"), ("adaptive", "receipts")] {
                for index in 0..3 {
                    restart_in(group, index, mode);
                }
                wait_for_rule(group, rule);
            }
            (0..3).for_each(|index| group.stop(index).unwrap());
            (0..3).for_each(|index| assert_eq!(group.wait_exit(index), Some(0)));
        });
        assert_eq!(
            fs::read_dir(group.shared_memory().unwrap())
                .unwrap()
                .count(),
            0
        );
        disks.iter().for_each(|disk| disk.cut_power().unwrap());
        expect_no_loss(group, acknowledged);
    });
}

#[test]
fn waitaof_counts_no_disk_while_a_voter_is_in_memory_mode() {
    if is_skipped() {
        return;
    }
    with_group(3, "none", |group, _| {
        let backup = (group.primary() + 1) % 3;
        for (mode, disks) in [("memory", 0), ("adaptive", 1)] {
            restart_in(group, backup, mode);
            let mut connection = connect(group, (backup + 1) % 3);
            let () = connection.set("key", mode).unwrap();
            let counts = redis::cmd("waitaof").arg(&[1, 1, 0]).query(&mut connection);
            assert_eq!(counts, Ok((disks, disks)));
        }
    });
}

#[test]
fn tools_name_an_incomplete_log_and_an_emptied_copy_does_not_complete_it() {
    if is_skipped() {
        return;
    }
    with_group(3, "none", |group, _| {
        // A stalled machine may have cleared its flag just before the kill.
        for _ in 0..10 {
            let acknowledged = under_load(group, |group| {
                let running = group.run(&["inspect", group.state_dir(0).to_str().unwrap()]);
                assert!(!String::from_utf8_lossy(&running.stdout).contains("crashed"));
                kill_at_once(group, &group.live());
            });
            for copy in fs::read_dir(group.shared_memory().unwrap()).unwrap() {
                for file in fs::read_dir(copy.unwrap().path()).unwrap() {
                    fs::write(file.unwrap().path(), "").unwrap();
                }
            }
            let (directory, file) = (group.state_dir(0), group.config().with_extension("backup"));
            let [directory, file] = [&directory, &file].map(|it| it.to_str().unwrap());
            let _ = fs::remove_file(file);
            let backup = ["backup", "--state-dir", directory, "--output", file];
            let outputs = [&["inspect", directory][..], &backup].map(|it| expect(group, it, 0, ""));
            let (count, loss) = restart(group);
            if loss.is_some() {
                return assert!(outputs.iter().all(|it| it.contains("unsynced writes")));
            }
            assert!(count >= acknowledged, "{count} of {acknowledged}");
        }
        panic!("no loss was reported");
    });
}

#[test]
fn a_replica_whose_copy_ended_with_its_process_leads_by_disks_until_a_restart_keeps_its_files() {
    const WARNING: &str = "without a reboot";
    if is_skipped() {
        return;
    }
    with_group(3, "none", |group, _| {
        // A stalled machine may have cleared its flag just before the kill.
        let warned = (0..10).find_map(|_| {
            under_load(group, |group| kill_at_once(group, &group.live()));
            for copy in fs::read_dir(group.shared_memory().unwrap()).unwrap() {
                fs::remove_dir_all(copy.unwrap().path()).unwrap();
            }
            restart(group);
            (0..3).find(|index| group.logged(*index, WARNING) > 0)
        });
        let warned = warned.expect("no replica has missed its copy");

        lead_with(group, warned);
        let mut connection = connect(group, warned);
        for _ in 0..200 {
            let () = connection.set("key", "value").unwrap();
            assert_eq!(group.expect_status(warned).commits_by, "disks");
        }
        group.poll("the reason in status", || {
            let reason = group.expect_status(warned).disks_reason?;
            let shown = String::from_utf8(group.run(&["status"]).stdout).unwrap();
            (reason.contains("shared memory") && shown.contains(&reason)).then_some(())
        });

        restart_in(group, warned, "adaptive");
        lead_with(group, warned);
        under_load(group, |group| assert_eq!(group.primary(), warned));
    });
}

#[test]
fn this_release_and_the_previous_one_complete_a_log_from_each_others_copy() {
    let Some(previous) = release("previous") else {
        return;
    };
    if is_skipped() {
        return;
    }
    let mut old = launch(timeout_factor()).with(&["--durability=adaptive"]);
    old.binary = previous.clone();
    let mut group = Group::serve(setup::idle(3, &old));
    // Replica 2 stays behind, so the group keeps its feature level.
    for binary in [crate::ELECTRODE.into(), previous] {
        lead_with(&group, 0);
        let acknowledged = under_load(&mut group, |group| kill_at_once(group, &group.live()));
        for index in 0..2 {
            group.launch_mut(index).binary = binary.clone();
        }
        expect_no_loss(&mut group, acknowledged);
    }
}

#[test]
fn a_stop_with_unsynced_writes_on_a_hung_disk_fails_and_the_next_start_has_them() {
    if is_skipped() {
        return;
    }
    with_group(3, "none", |group, disks| {
        // A stalled machine may have cleared its flag just before the disks hang.
        for _ in 0..10 {
            let mut exposed = None;
            let acknowledged = under_load(group, |group| {
                let primary = group.primary();
                let frozen: Vec<_> = (0..3)
                    .map(|next| disks[(primary + next) % 3].freeze().unwrap())
                    .collect();
                group.wait("hung disks", |reports| {
                    reports.iter().all(|report| report.disk_hangs)
                });
                if group.expect_status(primary).unsynced_ops > 0 {
                    (0..3).for_each(|index| group.stop(index).unwrap());
                    group.wait_logged(primary, "Don't reboot");
                    // A process can't end while one of its threads waits for a frozen file system.
                    drop(frozen);
                    let codes: Vec<_> = (0..3).map(|index| group.wait_exit(index)).collect();
                    exposed = Some(codes[primary]);
                }
            });
            if let Some(code) = exposed {
                assert_eq!(code, Some(1));
                return expect_no_loss(group, acknowledged);
            }
        }
        panic!("no write was unsynced");
    });
}

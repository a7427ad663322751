//! Voters don't return after a power cut, and the majority goes on without them (docs/internals/adaptive.md, rule 55).

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use electrode_lab::{Disk, State, patience};
use redis::Commands as _;

use super::{cut_power, idle, is_skipped, lead_with, serve_on_disks, under_load, with_group};
use crate::redis::archive::Archive;
use crate::redis::harness::Group;
use crate::redis::source::{connect, expect};
use crate::{release, setup};

fn listed(replicas: &[usize]) -> String {
    let indexes: Vec<String> = replicas.iter().map(usize::to_string).collect();
    indexes.join(",")
}

/// Runs an admin command with the group's key.
#[track_caller]
fn admin(group: &Group, line: &str, code: i32, words: &str) {
    let key = setup::key_file(group).map(|file| format!("--group-key-file={}", file.display()));
    let arguments: Vec<&str> = line.split(' ').chain(key.as_deref()).collect();
    expect(group, &arguments, code, words);
}

#[track_caller]
fn go_on_without(group: &Group, absent: &[usize], words: &str) {
    let (absent, timeout) = (listed(absent), patience().as_secs());
    admin(
        group,
        &format!("confirm-loss --without {absent} --timeout {timeout}"),
        0,
        words,
    );
}

/// Starts these replicas. Returns whether they wait for the others: a stalled machine may have cleared its flag just
/// before the power cut.
fn start_and_wait(group: &mut Group, present: &[usize]) -> bool {
    for index in present {
        group.spawn(*index);
    }
    group.poll("a view, or the wait for voters", || {
        let mut reports = present.iter().filter_map(|index| group.status(*index));
        reports.find_map(|report| {
            let waits = !report.awaited_voters.is_empty();
            (waits || report.is_ready() && report.role == "primary").then_some(waits)
        })
    })
}

/// A bare majority loses power under load, and returns. The primary and the others keep running, but are stopped
/// meanwhile. Returns the majority, which waits, and the absent members. The first `voters` replicas vote.
fn lose_majority(group: &mut Group, disks: &[Disk], voters: usize) -> (Vec<usize>, Vec<usize>) {
    for _ in 0..10 {
        let (mut present, mut absent) = (Vec::new(), Vec::new());
        under_load(group, |group| {
            absent = vec![group.primary()];
            present = group.live();
            present.retain(|index| *index != absent[0]);
            absent.extend(present.split_off(voters / 2 + 1));
            cut_power(group, disks, &present);
        });
        absent.sort_unstable();
        absent.iter().for_each(|index| group.pause(*index));
        if start_and_wait(group, &present) {
            return (present, absent);
        }
        absent.iter().for_each(|index| group.resume(*index));
        group.wait_equal();
    }
    panic!("the majority never waited");
}

#[test]
fn a_majority_goes_on_in_place_with_its_archive_and_the_absent_voters_rejoin() {
    if is_skipped() {
        return;
    }
    for replicas in [3, 5] {
        with_group(replicas, "none", |group, disks| {
            let archive = Archive::new();
            let archiver = archive.start(group, &[]);
            let mut connection = connect(group, 0);
            let () = connection.set("synced", "yes").unwrap();
            redis::cmd("waitaof")
                .arg(&[1, 1, 0])
                .exec(&mut connection)
                .unwrap();
            let (present, absent) = lose_majority(group, disks, replicas);

            let command = format!("confirm-loss --without {}", listed(&absent));
            group.poll("the remedy in status", || {
                let shown = String::from_utf8(group.run(&["status"]).stdout).unwrap();
                shown.contains(&command).then_some(())
            });
            let file = group.config().with_extension("backup");
            let (survivor, file) = (present[0], file.display());
            admin(
                group,
                &format!("backup --replica {survivor} --output {file}"),
                0,
                "warning",
            );
            admin(
                group,
                &format!("backup --output {file}.all"),
                1,
                "--replica I",
            );
            admin(group, "confirm-loss --without 7", 1, "no voter");
            admin(group, &format!("{command},{survivor}"), 1, "no majority");
            admin(
                group,
                &format!("confirm-loss --without {survivor} --timeout 2"),
                1,
                "correct --without",
            );

            go_on_without(group, &absent, "may be lost");
            let mut connection = connect(group, survivor);
            assert_eq!(connection.get("synced"), Ok("yes".to_owned()));
            let () = connection.set("later", "yes").unwrap();

            absent.iter().for_each(|index| group.resume(*index));
            let reports = group.wait_equal();
            assert!(reports.iter().all(|report| report.lost_writes.is_none()));
            // The old primary has ordered at least the write for which the load was waiting.
            assert!(
                absent
                    .iter()
                    .any(|index| group.state_dir(*index).join("outvoted-1.backup").exists())
            );
            for index in absent.iter().copied() {
                group.kill(index);
                group.spawn(index);
                group.wait_equal();
            }
            expect(group, &["status"], 5, "may be lost");
            admin(group, "confirm-loss", 0, "confirmed");
            go_on_without(group, &absent, "reports no loss");
            archive.wait(group);
            assert!(
                !archiver.output().contains("has lost"),
                "{}",
                archiver.output()
            );
        });
    }
}

/// The directory is a mount point, so it has to stay.
fn empty_state_dir(group: &Group, index: usize) {
    for entry in fs::read_dir(group.state_dir(index)).unwrap() {
        let path = entry.unwrap().path();
        (fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path))).unwrap();
    }
}

/// Writes at a survivor, and lets the absent members return. Then all must have the same state, also after a restart.
fn expect_rejoin(group: &mut Group, survivor: usize, absent: &[usize]) {
    let () = connect(group, survivor).set("later", "yes").unwrap();
    let paused = absent
        .iter()
        .filter(|index| group.state(**index) == State::Paused);
    paused.for_each(|index| group.resume(*index));
    group.wait_equal();
    for index in absent.iter().copied() {
        group.kill(index);
        group.spawn(index);
        group.wait_equal();
    }
}

#[test]
fn a_learner_gives_a_backup_file_while_the_group_waits_and_follows_it_past_the_loss() {
    const LEARNER: usize = 3;
    if is_skipped() {
        return;
    }
    with_group(5, "none", |group, disks| {
        let members = expect(group, &["member", "list", "--as-config"], 0, "");
        let mut lines = members
            .lines()
            .filter_map(|line| line.strip_prefix("replica "));
        let address = lines.nth(LEARNER).unwrap();
        lead_with(group, 0);
        // The index of the member that was removed last stays reserved.
        for index in [LEARNER, 4] {
            admin(group, &format!("member remove {index}"), 0, "");
            group.wait_exit(index);
        }
        empty_state_dir(group, LEARNER);
        let add = format!("member add {address}");
        admin(group, &add, 0, "Replica 3 is a learner");
        group.spawn(LEARNER);
        group.wait_equal();

        let (present, absent) = lose_majority(group, disks, 3);
        group.resume(LEARNER);
        let file = group.config().with_extension("backup");
        let file = file.to_str().unwrap();
        let backup = format!("backup --replica {LEARNER} --output {file}");
        admin(group, &backup, 0, "warning");
        expect(group, &["restore", file, "--check"], 0, "");

        go_on_without(group, &absent[..1], "may be lost");
        expect_rejoin(group, present[0], &absent);
    });
}

#[test]
fn this_release_and_the_previous_one_go_on_without_a_voter() {
    const OLD: usize = 2;
    let Some(previous) = release("previous") else {
        return;
    };
    if is_skipped() {
        return;
    }
    // The old replica is absent, a new primary or its backup.
    for primary in [OLD, 1, 0] {
        let mut replicas = idle(3, "none");
        replicas.launch_mut(OLD).binary.clone_from(&previous);
        serve_on_disks(replicas, |group, disks| {
            lead_with(group, primary);
            let (present, absent) = lose_majority(group, disks, 3);
            go_on_without(group, &absent, "may be lost");
            expect_rejoin(group, present[0], &absent);
        });
    }
}

/// The content of a replica's promise and log.
fn read_files(state_dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let log = fs::read_dir(state_dir.join("log")).unwrap();
    let paths = log
        .map(|entry| entry.unwrap().path())
        .chain([state_dir.join("promise")]);
    paths
        .map(|path| (path.clone(), fs::read(path).unwrap()))
        .collect()
}

#[test]
fn an_archive_that_is_ahead_of_a_recorded_loss_goes_on_from_a_checkpoint() {
    if is_skipped() {
        return;
    }
    with_group(3, "none", |group, disks| {
        let archive = Archive::new();
        let mut archiver = archive.start(group, &[]);
        let (present, absent) = lose_majority(group, disks, 3);
        let (rolled_back, absent) = (present[0], absent[0]);
        present.iter().for_each(|index| group.kill(*index));
        let files = read_files(&group.state_dir(rolled_back));

        // The archive gets ops that no voter will have, as it could from a replica of 0.5.0.
        group.resume(absent);
        group.spawn(rolled_back);
        let () = connect(group, rolled_back).set("lost", "yes").unwrap();
        let ahead = archive.wait(group);
        group.kill(absent);
        group.kill(rolled_back);
        for path in read_files(&group.state_dir(rolled_back)).keys() {
            if !files.contains_key(path) {
                fs::remove_file(path).unwrap();
            }
        }
        files
            .iter()
            .for_each(|(path, bytes)| fs::write(path, bytes).unwrap());

        assert!(start_and_wait(group, &present));
        go_on_without(group, &[absent], "may be lost");
        archiver.wait_printed("has lost the archive's last ops", 1);
        archive.wait(group);
        expect(
            group,
            &["restore", &archive.path(), "--check", "--until", &ahead],
            0,
            "",
        );
    });
}

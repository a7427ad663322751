//! The `electrode` command of the previous release against an upgraded group. Operators' jobs often get a new release last.

use std::collections::BTreeSet;
use std::fs;

use redis::Commands as _;

use super::harness::Group;
use super::source::{Background, call, connect, expect};
use crate::setup::{self, Part};
use crate::{ELECTRODE, launch, release, timeout_factor};

/// The subcommands that use no running group. `replica` serves in a mixed one.
const WITHOUT_GROUP: [&str; 7] = [
    "completions",
    "demo",
    "dev",
    "dump",
    "keygen",
    "man",
    "replica",
];

/// Each line with its exit code and some words of its output. `@` is a directory for files.
const LINES: &[(&str, i32, &str)] = &[
    ("check", 0, ""),
    ("wait-normal --all", 0, ""),
    ("status", 0, "primary"),
    ("status --json", 0, "\"commit\""),
    ("doctor", 0, ""),
    ("client put key old", 0, ""),
    ("client cas key old new", 0, ""),
    ("client append key er", 0, ""),
    ("client get key", 0, "newer"),
    ("client take numbers 3", 0, "1"),
    ("client scan ke", 0, "newer"),
    ("client count ke", 0, "1"),
    ("client delete key", 0, ""),
    ("bench --requests 20", 0, "p99"),
    ("lock job -- true", 0, ""),
    ("config set maxmemory-policy allkeys-lru", 0, ""),
    ("config get maxmemory-policy", 0, "allkeys-lru"),
    ("users set web on", 0, ""),
    ("users list", 0, "web"),
    ("users delete web", 0, ""),
    ("member list", 0, "voter"),
    ("member add 127.0.0.1:9", 0, "Replica 3 is a learner"),
    ("member remove 3", 0, ""),
    ("transfer-primary", 0, ""),
    ("confirm-loss", 0, "no loss"),
    // `cluster::machines::upgrade` runs it against a cluster.
    ("cluster check", 2, "no `cluster` line"),
    ("backup --output @/old.backup", 0, ""),
    ("import @/before.rdb --replace", 0, ""),
];

/// The lines that read the group's data, and so may fail. Then the upgrade notes have to name their subcommand.
const READERS: [&str; 4] = [
    "export --output @/after.rdb",
    "restore @/old.backup --rdb @/backup.rdb",
    "restore @/archive --rdb @/archive.rdb",
    "inspect @/state",
];

/// The first section of the upgrade notes, which is about the previous release.
fn upgrade_notes() -> String {
    let page = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../docs/operating/maintenance.md"
    );
    let page = fs::read_to_string(page).unwrap();
    page.split("\n### From ").nth(1).unwrap().to_owned()
}

#[test]
fn each_one_works_with_an_upgraded_group_or_is_in_the_upgrade_notes() {
    let Some(previous) = release("previous") else {
        return;
    };
    if setup::skips(&[Part::Shards], "it reads the directory of one group") {
        return;
    }
    setup::leave_out(&[Part::Ballast], "it compares all keys");
    let mut old = launch(timeout_factor());
    old.binary.clone_from(&previous);
    let mut group = Group::serve(setup::idle(3, &old));
    let files = tempfile::tempdir().unwrap();
    let words_of = |line: &str| -> Vec<String> {
        let line = line.replace('@', files.path().to_str().unwrap());
        line.split(' ').map(Into::into).collect()
    };
    let run = |group: &Group, line: &str, code: i32, printed: &str| {
        let words = words_of(line);
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        expect(group, &words, code, printed)
    };
    call::<()>(&mut connect(&group, 0), "set before 1 ex 1000");
    run(&group, "export --output @/before.rdb", 0, "");

    let epoch = group.wait_ready()[0].epoch;
    for replica in 0..3 {
        assert_eq!(group.terminate(replica), Some(0));
        group.launch_mut(replica).binary = ELECTRODE.into();
        group.spawn(replica);
        group.wait_ready();
    }
    group.wait("the level", |all| all.iter().all(|one| one.epoch > epoch));
    // Commands run with the binary of replica 0's next start.
    group.launch_mut(0).binary = previous;

    let archive = files.path().join("archive");
    let mut archiver = Background::start(&group, &["archive", archive.to_str().unwrap()]);
    archiver.wait_printed("saved a checkpoint", 1);
    let mut watch = Background::start(&group, &["watch", "watched"]);
    group.poll("a change in the watch", || {
        let () = connect(&group, 0).set("watched", "yes").unwrap();
        watch.output().contains("yes").then_some(())
    });
    watch.wait_printed("watched", 1);
    for (line, code, printed) in LINES {
        run(&group, line, *code, printed);
    }

    let stopped = group.backups()[0];
    assert_eq!(group.terminate(stopped), Some(0));
    std::os::unix::fs::symlink(group.state_dir(stopped), files.path().join("state")).unwrap();
    for line in READERS {
        let words = words_of(line);
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let output = group.run(&words);
        assert!(
            output.status.success()
                || upgrade_notes().contains(&format!("electrode {}`", words[0])),
            "{line} fails, and maintenance.md doesn't name it: {output:?}"
        );
    }

    let help = run(&group, "--help", 0, "Commands:");
    let rows = help.split("Commands:\n").nth(1).unwrap().lines();
    let names = rows.filter_map(|row| row.strip_prefix("  ")?.split(' ').next());
    let all: BTreeSet<&str> = names.filter(|name| !name.is_empty()).collect();
    let lines = LINES.iter().map(|line| line.0).chain(READERS);
    let names = lines.filter_map(|line| line.split(' ').next());
    let covered = names.chain(WITHOUT_GROUP).chain(["archive", "watch"]);
    assert_eq!(all, covered.collect(), "the test lacks a subcommand");

    // The files of the old commands have the data.
    group.launch_mut(0).binary = ELECTRODE.into();
    run(
        &group,
        "restore @/old.backup --rdb @/1.rdb --match before",
        0,
        "1 key",
    );
    run(
        &group,
        "restore @/archive --rdb @/2.rdb --match watched",
        0,
        "1 key",
    );
}

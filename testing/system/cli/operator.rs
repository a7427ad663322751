//! The commands of a running group's operator, against real replicas with the set-up.

use serde_json::Value;

use crate::redis::harness::Group;
use crate::redis::source::expect;
use crate::setup::{self, Part};

/// With two shards, each has one of them.
const KEYS: [&str; 2] = ["a", "b"];

#[track_caller]
fn prints(group: &Group, line: &str, words: &str) {
    let line: Vec<_> = line.split(' ').chain(["--timeout=120"]).collect();
    expect(group, &line, 0, words);
}

#[test]
fn data_settings_and_users_are_changed_and_outlast_a_rolling_restart() {
    let mut group = Group::spread();
    for key in KEYS {
        prints(&group, &format!("client put {key} value-{key}"), "");
    }
    prints(&group, "config set read-leases yes", "");
    prints(&group, "users set web on >password ~* +@read", "");
    for replica in 0..3 {
        assert_eq!(group.terminate(replica), Some(0));
        group.spawn(replica);
        prints(&group, "wait-normal --all", "");
    }
    prints(&group, "config get", "read-leases yes\n");
    prints(&group, "member list", "2   voter");
    for key in KEYS {
        prints(
            &group,
            &format!("client get {key}"),
            &format!("value-{key}"),
        );
    }
    prints(&group, "users list", "user web on");
    prints(&group, "client scan a", "value-a");
    prints(&group, "client count a", "1");
    let next = group.backups()[0];
    group.poll("the transfer", || {
        let is_done = group
            .run(&["transfer-primary", "--to", &next.to_string()])
            .status
            .success();
        // The primaries of shards may have spread again.
        (is_done && group.primary() == next).then_some(())
    });
}

#[test]
fn status_and_doctor_find_that_the_group_follows_the_checklist() {
    if !setup::needs(&[Part::Key], "a trial follows no checklist") {
        return;
    }
    let group = Group::spread();
    group.poll("a healthy group", || {
        group.run(&["status"]).status.success().then_some(())
    });
    let key = setup::key_file(&group).unwrap();
    group.poll("the checklist", || {
        let output = group.run(&[
            "doctor",
            "--json",
            "--group-key-file",
            key.to_str().unwrap(),
        ]);
        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        let findings = report["findings"].as_array()?;
        let is_ok = |subject| {
            findings
                .iter()
                .any(|it| it["subject"] == subject && it["verdict"] == "ok")
        };
        ["durability", "group key", "encryption", "Redis users"]
            .into_iter()
            .all(is_ok)
            .then_some(())
    });
}

#[test]
fn an_export_is_imported_and_a_backup_file_is_restored() {
    let mut group = Group::spread();
    let [export, backup] =
        ["export", "backup"].map(|name| group.lab.scratch().join(name).display().to_string());
    let for_keys = |group: &Group, line: &str, words| {
        KEYS.iter()
            .for_each(|key| prints(group, &line.replace("KEY", key), words));
    };
    for_keys(&group, "client put KEY saved", "");
    prints(&group, &format!("export --output {export}"), "keys");
    for_keys(&group, "client delete KEY", "");
    prints(&group, &format!("import --only-missing {export}"), "added");
    prints(&group, &format!("backup --output {backup}"), "the state");
    for_keys(&group, "client put KEY later", "");
    for replica in 0..3 {
        group.kill(replica);
        let directory = group.state_dir(replica);
        std::fs::remove_dir_all(&directory).unwrap();
        expect(
            &group,
            &[
                "restore",
                &backup,
                "--state-dir",
                directory.to_str().unwrap(),
            ],
            0,
            "a new",
        );
    }
    group.start_all().unwrap();
    for_keys(&group, "client get KEY", "saved");
}

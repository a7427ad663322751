//! Old copies of a state directory (protocol.md, rules 24, 42 and 43).

use super::*;

/// All replicas are down. Only replica 0 has the key `later`: 1 is back at an old copy, and 2 was away.
fn rolled_back() -> Option<TestGroup> {
    if setup::skips(&[Part::Shards], "it copies the files of one group") {
        return None;
    }
    let mut group = started(3, DISK);
    let (state_dir, copy) = (group.state_dir(1), directory(&group).join("copy"));
    let has_birth_times = state_dir.metadata().unwrap().created().is_ok();
    electrode_testkit::require(has_birth_times, "the file system records no birth times")
        .then_some(())?;
    group.kill(2);
    group.kill(1);
    std::fs::create_dir_all(copy.join("log")).unwrap();
    let log = std::fs::read_dir(state_dir.join("log")).unwrap();
    let log = log.map(|entry| Path::new("log").join(entry.unwrap().file_name()));
    for name in log.chain([PathBuf::from("promise")]) {
        std::fs::copy(state_dir.join(&name), copy.join(&name)).unwrap();
    }
    group.spawn(1);
    put(&group, "later", "v");
    // An idle replica's probes bring the commit number in its marker up to date.
    let writes = group.wait_equal()[0].driver.disk_writes;
    group.wait("a probe", |all| all[0].driver.disk_writes > writes);
    group.kill(1);
    group.terminate(0);
    std::fs::remove_dir_all(&state_dir).unwrap();
    std::fs::rename(copy, state_dir).unwrap();
    Some(group)
}

#[test]
fn a_copy_waits_for_the_replica_with_the_later_writes_at_every_start() {
    let Some(mut group) = rolled_back() else {
        return;
    };
    for _ in 0..2 {
        kill_all(&mut group);
        group.spawn(1);
        group.spawn(2);
        group.wait("both vote, and start no view", |all| {
            let reason = all[0].reason.as_deref().unwrap_or_default();
            reason.contains("2 of 2 votes; its log is a copy")
        });
    }
    group.spawn(0);
    assert_eq!(get(&group, "later"), "v");
    group.wait_equal();
}

#[test]
fn a_group_that_has_lost_writes_is_not_healthy_until_the_loss_is_confirmed() {
    let Some(mut group) = rolled_back() else {
        return;
    };
    std::fs::write(group.state_dir(1).join("log/trust"), "").unwrap();
    group.spawn(1);
    group.spawn(2);
    put(&group, "other", "v");
    // Replica 0 then returns from an earlier view, whichever it had reached.
    for _ in 0..3 {
        ok(&group, &["transfer-primary"]);
    }
    let file = group.state_dir(0).join("lost-writes");
    let status_exits_with = |group: &TestGroup, code| {
        group.poll("the exit code of status", || {
            Some(group.run(&["status"])).filter(|output| output.status.code() == Some(code))
        })
    };
    group.spawn(0);
    group.wait_logged(0, "saved the outvoted state");
    group.wait_equal();
    group.kill(0);
    group.spawn(0);
    let shown = String::from_utf8(status_exits_with(&group, 5).stdout).unwrap();
    assert!(shown.contains(text(&file)), "{shown}");
    std::fs::remove_file(file).unwrap();
    status_exits_with(&group, 0);
}

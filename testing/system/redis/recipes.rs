//! The recipes for moving in, for undoing a mistake and for a restore, run as they are printed.

use super::archive::Archive;
use super::harness::Group;
use super::source::{DEBIAN, Source, call, expect};
use crate::recovery::recipes::follow_on;
use crate::setup::{self, Part, manual};

#[test]
fn move_from_redis() {
    setup::leave_out(&[Part::Ballast], "only an empty group can follow a server");
    let group = Group::spread();
    let Some(source) = Source::start(&group, DEBIAN, 0, &[]) else {
        return;
    };
    call::<()>(&mut source.connect(), "debug populate 1000");
    let _shell = follow_on(
        "import-export.md",
        &group,
        "Move from Redis",
        &[("SOURCE", &source.url())],
    );
    let mut ours = group.redirected();
    assert_eq!(ours.call::<u64>("del key:0"), 1);
    let export = group.lab.scratch().join("export").display().to_string();
    expect(
        &group,
        &["export", "--timeout=120", "--output", &export],
        0,
        ": 999 keys",
    );
}

#[test]
fn move_in_and_back_to_redis() {
    if setup::skips(&[Part::Shards], "each shard needs its own follower") {
        return;
    }
    setup::leave_out(&[Part::Ballast], "only an empty group can follow a server");
    let group = Group::start();
    let Some(source) = super::followers::follower(&group, DEBIAN, 0) else {
        return;
    };
    let (url, mut redis) = (source.url(), source.connect());
    call::<()>(&mut redis, "debug populate 1000");
    let (host, port) = (
        group.hosts[1].ip().to_string(),
        setup::RESP_PORT.to_string(),
    );
    let variables = [("SOURCE", &*url), ("HOST", &host), ("PORT", &port)];
    let page = "import-export.md";
    let _shells =
        ["Move from Redis", "Move back to Redis"].map(|it| follow_on(page, &group, it, &variables));
    super::followers::wait_linked(&mut redis);
    group.redirected().call::<()>("set last write");
    let cut_over = &manual::blocks(page, "Move back to Redis")[1];
    let cut_over = manual::replaced(cut_over, "--cut-over", "--timeout 120 --cut-over");
    let mut shell = manual::shell(&cut_over, group.config().parent().unwrap());
    super::jobs::succeeds(
        shell
            .envs(variables)
            .envs(group.launch(0).environment.clone()),
    );
    assert_eq!(call::<u64>(&mut redis, "del last key:0"), 2);
    assert_eq!(call::<u64>(&mut redis, "dbsize"), 999);
}

#[test]
fn undo_a_flushall() {
    let (group, archive) = (Group::spread(), Archive::new());
    let (mut ours, _process) = (group.redirected(), archive.start(&group, &[]));
    archive.wait(&group);
    for command in ["set a old", "set b old", "set c old"] {
        ours.call::<()>(command);
    }
    // A cluster's client flushes each shard, here the second one first.
    for key in ["a", "b"] {
        ours.run::<()>(key, &redis::cmd("flushall"));
    }
    ours.call::<()>("set b new");
    assert!(!ours.call::<bool>("exists c"));
    archive.wait(&group);
    let _shell = follow_on(
        "backups.md",
        &group,
        "Undo a FLUSHALL",
        &[("ARCHIVE", &archive.path())],
    );
    assert_eq!(
        ["get a", "get b", "get c"].map(|line| ours.call::<String>(line)),
        ["old", "new", "old"]
    );
}

#[test]
fn restore_a_production_group() {
    let (mut group, archive) = (Group::spread(), Archive::new());
    let (mut ours, archiver) = (group.redirected(), archive.start(&group, &[]));
    for key in ["a", "b"] {
        ours.call::<()>(&format!("set {key} archived"));
    }
    archive.wait(&group);
    drop(archiver);
    ours.call::<()>("set a later");
    (0..3).for_each(|replica| group.kill(replica));

    let (blocks, scratch) = (manual::blocks("backups.md", "Restore"), group.lab.scratch());
    let run = |commands: &str| {
        // The test stops and starts the processes itself.
        let commands = commands.replace("systemctl ", ": ");
        let output = manual::shell(&commands, scratch).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    let written = "/var/lib/private/electrode-archive";
    run(&manual::replaced(&blocks[1], written, &archive.path()));
    for (replica, source) in [&*archive.path(), "latest.backup", "latest.backup"]
        .into_iter()
        .enumerate()
    {
        let commands = manual::replaced(&blocks[0], "$SOURCE", source);
        let state_dir = group.state_dir(replica).display().to_string();
        run(&manual::replaced(
            &commands,
            "/var/lib/private/electrode",
            &state_dir,
        ));
    }
    group.start_all().unwrap();
    for key in ["a", "b"] {
        expect(
            &group,
            &["client", "--timeout=120", "get", key],
            0,
            "archived",
        );
    }
    expect(
        &group,
        &["archive", &archive.path()],
        1,
        "needs a new directory",
    );
    archive
        .start(&group, &["--renew"])
        .wait_printed("a new archive begins", 1);
    assert_eq!(archive.files("replaced-").len(), 1);
}

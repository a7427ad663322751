//! One archive for a whole cluster.

use std::time::UNIX_EPOCH;

use electrode_lab::wait_until;

use super::data::{KEYS, expect_keys, restore};
use super::harness::{Cluster, configure, lines, stopped};
use crate::redis::harness::Group;
use crate::redis::source::{Background, expect};

#[test]
fn every_moment_of_a_move_is_restored_with_all_keys() {
    let (directory, mut cluster) = (
        tempfile::tempdir().unwrap(),
        Cluster::start(&["slots=0-16383"], &[]),
    );
    let path = |name: &str| directory.path().join(name).to_str().unwrap().to_owned();
    let (archive, file, backups, mut client) = (
        path("archive"),
        path("dump.rdb"),
        path("backups"),
        cluster.client(),
    );
    let mut writes = redis::pipe();
    (0..KEYS).for_each(|it| _ = writes.set(format!("key:{it}"), it));
    writes.exec(&mut super::connect(&cluster[0], 0)).unwrap();
    let mut archiver = Background::start(&cluster[0], &["archive", &archive, "--cluster"]);
    archiver.wait_printed("shard 0: saved a checkpoint", 1);
    expect(
        &cluster[0],
        &["archive", &archive],
        1,
        "another `electrode archive` writes it",
    );

    // The archiver's file never gets the new line.
    let new = stopped(&[]);
    configure(
        &new,
        &lines("test", [(&*cluster[0], "slots=0-16383"), (&new, "")]),
    );
    cluster.0.push(Group::serve(new));
    let timeout = electrode_lab::patience().as_secs().to_string();
    expect(
        &cluster[1],
        &["cluster", "add", "1", "--timeout", &timeout],
        0,
        "slots have moved",
    );
    archiver.wait_printed("shard 1: saved a checkpoint", 1);
    cluster.expect_move(1, 0, 9000..=16383);
    let now = || u64::try_from(UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap();
    let (began, _, ended) = (now(), cluster.expect_move(0, 1, 0..=8191), now());
    wait_until("a later moment", || now() > ended + 10);
    client.call::<()>("set last 1");
    let moment = |ms: u64| format!("@{}.{:03}", ms / 1000, ms % 1000);
    wait_until("the archive", || {
        let listed = cluster[0]
            .run(&["archive", &archive, "--list", "--match", "last"])
            .stdout;
        !listed.is_empty()
            && cluster[0]
                .run(&["restore", &archive, "--check", "--until", &moment(ended)])
                .status
                .success()
    });
    drop(archiver);
    for ms in (0..=12).map(|it| began + it * (ended - began) / 12) {
        expect(
            &cluster[0],
            &["restore", &archive, "--until", &moment(ms), "--rdb", &file],
            0,
            "dump.rdb: 300 keys",
        );
    }
    expect(
        &cluster[0],
        &["restore", &archive, "--rdb", &file],
        0,
        "dump.rdb: 301 keys",
    );
    for (until, words) in [
        ("17", "give --until a time"),
        ("@1", "the archive starts at"),
        (&moment(now() + 9000), "lacks that moment"),
    ] {
        expect(
            &cluster[0],
            &["restore", &archive, "--check", "--until", until],
            1,
            words,
        );
    }
    expect(&cluster[0], &["archive", &archive], 1, "give --cluster");

    let middle = moment(began.midpoint(ended));
    expect(
        &cluster[0],
        &[
            "restore", &archive, "--until", &middle, "--output", &backups,
        ],
        0,
        "ms apart",
    );
    drop(cluster);
    let groups = vec![stopped(&[]), stopped(&[])];
    let backup = |shard: usize| {
        directory
            .path()
            .join(format!("backups/shard-{shard}.backup"))
    };
    (groups.iter().enumerate()).for_each(|(shard, group)| restore(group, &backup(shard)));
    let restored = Cluster::of(groups, &["", ""]);
    expect_keys(&restored);
    expect(&restored[0], &["cluster", "check"], 0, "one owner");
    std::fs::remove_file(backup(1)).unwrap();
    expect(
        &restored[0],
        &["restore", &backups, "--check"],
        1,
        "a shard's files are missing",
    );
}

#[test]
fn a_replaced_shard_is_archived_and_a_cluster_that_starts_again_empty_is_not() {
    let (directory, mut cluster) = (
        tempfile::tempdir().unwrap(),
        Cluster::start(&super::ONE_FULL, &[]),
    );
    let [archive, file] =
        ["archive", "dump.rdb"].map(|name| directory.path().join(name).display().to_string());
    cluster.client().call::<()>("set key kept");
    let command = ["archive", &archive, "--cluster"];
    let mut archiver = Background::start(&cluster[0], &command);
    archiver.wait_printed("saved a checkpoint", 2);
    let start_empty = |groups: &mut [Group]| {
        for group in groups.iter_mut() {
            for replica in 0..3 {
                group.kill(replica);
                std::fs::remove_dir_all(group.state_dir(replica)).unwrap();
            }
        }
        groups
            .iter_mut()
            .for_each(|group| group.start_all().unwrap());
    };
    start_empty(&mut cluster.0[1..]);
    archiver.wait_printed("shard 1: saved a checkpoint", 2);

    start_empty(&mut cluster.0);
    archiver.expect_end(1, "needs a new directory");
    // Its unit starts it again.
    expect(&cluster[0], &command, 1, "needs a new directory");
    expect(
        &cluster[0],
        &["restore", &archive, "--rdb", &file],
        0,
        "dump.rdb: 1 keys",
    );
}

//! Backup, restore, export and import of a whole cluster.

use std::path::Path;

use electrode_lab::TestGroup;

use super::harness::{Cluster, ask, stopped};
use crate::redis::source::{LIBRARY, expect};

const KEYS: u32 = 300;

fn expect_keys(cluster: &Cluster) {
    let mut client = cluster.client();
    (0..KEYS).for_each(|it| assert_eq!(client.call::<u32>(&format!("get key:{it}")), it));
    assert_eq!(
        cluster
            .iter()
            .map(|it| ask::<u32>(it, "dbsize"))
            .sum::<u32>(),
        KEYS
    );
}

fn restore(group: &TestGroup, file: &Path) {
    for replica in 0..3 {
        let directory = group.state_dir(replica);
        expect(
            group,
            &[
                "restore",
                file.to_str().unwrap(),
                "--state-dir",
                directory.to_str().unwrap(),
            ],
            0,
            "new group",
        );
    }
}

#[test]
fn a_cluster_is_restored_exported_and_imported_with_the_slots_that_have_moved() {
    let (directory, cluster) = (tempfile::tempdir().unwrap(), Cluster::start(&["", ""], &[]));
    let (backups, file) = (
        directory.path().join("backups"),
        directory.path().join("dump.rdb"),
    );
    let (mut client, file) = (cluster.client(), file.to_str().unwrap());
    (0..KEYS).for_each(|it| client.call::<()>(&format!("set key:{it} {it}")));
    for group in cluster.iter() {
        let mut connection = super::connect(group, 0);
        redis::cmd("function")
            .arg("load")
            .arg(LIBRARY)
            .exec(&mut connection)
            .unwrap();
    }
    cluster.expect_move(0, 1, 2000..=8191);
    let backup = ["backup", "--cluster", "--output", backups.to_str().unwrap()];
    expect(&cluster[1], &backup, 0, "shard-1.backup: the state");
    expect(&cluster[1], &backup, 2, "exists: name a new directory");
    expect(
        &cluster[0],
        &["export", "--output", file],
        0,
        "300 keys, from 2 shards",
    );
    drop(cluster);

    let groups = vec![stopped(&[]), stopped(&[])];
    for (shard, group) in groups.iter().enumerate() {
        restore(group, &backups.join(format!("shard-{shard}.backup")));
    }
    let restored = Cluster::of(groups, &["", ""]);
    expect_keys(&restored);
    assert!(ask::<String>(&restored[0], "cluster nodes").contains("connected 0-1999\n"));
    restored.expect_move(1, 0, 9000..=16383);
    for group in restored.iter() {
        ask::<()>(group, "flushall");
        ask::<()>(group, "function flush");
    }
    expect(&restored[0], &["import", file], 0, "imported 300 keys");
    expect_keys(&restored);
    assert!(
        restored
            .iter()
            .all(|it| ask::<u8>(it, "fcall_ro seven 0") == 7)
    );
    expect(
        &restored[0],
        &["import", "--only-missing", file],
        0,
        "added 0 keys",
    );
}

#[test]
fn a_group_from_an_old_backup_gives_up_the_slots_that_have_left_it() {
    let (directory, mut cluster) = (
        tempfile::tempdir().unwrap(),
        Cluster::start(&super::ONE_FULL, &[]),
    );
    let (file, mut client) = (directory.path().join("backup"), cluster.client());
    (0..KEYS).for_each(|it| client.call::<()>(&format!("set key:{it} old")));
    expect(
        &cluster[0],
        &["backup", "--output", file.to_str().unwrap()],
        0,
        "the state",
    );
    cluster.expect_move(0, 1, 0..=16383);
    (0..KEYS).for_each(|it| client.call::<()>(&format!("set key:{it} {it}")));
    let lost = &mut cluster.0[0];
    for replica in 0..3 {
        lost.kill(replica);
        std::fs::remove_dir_all(lost.state_dir(replica)).unwrap();
    }
    restore(lost, &file);
    lost.start_all().unwrap();
    lost.wait_ready();
    // It has to wait for the other group, and must not answer from the backup.
    expect_keys(&cluster);
    cluster.wait_agreed();
    cluster.expect_move(1, 0, 0..=16383);
    expect_keys(&cluster);
}

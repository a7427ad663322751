//! Backup, restore, export and import of a whole cluster.

use std::net::UdpSocket;
use std::path::Path;
use std::process::Stdio;

use electrode_lab::{TestGroup, wait_until};

use super::harness::{Cluster, ask, configure, error_of, lines, stopped, wait_shown};
use crate::Running;
use crate::redis::followers::{cut_over, follow, follower};
use crate::redis::harness::Group;
use crate::redis::source::{DEBIAN, LIBRARY, call, expect};
use crate::setup::RESP_PORT;

pub(super) const KEYS: u32 = 300;

pub(super) fn expect_keys(cluster: &Cluster) {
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

pub(super) fn restore(group: &TestGroup, file: &Path) {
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
fn an_empty_replacement_takes_no_write_for_the_slots_of_others() {
    let mut cluster = Cluster::start(&["", ""], &[]);
    let lost = &mut cluster.0[0];
    for replica in 0..3 {
        lost.kill(replica);
        std::fs::remove_dir_all(lost.state_dir(replica)).unwrap();
    }
    // They wait for the new group, and ask it first.
    let put = |value: u8| {
        Running::start(
            lost.electrode("client")
                .args(["--timeout", "60", "put", "a", &value.to_string()])
                .stdout(Stdio::null()),
        )
    };
    let puts: Vec<_> = (0..6).map(put).collect();
    lost.start_all().unwrap();
    let script = redis::cmd("eval")
        .arg("return redis.call('set', 'a', 9)")
        .arg(0)
        .clone();
    wait_until("the script's refusal", || {
        let connection = redis::Client::open(lost.addresses.url(0))
            .unwrap()
            .get_connection();
        connection.is_ok_and(|mut it| {
            !matches!(
                script.exec(&mut it).unwrap_err().code(),
                None | Some("CLUSTERDOWN" | "TRYAGAIN")
            )
        })
    });
    puts.into_iter()
        .for_each(|mut it| assert_eq!(it.wait(), Some(0)));
    cluster.wait_agreed();
    assert!(ask::<u8>(&cluster[1], "get a") < 6 && ask::<u8>(&cluster[0], "dbsize") == 0);
}

#[test]
fn a_group_with_keys_from_elsewhere_stops_serving_until_it_is_emptied() {
    if !electrode_testkit::require_tool("redis-cli") {
        return;
    }
    let (directory, outside) = (tempfile::tempdir().unwrap(), Group::serve(stopped(&[])));
    let (file, dump) = (
        directory.path().join("backup"),
        directory.path().join("dump.rdb"),
    );
    ask::<()>(&outside, "mset a 1 b 2");
    expect(
        &outside,
        &["backup", "--output", file.to_str().unwrap()],
        0,
        "the state",
    );
    drop(outside);
    let mut cluster = Cluster::start(&["", ""], &[]);
    let lost = &mut cluster.0[0];
    for replica in 0..3 {
        lost.kill(replica);
        std::fs::remove_dir_all(lost.state_dir(replica)).unwrap();
    }
    restore(lost, &file);
    lost.start_all().unwrap();
    wait_shown(lost, "it has keys, and the cluster exists already");
    assert!(error_of(lost, "set a 3").starts_with("CLUSTERDOWN"));
    let saved = lost
        .addresses
        .redis_cli(lost.primary(), &["--rdb", dump.to_str().unwrap()]);
    assert!(saved.status.success(), "{saved:?}");
    ask::<()>(lost, "flushall");
    cluster.wait_agreed();
    expect(
        &cluster[0],
        &["import", dump.to_str().unwrap()],
        0,
        "imported 2 keys",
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

#[test]
fn a_restored_cluster_waits_until_a_shard_that_was_added_later_is_emptied() {
    let (directory, mut cluster) = (tempfile::tempdir().unwrap(), Cluster::start(&["", ""], &[]));
    let (backups, mut client) = (directory.path().join("backups"), cluster.client());
    (0..KEYS).for_each(|it| client.call::<()>(&format!("set key:{it} {it}")));
    let backup = ["backup", "--cluster", "--output", backups.to_str().unwrap()];
    expect(&cluster[0], &backup, 0, "shard-1.backup");
    let later = stopped(&[]);
    let groups = [&*cluster[0], &cluster[1], &later];
    let all = lines("test", groups.map(|it| (it, "")));
    groups.iter().for_each(|group| configure(group, &all));
    cluster.0.push(Group::serve(later));
    cluster.wait_agreed();
    cluster.expect_move(0, 2, 0..=4000);
    ask::<()>(&cluster[2], "flushall");

    let wipe = |group: &mut Group| {
        for replica in 0..3 {
            group.kill(replica);
            std::fs::remove_dir_all(group.state_dir(replica)).unwrap();
        }
    };
    cluster.0[..2].iter_mut().for_each(wipe);
    for (shard, group) in cluster.0[..2].iter_mut().enumerate() {
        restore(group, &backups.join(format!("shard-{shard}.backup")));
        group.start_all().unwrap();
    }
    wait_shown(&cluster[0], "so does shard 2, which wasn't restored");
    wipe(&mut cluster.0[2]);
    cluster.0[2].start_all().unwrap();
    cluster.wait_agreed();
    expect_keys(&cluster);
}

#[test]
fn a_restored_copy_sends_nothing_to_the_addresses_of_its_original() {
    let (directory, mut original) = (tempfile::tempdir().unwrap(), Cluster::start(&["", ""], &[]));
    let (backups, mut client) = (directory.path().join("backups"), original.client());
    for key in ["a", "b"] {
        client.call::<()>(&format!("set {key} saved"));
    }
    let backup = ["backup", "--cluster", "--output", backups.to_str().unwrap()];
    expect(&original[0], &backup, 0, "shard-1.backup");
    for group in &mut original.0 {
        (0..3).for_each(|replica| group.kill(replica));
    }
    let addresses = original.iter().flat_map(|group| &(**group).addresses);
    let sockets: Vec<_> = addresses
        .map(|address| UdpSocket::bind(address).unwrap())
        .collect();

    // A file that lacks the other shard leaves a group only the addresses in its state.
    let groups = [stopped(&[]), stopped(&[])];
    let all = lines("test", groups.iter().map(|group| (group, "")));
    configure(&groups[0], all.split("shard 1").next().unwrap());
    configure(&groups[1], &all);
    for (shard, group) in groups.iter().enumerate() {
        restore(group, &backups.join(format!("shard-{shard}.backup")));
    }
    let copy = Cluster(groups.map(Group::serve).into());
    wait_shown(&copy[0], "the cluster has a shard 1");
    configure(&copy[0], &all);
    copy.wait_agreed();
    for key in ["a", "b"] {
        assert_eq!(copy.client().call::<String>(&format!("get {key}")), "saved");
    }
    for socket in sockets {
        socket.set_nonblocking(true).unwrap();
        assert!(
            socket.recv(&mut [0; 64]).is_err(),
            "{socket:?} got a request"
        );
    }
}

#[test]
fn the_followers_of_shards_see_slots_move_and_a_cut_over_needs_all_of_them() {
    let cluster = Cluster::start(&["", ""], &[]);
    let Some((first, second)) =
        follower(&cluster[0], DEBIAN, 0).zip(follower(&cluster[1], DEBIAN, 0))
    else {
        return;
    };
    let mut client = cluster.client();
    (0..KEYS).for_each(|it| client.call::<()>(&format!("set key:{it} {it}")));
    let mut copies = [first.connect(), second.connect()];
    for (redis, group) in copies.iter_mut().zip(cluster.iter()) {
        follow(redis, group, 1, RESP_PORT);
    }
    cluster.expect_move(0, 1, 2000..=8191);
    cluster.expect_move(1, 0, 8000..=9000);
    cut_over(
        &cluster[0],
        &[&first],
        "120",
        1,
        "no follower has slot 2000",
    );
    client.call::<()>("set key:0 0");
    cut_over(&cluster[0], &[&first, &second], "120", 0, "read-only");
    for (redis, group) in copies.iter_mut().zip(cluster.iter()) {
        let [mut theirs, mut ours] = [call::<Vec<String>>(redis, "keys *"), ask(group, "keys *")];
        theirs.sort();
        ours.sort();
        assert!(theirs == ours && ours.len() > 10, "{theirs:?} {ours:?}");
        assert_eq!(group.metric(1, "redis_follower_snapshots_total"), Some(1));
    }
}

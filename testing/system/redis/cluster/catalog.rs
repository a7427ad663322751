//! One history of users, functions and settings.

use electrode_lab::wait_until;

use super::data::restore;
use super::harness::{Cluster, ask, command, connect, error_of, stopped};
use crate::redis::harness::Group;
use crate::redis::source::{LIBRARY, expect};
use crate::setup::{self, Part};

/// The backup of a cluster of two shards. Shard 1 has the key `a`.
fn backed_up() -> tempfile::TempDir {
    let (directory, cluster) = (tempfile::tempdir().unwrap(), Cluster::start(&["", ""], &[]));
    cluster.client().call::<()>("set a kept");
    let output = directory.path().join("all").display().to_string();
    let backup = ["backup", "--cluster", "--output", &output];
    expect(&cluster[0], &backup, 0, "shard-1.backup");
    directory
}

#[test]
fn a_restored_cluster_without_users_takes_those_of_its_files() {
    setup::leave_out(&[Part::Users], "the original has none");
    let backup = backed_up();
    let file = backup.path().join("users");
    std::fs::write(&file, "user default on >password ~* &* +@all\n").unwrap();
    let groups = [0, 1].map(|shard| {
        let group = stopped(&[]);
        restore(
            &group,
            &backup.path().join(format!("all/shard-{shard}.backup")),
        );
        group
    });
    let mut cluster = Cluster::of(groups.into(), &["", ""]);
    for group in &mut cluster.0 {
        for replica in 0..3 {
            group.terminate(replica);
            let flag = format!("--resp-users={}", file.display());
            group.launch_mut(replica).arguments.push(flag);
            group.spawn(replica);
            group.wait_ready();
        }
    }
    for (shard, replica) in [(0, 0), (0, 2), (1, 0), (1, 2)] {
        wait_until("a closed port", || {
            let reply = command("ping").exec(&mut connect(&cluster[shard], replica));
            reply.is_err_and(|error| error.code() == Some("NOAUTH"))
        });
    }
}

#[test]
fn a_shard_that_is_restored_outside_its_cluster_changes_its_users_and_gives_its_keys() {
    let (backup, group) = (backed_up(), stopped(&[]));
    restore(&group, &backup.path().join("all/shard-1.backup"));
    let group = Group::serve(group);
    let add = [
        "users",
        "--timeout=120",
        "set",
        "admin",
        "on >password +@all",
    ];
    expect(&group, &add, 0, "");
    ask::<()>(&group, "cluster reset");
    let file = backup.path().join("dump.rdb").display().to_string();
    expect(&group, &["export", "--output", &file], 0, "1 key");
    assert_eq!(ask::<String>(&group, "get a"), "kept");
}

#[test]
fn an_acknowledged_change_holds_at_every_shard() {
    let cluster = Cluster::start(&["", ""], &[]);
    for (replica, [one, other]) in [[0, 1], [1, 0], [1, 0]].into_iter().enumerate() {
        let [mut one, mut other] = [one, other].map(|shard| connect(&cluster[shard], replica));
        command("acl setuser web on >leaked >new")
            .exec(&mut other)
            .unwrap();
        command("acl setuser web <leaked").exec(&mut one).unwrap();
        command("auth web leaked").exec(&mut other).unwrap_err();
        let mut pipeline = redis::pipe();
        pipeline
            .cmd("function")
            .arg("load")
            .arg(LIBRARY)
            .ignore()
            .add_command(command("fcall_ro seven 0"));
        assert_eq!(pipeline.query::<[u8; 1]>(&mut one).unwrap(), [7]);
        let mut transaction = redis::pipe();
        transaction
            .atomic()
            .add_command(command("function flush"))
            .add_command(command("acl deluser web"));
        assert_eq!(transaction.query::<((), u8)>(&mut other).unwrap().1, 1);
        command("fcall_ro seven 0").exec(&mut one).unwrap_err();
    }
    ask::<()>(
        &cluster[1],
        "config set maxmemory 1gb maxmemory-policy volatile-ttl",
    );
    let get = |shard: usize, name| {
        ask::<(String, String)>(&cluster[shard], &format!("config get {name}")).1
    };
    assert_eq!(
        [
            get(0, "maxmemory-policy"),
            get(0, "maxmemory"),
            get(1, "maxmemory")
        ],
        ["volatile-ttl", "0", "1073741824"]
    );
    assert!(error_of(&cluster[1], "function delete none").contains("not found"));
}

#[test]
fn nothing_changes_without_the_owner_until_another_shard_takes_over() {
    let mut cluster = Cluster::start(&["", ""], &[]);
    ask::<()>(&cluster[1], "acl setuser web on >password");
    expect(
        &cluster[1],
        &["cluster", "take-over"],
        0,
        "Shard 0 owns the catalog, and replies",
    );
    (0..3).for_each(|replica| _ = cluster.0[0].terminate(replica));
    let delete = ["users", "delete", "web", "--timeout=3"];
    expect(&cluster[1], &["status"], 3, "1 of 2 shards serve");
    expect(&cluster[1], &delete, 1, "nothing was changed: shard 0");
    ask::<()>(&cluster[1], "auth web password");
    expect(
        &cluster[1],
        &["cluster", "take-over", "--timeout=3"],
        0,
        "Shard 1 takes",
    );
    expect(&cluster[1], &delete, 3, "shard 0 will get it only later");
    cluster.0[0].start_all().unwrap();
    cluster.wait_agreed();
    wait_until("the copy", || {
        !ask::<Vec<String>>(&cluster[0], "acl users").contains(&"web".into())
    });
    expect(
        &cluster[0],
        &["cluster", "drain", "1", "--timeout=120"],
        0,
        "",
    );
    expect(
        &cluster[0],
        &["cluster", "check"],
        0,
        "shard 0 owns the catalog",
    );
}

//! One history of users, functions and settings.

use electrode_lab::wait_until;

use super::harness::{Cluster, ask, command, connect, error_of};
use crate::redis::source::{LIBRARY, expect};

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

//! Groups join and leave a cluster, and mistakes are refused with their remedy.

use electrode_lab::{wait_for, wait_until};

use super::harness::{
    Cluster, ask, command, configure, connect, error_of, lines, stopped, wait_shown,
};
use crate::redis::harness::Group;
use crate::redis::source::expect;

fn restart(group: &mut Group) {
    for replica in 0..3 {
        group.terminate(replica);
        group.spawn(replica);
        group.wait_ready();
    }
}

#[test]
fn a_group_with_data_becomes_a_cluster_grows_is_drained_and_leaves() {
    let mut first = Group::serve(stopped(&[]));
    (0..200).for_each(|it| ask::<()>(&first, &format!("set key:{it} {it}")));
    assert!(error_of(&first, "cluster slots").starts_with("ERR unknown command"));
    ask::<()>(&first, "move key:0 3");
    configure(&first, "cluster test\n");
    restart(&mut first);
    wait_shown(
        &first,
        "database 3 has keys, and a cluster has only database 0: move or delete them",
    );
    // It serves as before meanwhile.
    let mut connection = connect(&first, 0);
    for line in ["select 3", "move key:0 0", "select 0", "mget key:0 key:1"] {
        command(line).exec(&mut connection).unwrap();
    }
    // A new primary tries again at once.
    assert!(first.run(&["transfer-primary"]).status.success());
    wait_shown(&first, "1 of 1 shards serve");
    assert!(error_of(&first, "mget key:0 key:1").starts_with("CROSSSLOT"));

    let second = stopped(&["--quota-mib", "1"]);
    let both = lines("test", [(&*first, "slots=0-16383"), (&second, "")]);
    configure(&second, &both);
    let second = Group::serve(second);
    wait_shown(
        &second,
        "shard 0 doesn't know this group: add the line of shard 1 to its configuration",
    );
    configure(&first, &both);
    let cluster = Cluster(vec![first, second]);
    cluster.wait_agreed();
    ask::<()>(&cluster[0], "setrange large 2000000 x");
    let (state, message) = cluster.migrate(0, 1, 0..=16383);
    assert!(
        state == "failed" && message.contains("it has room for 1048576: raise its maxmemory"),
        "{message}"
    );
    assert_eq!(
        ask::<String>(&cluster[1], "info keyspace").trim(),
        "# Keyspace"
    );
    ask::<()>(&cluster[1], "config set maxmemory 0");
    cluster.expect_move(0, 1, 0..=16383);

    let last = &cluster[1];
    configure(
        last,
        &both
            .lines()
            .filter(|it| !it.starts_with("shard 0"))
            .collect::<Vec<_>>()
            .join("\n"),
    );
    wait_until("the drained group's removal", || {
        ask::<String>(last, "cluster nodes").lines().count() == 3
    });
    assert!(
        error_of(last, "cluster reset").contains("first remove the `cluster` and `shard` lines")
    );
    configure(last, "");
    wait_for("the reset", || {
        command("cluster reset")
            .exec(&mut connect(last, last.primary()))
            .ok()
    });
    assert_eq!(ask::<[u32; 2]>(last, "mget key:0 key:199"), [0, 199]);
    assert_eq!(ask::<u32>(last, "dbsize"), 201);
}

#[test]
fn groups_whose_configurations_disagree_serve_nothing_until_they_are_corrected() {
    let groups = [stopped(&[]), stopped(&[])];
    let of = |name, slots| lines(name, groups.iter().zip(slots));
    let (right, other_name, other_slots) = (
        of("test", ["", ""]),
        of("other", ["", ""]),
        of("test", ["", "slots=0-16383"]),
    );
    configure(&groups[0], &right);
    configure(&groups[1], &other_name);
    let cluster = Cluster(groups.map(Group::serve).into());
    wait_shown(
        &cluster[0],
        "its addresses are those of shard 1 of the cluster other: correct the `shard` line",
    );
    configure(&cluster[1], &other_slots);
    wait_shown(&cluster[0], "shard 1 was configured with other slots");
    assert!(ask::<String>(&cluster[0], "cluster info").starts_with("cluster_state:fail"));
    configure(&cluster[1], &right);
    cluster.wait_agreed();
    let status: serde_json::Value =
        serde_json::from_slice(&cluster[1].run(&["status", "--json"]).stdout).unwrap();
    assert_eq!(
        (
            &status["cluster"]["healthy"],
            &status["cluster"]["shards"][0]["slots"]
        ),
        (&true.into(), &8192.into())
    );
    for (name, value) in [("slots", 8192), ("joined", 1), ("silent_groups", 0)] {
        assert_eq!(
            cluster[0].metric(0, &format!("cluster_{name}")),
            Some(value)
        );
    }
    let replication: String = ask(&cluster[0], "info replication");
    assert!(
        !replication.contains("master_repl_offset:0"),
        "{replication}"
    );
    let databases: (String, u8) = ask(&cluster[0], "config get cluster-databases");
    assert_eq!(databases.1, 1);
    let id: String = ask(&cluster[1], "cluster myid");
    for (ranges, error) in [
        (
            "3 5 4 6",
            "ERR Slot range 4-6 overlaps with previous range 3-5.",
        ),
        ("8000 9000", "ERR Slots are not served by this node."),
        (
            &format!("1 2 node {id} slotsrange 2 3"),
            "ERR I am already migrating slot 2.",
        ),
    ] {
        assert_eq!(
            error_of(
                &cluster[0],
                &format!("cluster migrateslots slotsrange {ranges} node {id}")
            ),
            error
        );
    }
    assert_eq!(
        ask::<Vec<redis::Value>>(&cluster[0], "cluster getslotmigrations"),
        []
    );
}

#[test]
fn slots_move_between_groups_that_encrypt() {
    let key = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&key, "0123456789abcdef0123456789abcdef").unwrap();
    let groups = [(); 2].map(|()| stopped(&["--group-key-file", key.path().to_str().unwrap()]));
    groups
        .iter()
        .for_each(|group| configure(group, "encrypt\n"));
    let cluster = Cluster::of(groups.into(), &super::ONE_FULL);
    ask::<()>(&cluster[0], "setrange large 2000000 x");
    cluster.expect_move(0, 1, 0..=16383);
    assert_eq!(ask::<u32>(&cluster[1], "strlen large"), 2_000_001);
}

#[test]
fn a_new_group_whose_file_lacks_the_others_gets_no_slot_and_is_reported() {
    let (mut cluster, new) = (Cluster::start(&["", ""], &[]), stopped(&[]));
    let mut client = cluster.client();
    (0..50).for_each(|it| client.call::<()>(&format!("set key:{it} {it}")));
    let all = lines("test", [(&*cluster[0], ""), (&cluster[1], ""), (&new, "")]);
    let own = all.lines().last().unwrap();
    configure(&new, &format!("cluster test\n{own}\n"));
    let mut new = Group::serve(new);
    // If the others reached it while it joins, they would introduce themselves, and there would be no conflict.
    wait_shown(&new, "1 of 1 shards serve");
    cluster.iter().for_each(|group| configure(group, &all));
    wait_shown(
        &cluster[0],
        "1: conflict: shard 2 and this group have formed separate clusters",
    );
    wait_shown(&cluster[0], "their slot maps CONFLICT");
    wait_until("the metric of the conflict", || {
        cluster[0].metric(cluster[0].primary(), "cluster_conflict") == Some(1)
    });
    for action in ["check", "rebalance"] {
        let output = cluster[0].run(&["cluster", action, "--timeout", "3"]);
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.code() == Some(1) && errors.contains("shard 0: conflict: shard 2"),
            "{errors}"
        );
    }
    let expect_keys = |cluster: &Cluster| {
        let mut client = cluster.client();
        (0..50).for_each(|it| assert_eq!(client.call::<u32>(&format!("get key:{it}")), it));
    };
    expect_keys(&cluster);

    for replica in 0..3 {
        new.kill(replica);
        std::fs::remove_dir_all(new.state_dir(replica)).unwrap();
    }
    configure(&new, &all);
    new.start_all().unwrap();
    cluster.0.push(new);
    cluster.wait_agreed();
    wait_shown(&cluster[0], "3 of 3 shards serve\n");
    expect_keys(&cluster);
}

#[test]
fn the_file_for_a_new_member_has_the_cluster_with_that_member_in_its_shard() {
    let cluster = Cluster::start(&["", ""], &[]);
    let address = format!("{}:19999", cluster[1].hosts[0].ip());
    let added = expect(&cluster[1], &["member", "add", &address], 0, "");
    let list = ["member", "list", "--as-config"];
    let printed = expect(&cluster[1], &list, 0, "cluster test\n");
    assert!(added.contains(&printed), "{added}");
    let [new, old] = [
        printed,
        std::fs::read_to_string(cluster[1].config()).unwrap(),
    ]
    .map(|text| electrode::Config::parse(&text, "file").unwrap());
    let (lines, old) = (new.cluster.unwrap(), old.cluster.unwrap());
    assert_eq!((lines.own, new.replicas.len()), (1, 4));
    assert_eq!(lines.shards[&1].replicas, new.replicas);
    assert_eq!(lines.shards[&0].replicas, old.shards[&0].replicas);
    configure(&cluster[1], "");
    expect(&cluster[1], &list, 2, "add the `cluster` and `shard` lines");
}

#[test]
fn a_group_that_waits_to_join_serves_on_when_its_last_key_is_removed() {
    let mut first = Group::serve(stopped(&[]));
    ask::<()>(&first, "rpush jobs one");
    let second = stopped(&[]);
    let both = lines("test", [(&*first, "slots=0-16383"), (&second, "")]);
    configure(&first, &both);
    restart(&mut first);
    assert_eq!(ask::<String>(&first, "lpop jobs"), "one");
    wait_shown(&first, "the group can't join yet");
    assert_eq!(ask::<u8>(&first, "rpush jobs two"), 1);
    configure(&second, &both);
    let cluster = Cluster(vec![first, Group::serve(second)]);
    cluster.wait_agreed();
    assert_eq!(ask::<String>(&cluster[0], "lpop jobs"), "two");
}

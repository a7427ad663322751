//! One command adds or removes a shard.

use super::*;
use crate::recovery::recipes::follow_on;

#[test]
fn a_group_is_converted_and_its_shards_are_removed_and_added() {
    let mut machines = Machines::idle();
    machines.configure(THREE, 0);
    (0..3).for_each(|machine| machines.start(machine));
    machines.run("users set web on >password", "");
    machines.run("config set maxmemory 1gb", "");
    machines.count(0, 1);
    machines.configure(THREE, 2);
    (0..3).for_each(|machine| machines.restart(machine));
    machines.run("cluster resize 3 --plan", "shard 0 to shard 2");
    drop(follow_on(
        "../cluster.md",
        &machines.lab,
        "Convert a group",
        &[("SHARDS", "3")],
    ));
    machines.run("client count key:", "20");
    expect(&machines.lab, &["bench"], 2, "loads one group");
    assert!(machines.logs_in(2, "web"));
    assert!(!expect(&machines.lab, &["cluster", "check"], 0, "one owner").contains("note:"));
    for (words, error) in [
        (["add", "80"], "the next one is 3"),
        (["remove", "1"], "Only the last"),
        (["resize", "0"], "expected 1 to 256"),
    ] {
        expect(&machines.lab, &["cluster", words[0], words[1]], 2, error);
    }

    // The file has fewer shards than the cluster now, and then more.
    machines.restart(0);
    machines.count(0, 2);
    for _ in 0..2 {
        machines.run("cluster remove 1 2", "has 1 shards");
    }
    wait_until("the retirement", || {
        (0..3).all(|machine| !machines.lab.state_dir(machine).join("shard-1").exists())
    });
    machines.run("users delete web", "");
    machines.restart(1);
    machines.run("status", "1 of 1 shards serve");
    machines.run("cluster add 1", "8192 of 8192 slots have moved");
    assert!(!machines.logs_in(1, "web"));
    machines.count(1, 3);
}

#[test]
fn a_machine_gets_one_index_in_shards_of_different_ages() {
    let mut machines = Machines::idle();
    machines.configure(THREE, 1);
    (0..3).for_each(|machine| machines.start(machine));
    machines.run("cluster check", "one owner");
    machines.run("member remove 2", "");
    machines.running[2] = None;
    machines.run("wait-normal --all", "");
    expect(
        &machines.lab,
        &["cluster", "add", "1", "--timeout=3"],
        1,
        "the members have changed",
    );
    machines.configure([Some(0), Some(1), None, None], 1);
    machines.run("cluster add 1", "shard 1 has joined");
    machines.run(
        &format!("member add {}:17000", machines.ip(3)),
        "Replica 3 is a learner",
    );
}

//! One command adds or removes a shard.

use std::net::TcpListener;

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
        &[("SHARDS", "3"), ("LIMIT", "300mb")],
    ));
    machines.run("client count key:", "20");
    machines.run("config get memory-limit", &(300 << 20).to_string());
    expect(&machines.lab, &["bench"], 2, "loads one group");
    assert!(machines.logs_in(2, "web"));
    assert!(!expect(&machines.lab, &["cluster", "check"], 0, "one owner").contains("note:"));
    for (words, error) in [
        (["add", "80"], "the next one is 3"),
        (["remove", "1"], "Only the last"),
        (["remove", "4"], "Only the last"),
        (["resize", "0"], "expected 1 to 256"),
    ] {
        expect(&machines.lab, &["cluster", words[0], words[1]], 2, error);
    }

    expect(
        &machines.lab,
        &["cluster", "remove", "3", "9"],
        2,
        "Only the last",
    );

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
    // The file still lists the removed machine.
    machines.run("cluster add 1", "shard 1 has joined");
    machines.run(
        &format!("member add {}:17000", machines.ip(3)),
        "Replica 3 is a learner",
    );
}

#[test]
fn a_change_without_ports_or_memory_is_refused_before_it_begins() {
    let mut machines = Machines::idle();
    machines.configure(THREE, 1);
    let other_program = TcpListener::bind((machines.ip(1), setup::HTTP_PORT + 1)).unwrap();
    (0..3).for_each(|machine| machines.start(machine));
    machines.run("cluster check", "one owner");
    let refused = |line: &str, code, words: &str| {
        let line = format!("cluster {line} --timeout=5");
        let line: Vec<_> = line.split(' ').collect();
        let text = expect(&machines.lab, &line, code, words);
        assert!(!text.contains("slots have moved"), "{text}");
    };
    refused("add 1", 1, "port 19101, which is in use on machine 1");
    drop(other_program);
    machines.run("config set memory-limit 1000000gb", "");
    refused("add 1", 1, "add --memory-limit");
    refused("add 1 --memory-limit 1mb", 2, "256mb or more");
    refused("rebalance --memory-limit 1gb", 2, "is for add, remove");
    machines.run("cluster add 1 --plan --memory-limit 256mb", "Nothing was");
    machines.run(
        "config get memory-limit",
        &(1_000_000_u64 << 30).to_string(),
    );
    assert!((0..3).all(|machine| !machines.lab.state_dir(machine).join("shard-1").exists()));

    // One shard of 256 MiB has no room for both keys, and two have.
    let mut client = Client::of(vec![machines.url(0, 0)]);
    for key in ["a", "b"] {
        client.call::<()>(&format!("setrange {key} {} x", 100 << 20));
    }
    refused("resize 1 --memory-limit 256mb", 1, "give a higher");
    machines.run("cluster add 1 --memory-limit 256mb", "memory-limit 256mb");
    refused("remove 1", 1, "give a higher --memory-limit");
    machines.run("config set maxmemory 150mb", "");
    refused("remove 1 --memory-limit 512mb", 1, "maxmemory is 150");
    machines.run("config set maxmemory-policy allkeys-lru", "");
    machines.run("cluster remove 1 --plan", "shard 0 will evict keys");
    machines.run("config set maxmemory 0 maxmemory-policy noeviction", "");
    machines.run("cluster remove 1 --memory-limit 512mb", "has 1 shards");
    let mut client = Client::of(vec![machines.url(0, 0)]);
    for key in ["a", "b"] {
        assert_eq!(
            client.call::<u32>(&format!("strlen {key}")),
            (100 << 20) + 1
        );
    }
}

#[test]
fn a_shard_beyond_the_file_s_takes_over_the_catalog() {
    let mut machines = Machines::idle();
    machines.configure(THREE, 1);
    (0..3).for_each(|machine| machines.start(machine));
    machines.run("cluster check", "one owner");
    machines.run("cluster add 1", "shard 1 has joined");
    let owner = wait_for("the owner's processes", || {
        Some(machines.reports(0)).filter(|reports| reports.len() == 3)
    });
    for report in &owner {
        signal(report.pid, Signal::SIGSTOP);
    }
    let take_over = ["cluster", "take-over", "--timeout=5"];
    expect(&machines.lab, &take_over, 0, "Shard 1 takes");
    for report in &owner {
        signal(report.pid, Signal::SIGCONT);
    }
    machines.run("users set web on >password", "");
    assert!(machines.logs_in(0, "web"));
}

#[test]
fn a_shard_that_cannot_start_is_removed_together_with_a_serving_one() {
    let mut machines = Machines::idle();
    machines.configure(THREE, 2);
    (0..3).for_each(|machine| machines.start(machine));
    machines.run("cluster check", "one owner");
    machines.count(0, 1);
    machines.configure(THREE, 3);
    (0..3).for_each(|machine| signal(machines.pid(machine), Signal::SIGHUP));
    wait_until("the empty shard", || {
        let check = machines.lab.run(&["cluster", "check"]);
        check.status.success() && String::from_utf8_lossy(&check.stdout).contains("\n2 ")
    });
    // A file in place of its directory keeps a shard from starting again.
    for report in wait_for("its processes", || {
        Some(machines.reports(2)).filter(|reports| reports.len() == 3)
    }) {
        let directory = machines.lab.state_dir(report.index.into()).join("shard-2");
        signal(report.pid, Signal::SIGKILL);
        fs::rename(&directory, directory.with_file_name("away")).unwrap();
        fs::write(directory, "").unwrap();
    }
    let remove = "cluster remove 1 2 --memory-limit 600mb --timeout=15";
    let remove: Vec<_> = remove.split(' ').collect();
    expect(&machines.lab, &remove, 0, "has 1 shards");
    machines.run("config get memory-limit", &(600 << 20).to_string());
    machines.count(0, 2);
}

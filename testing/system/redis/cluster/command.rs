//! `electrode cluster`.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

use electrode_lab::{patience, wait_for};
use electrode_store::slot::SHARDS_REQUEST;

use super::ONE_FULL;
use super::harness::{
    Cluster, ask, command, configure, connect, error_of, lines, stopped, wait_shown,
};
use crate::redis::harness::{Group, StopOnDrop};
use crate::setup::{self, Part};

/// Runs it with these words, and returns all that it prints.
#[track_caller]
fn run(cluster: &Cluster, line: &str, code: i32) -> String {
    let timeout = patience().as_secs().to_string();
    let mut words: Vec<_> = ["cluster"].into_iter().chain(line.split(' ')).collect();
    if !words.contains(&"--timeout") {
        words.extend(["--timeout", &timeout]);
    }
    let output = cluster[0].run(&words);
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(code), "{line}: {text}");
    text
}

#[track_caller]
fn expect(cluster: &Cluster, line: &str, code: i32, words: &str) {
    let text = run(cluster, line, code);
    assert!(text.contains(words), "{line}: {text}");
}

fn slots(cluster: &Cluster, options: &str) -> Vec<usize> {
    let text = run(cluster, &format!("check{options}"), 0);
    let rows = text.lines().skip(1).take(cluster.len());
    rows.map(|row| row.split_whitespace().nth(1).unwrap().parse().unwrap())
        .collect()
}

#[test]
fn shards_are_added_drained_and_balanced_while_a_client_counts() {
    let cluster = Cluster::start(&["slots=0-16383", "", ""], &[]);
    let done = AtomicBool::new(false);
    let rounds = std::thread::scope(|scope| {
        let mut client = cluster.client();
        let done = &done;
        let counting = scope.spawn(move || {
            let mut rounds = 0;
            while !done.load(Ordering::Relaxed) {
                rounds += 1;
                (0..20).for_each(|key| {
                    assert_eq!(client.call::<u64>(&format!("incr key:{key}")), rounds)
                });
            }
            rounds
        });
        let stop = StopOnDrop(done);
        expect(
            &cluster,
            "rebalance",
            0,
            "No slot has to move.\nShard 1 has no slots",
        );
        expect(
            &cluster,
            "add 1 --plan",
            0,
            "shard 0 to shard 1: 8192 slots",
        );
        assert_eq!(slots(&cluster, ""), [16384, 0, 0]);
        expect(&cluster, "add 1 2", 0, "10922 of 10922 slots have moved");
        assert_eq!(slots(&cluster, "").iter().min(), Some(&5461));
        expect(&cluster, "drain 0", 0, "Shard 0 has no slots. Stop it");
        assert_eq!(slots(&cluster, ""), [0, 8192, 8192]);
        cluster.expect_move(2, 1, 6000..=6999);
        expect(&cluster, "rebalance", 0, "1000 of 1000 slots have moved");
        drop(stop);
        counting.join().unwrap()
    });
    let mut client = cluster.client();
    (0..20).for_each(|key| assert_eq!(client.call::<u64>(&format!("get key:{key}")), rounds));
    for (line, words) in [
        ("drain 7", "the configuration has no shard 7"),
        ("drain 0 1 2", "no other shard could take the slots"),
        ("add x", "x: expected a shard's number"),
        ("add", "expected check, add SHARD"),
        ("rebalance --rate-mib 0", "leave it out for no limit"),
    ] {
        expect(&cluster, line, 2, words);
    }
}

#[test]
fn keys_keep_their_users_functions_and_settings() {
    setup::leave_out(&[Part::Users], "it lists all users");
    let key = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&key, "0123456789abcdef0123456789abcdef").unwrap();
    let key = key.path().to_str().unwrap();
    let groups = [(); 2].map(|()| stopped(&["--group-key-file", key]));
    groups
        .iter()
        .for_each(|group| configure(group, "encrypt\n"));
    let cluster = Cluster::of(groups.into(), &ONE_FULL);
    let keyed = |line: &str| format!("{line} --group-key-file {key}");
    let library = "#!lua name=shop\nredis.register_function('answer', function() return 42 end)";
    // As a client does, at every primary.
    for group in cluster.iter() {
        command("function load")
            .arg(library)
            .exec(&mut connect(group, group.primary()))
            .unwrap();
    }
    for (shard, line) in [
        (0, "acl setuser web on >secret ~web:* +@read"),
        (1, "acl setuser own on >secret"),
    ] {
        wait_for("the group's users", || {
            command(line).exec(&mut connect(&cluster[shard], 0)).ok()
        });
    }
    ask::<()>(
        &cluster[0],
        "config set maxmemory-policy allkeys-lru maxmemory 1gb",
    );
    run(&cluster, &keyed("add 1"), 0);
    assert!(!run(&cluster, &keyed("check"), 0).contains("warning"));
    ask::<()>(&cluster[1], "auth web secret");
    ask::<()>(&cluster[0], "auth own secret");
    assert_eq!(
        ask::<(String, String)>(&cluster[1], "config get maxmemory-policy").1,
        "allkeys-lru"
    );
    assert_eq!(
        ask::<(String, u64)>(&cluster[1], "config get maxmemory").1,
        0
    );
    assert!(error_of(&cluster[1], "acl export").starts_with("ERR unknown subcommand"));

    // Only the new group's file names it, and that lacks shard 1.
    let new = stopped(&["--group-key-file", key]);
    let all = lines(
        "test",
        [
            (&*cluster[0], "slots=0-16383"),
            (&cluster[1], ""),
            (&new, ""),
        ],
    );
    let seeds: Vec<_> = all
        .lines()
        .filter(|line| !line.starts_with("shard 1"))
        .collect();
    configure(&new, &format!("encrypt\n{}\n", seeds.join("\n")));
    ask::<()>(&cluster[1], "acl deluser own");
    let mut cluster = cluster;
    cluster.0.insert(0, Group::serve(new));
    // Before the new group has joined, a command learns of shard 1 from shard 0. So its success would show nothing.
    let config = electrode::Config::load(cluster[0].config()).unwrap();
    let client = setup::native_client(&cluster[0], &config);
    wait_for("the new group learns of shard 1", || {
        let lines = electrode::store::block_on(client.read(SHARDS_REQUEST)).ok()?;
        String::from_utf8_lossy(&lines)
            .contains("shard 1 ")
            .then_some(())
    });
    expect(&cluster, &keyed("add 2 --plan"), 0, "shard 1 to shard 2");
    run(&cluster, &keyed("add 2"), 0);
    assert_eq!(ask::<u32>(&cluster[0], "fcall answer 0"), 42);
    assert_eq!(
        ask::<Vec<String>>(&cluster[0], "acl users"),
        ["default", "web"]
    );
    cluster.0.rotate_left(1);
    wait_shown(&cluster[0], "3 of 3 shards serve\n");
    run(&cluster, &keyed("drain 0"), 0);
    assert_eq!(slots(&cluster, &keyed("")), [0, 8192, 8192]);
    expect(
        &cluster,
        &keyed("config 2"),
        0,
        &format!("replica {}\n", cluster[2].hosts[0].ip()).replace('\n', ":"),
    );
}

#[test]
fn a_shard_that_was_wiped_reports_its_loss_until_that_is_accepted() {
    let mut cluster = Cluster::start(&["", ""], &[]);
    for replica in 0..3 {
        cluster.0[1].kill(replica);
        std::fs::remove_dir_all(cluster[1].state_dir(replica)).unwrap();
    }
    cluster.0[1].start_all().unwrap();
    let words = "shard 1 has lost the keys of 8192 slots";
    wait_shown(&cluster[0], words);
    assert_eq!(
        cluster[1].metric(cluster[1].primary(), "cluster_lost_slots"),
        Some(8192)
    );
    expect(&cluster, "check", 1, words);
    expect(&cluster, "drain 1", 1, words);
    expect(&cluster, "accept-loss 0", 0, "reports no loss");
    expect(&cluster, "accept-loss 1", 0, "the slots 8192-16383");
    run(&cluster, "check", 0);
    expect(
        &cluster,
        "share",
        0,
        "the same users, functions and settings",
    );
    expect(&cluster, "share 7", 2, "no shard 7");
}

/// Starts a drain that would take half an hour. Returns it after its first move, with the number of that one's slots.
fn drain_slowly(cluster: &Cluster) -> (Child, usize) {
    let mut slow = cluster[0].electrode("cluster");
    slow.args(["drain", "0", "--rate-mib", "0.002"]);
    let mut slow = slow
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(slow.stdout.take().unwrap())
        .lines()
        .map(Result::unwrap);
    let progress = lines.find(|line| line.ends_with("slots have moved"));
    let moved = progress.and_then(|line| line.split(' ').next()?.parse().ok());
    (slow, moved.unwrap_or(0))
}

#[test]
fn a_command_that_was_refused_or_killed_goes_on_when_it_is_repeated() {
    let mut cluster = Cluster::start(&ONE_FULL, &[]);
    let mut client = cluster.client();
    (0..16).for_each(|key| client.call::<()>(&format!("setrange key:{key} 200000 x")));
    ask::<()>(&cluster[1], "config set maxmemory 100kb");
    expect(&cluster, "drain 0", 1, "raise its maxmemory");
    ask::<()>(&cluster[1], "config set maxmemory 0");

    let (mut slow, moved) = drain_slowly(&cluster);
    slow.kill().unwrap();
    slow.wait().unwrap();
    assert!((1..20).contains(&moved), "{moved}");

    // Its plan is outdated once another slot has moved.
    let (slow, _) = drain_slowly(&cluster);
    let target: String = ask(&cluster[1], "cluster myid");
    ask::<()>(
        &cluster[0],
        &format!("cluster migrateslots slotsrange 0 0 node {target}"),
    );
    let output = slow.wait_with_output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(
        errors.contains("another command has moved slots"),
        "{errors}"
    );
    expect(&cluster, "drain 0", 0, "Shard 0 has no slots");
    assert_eq!(ask::<u32>(&cluster[1], "dbsize"), 16);

    (0..3).for_each(|replica| cluster.0[1].kill(replica));
    expect(
        &cluster,
        "check --timeout 3",
        3,
        "shard 1 (if it was drained",
    );
}

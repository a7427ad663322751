//! A cache that evicts.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread;

use redis::{Commands as _, Connection};

use super::expect;
use super::harness::{Group, StopOnDrop};

const QUOTA: u64 = 1 << 20;
const HOT: u32 = 50;

/// Keys in a pipeline. The quota has room for about ten of those.
const WRITTEN: u32 = 100;

fn connect(group: &Group, index: usize) -> Connection {
    let client = redis::Client::open(group.addresses.url(index)).unwrap();
    client.get_connection().unwrap()
}

fn info(connection: &mut Connection, field: &str) -> u64 {
    let all: redis::InfoDict = redis::cmd("INFO").query(connection).unwrap();
    all.get(field).unwrap()
}

#[test]
fn a_cache_keeps_its_hot_keys_and_its_locks_across_a_failover() {
    let mut group = Group::start_with(&["--quota-mib=1", "--maxmemory-policy=allkeys-lru"]);
    let backups = group.backups();
    let [mut one, mut other] = [0, 1].map(|at| connect(&group, backups[at]));
    let value = "v".repeat(1000);
    let hot: Vec<String> = (0..HOT).map(|number| format!("{{hot}}:{number}")).collect();
    for key in hot.iter().map(String::as_str).chain(["lock:leader"]) {
        let () = one.set_ex(key, &value, 100_000).unwrap();
    }
    let (stop, rounds) = (AtomicBool::new(false), AtomicU32::new(0));
    let killed = thread::scope(|scope| {
        let _stop = StopOnDrop(&stop);
        let client = scope.spawn(|| {
            while !stop.load(Ordering::Relaxed) {
                let (round, mut pipeline) = (rounds.load(Ordering::Relaxed), redis::pipe());
                for number in 0..WRITTEN {
                    pipeline.set(format!("cold:{round}:{number}"), &value);
                }
                pipeline.exec(&mut one).unwrap();
                let found: Vec<Option<String>> = other.mget(&hot).unwrap();
                assert!(found.iter().all(Option::is_some), "round {round}");
                rounds.fetch_add(1, Ordering::Relaxed);
            }
        });
        let wait = |group: &Group| {
            let until = rounds.load(Ordering::Relaxed) + 30;
            let is_done = || client.is_finished() || rounds.load(Ordering::Relaxed) >= until;
            group.poll("the client's rounds", || is_done().then_some(()));
        };
        wait(&group);
        let killed = group.kill_primary();
        wait(&group);
        killed
    });
    group.poll("the evictions", || {
        (info(&mut one, "used_memory") < QUOTA).then_some(())
    });
    group.spawn(killed);
    group.wait_equal();
    let keys: u64 = redis::cmd("DBSIZE").query(&mut one).unwrap();
    let written = u64::from(rounds.into_inner() * WRITTEN + HOT + 1);
    assert_eq!(keys + info(&mut one, "evicted_keys"), written);
    assert!(info(&mut one, "used_memory") > QUOTA * 9 / 10);
    let policy = "maxmemory-policy\nallkeys-lru";
    expect(
        &group,
        killed,
        &[
            ("exists lock:leader", "1"),
            ("exists cold:0:0", "0"),
            ("config get maxmemory-policy", policy),
        ],
    );
}

#[test]
fn every_replica_learns_how_often_a_key_is_used() {
    let group = Group::start_with(&["--quota-mib=1", "--maxmemory-policy=allkeys-lfu"]);
    let [mut one, mut other] = [0, 1].map(|index| connect(&group, index));
    let () = one.mset(&[("hot", 1), ("{hot}cold", 1)]).unwrap();
    let frequency = |connection: &mut Connection, key| {
        let counter = redis::cmd("OBJECT").arg("FREQ").arg(key).query(connection);
        counter.unwrap_or(0_u8)
    };
    group.poll("the counter", || {
        let _: Vec<u8> = one.mget(&["hot"; 100]).unwrap();
        (frequency(&mut other, "hot") > 7).then_some(())
    });
    assert!((1..=5).contains(&frequency(&mut other, "{hot}cold")));
}

#[test]
fn a_policy_without_any_limit_is_refused() {
    let launch = crate::launch(crate::timeout_factor());
    let group = electrode_lab::TestGroup::on_loopback(3, false, &launch);
    for (flags, words) in [
        ("allkeys-mru", "expected one of noeviction, allkeys-lru"),
        ("allkeys-lru --memory-limit-mib 0", "needs --quota-mib"),
    ] {
        let state_dir = group.state_dir(0);
        let line = format!(
            "replica --index 0 --state-dir {} --maxmemory-policy {flags}",
            state_dir.display()
        );
        let output = group.run(&line.split(' ').collect::<Vec<_>>());
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.code() == Some(2) && text.contains(words),
            "{text}"
        );
    }
}

#[test]
fn a_group_without_a_redis_port_evicts() {
    let flags = ["--quota-mib=1", "--maxmemory-policy=allkeys-lru"];
    let launch = crate::launch(crate::timeout_factor()).with(&flags);
    let mut group = electrode_lab::TestGroup::on_loopback(3, false, &launch);
    group.start_all().unwrap();
    let client = |words: &[&str]| group.run(&[&["client"], words].concat());
    let value = "v".repeat(120_000);
    for number in 0..12 {
        let key = format!("key{number}");
        group.wait("a write", |_| {
            client(&["put", &key, &value]).status.success()
        });
    }
    group.wait("evictions", |_| {
        let count = client(&["count", "key"]).stdout;
        matches!(
            String::from_utf8_lossy(&count).trim().parse(),
            Ok(1..=8_u32)
        )
    });
}

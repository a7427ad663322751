//! Clients find the master through failures, and leave a replica that can't serve.

use std::io::{Read, Write};

use redis::FromRedisValue;

use super::debian;
use super::harness::{Addresses, Group, SENTINEL_PORT};
use super::jobs::succeeds;

/// Writes at the master and reads at a replica, with a password for each kind of port.
const PYTHON: &str = r#"
import sys, time, redis, redis.sentinel
from urllib.parse import urlsplit
addresses = [(url.hostname, url.port) for url in map(urlsplit, sys.argv[2:])]
ssl = sys.argv[2].startswith("rediss")
sentinel = redis.sentinel.Sentinel(addresses, password="data", ssl=ssl, sentinel_kwargs={"password": "watch", "ssl": ssl})
for attempt in reversed(range(600)):
    try:
        sentinel.master_for("mymaster").set("key", sys.argv[1])
        assert sentinel.slave_for("mymaster").get("key").decode() == sys.argv[1]
        break
    except redis.exceptions.RedisError:
        if attempt == 0:
            raise
        time.sleep(0.1)
"#;

fn ask<T: FromRedisValue>(at: Addresses, index: usize, request: &str) -> Option<T> {
    let mut connection = redis::Client::open(at.url(index))
        .unwrap()
        .get_connection()
        .ok()?;
    let words: Vec<_> = request.split(' ').collect();
    redis::cmd(words[0])
        .arg(&words[1..])
        .query(&mut connection)
        .ok()
}

/// `Some(None)`: the replica names no master.
fn named(at: Addresses, index: usize) -> Option<Option<(String, u16)>> {
    ask(at, index, "sentinel get-master-addr-by-name mymaster")
}

/// Waits until every live replica names the primary, and only that one reports itself as the master.
fn wait_for_one_master(group: &Group) -> usize {
    let (data, sentinels) = (group.addresses, group.addresses.with_port(SENTINEL_PORT));
    group.poll("one master", || {
        let primary = group.primary();
        let address = (data.0[primary].ip().to_string(), data.0[primary].port());
        for index in group.live() {
            let info: String = ask(data, index, "info replication")?;
            let is_right = info.contains("role:master") == (index == primary)
                && named(sentinels, index)?? == address
                && named(data, index)?? == address;
            is_right.then_some(())?;
        }
        Some(primary)
    })
}

#[test]
fn the_master_follows_the_primary_and_a_dead_replica_is_flagged() {
    let mut group = Group::with_roles(&[]);
    let (data, sentinels) = (group.addresses, group.addresses.with_port(SENTINEL_PORT));
    let first = wait_for_one_master(&group);
    let backup = (first + 2) % 3;
    let mut ear = sentinels.stream(backup);
    ear.write_all(b"subscribe +switch-master\r\n").unwrap();
    let mut hear = |wanted: &str| {
        let mut heard = Vec::new();
        while !String::from_utf8_lossy(&heard).contains(wanted) {
            heard.push(0);
            let at = heard.len() - 1;
            ear.read_exact(&mut heard[at..]).unwrap();
        }
    };
    hear(":1\r\n");
    group.poll("a write at a backup", || ask::<()>(data, backup, "set k v"));
    group.kill(first);
    let second = wait_for_one_master(&group);
    hear(&format!(
        " {} {}\r\n",
        data.0[second].ip(),
        data.0[second].port()
    ));
    let down = |group: &Group, wanted: usize| {
        group.poll("the flags of the replicas", || {
            let list: Vec<Vec<String>> = ask(sentinels, backup, "sentinel replicas mymaster")?;
            let flagged = list.iter().flatten().filter(|it| it.contains("s_down"));
            (list.len() == 2 && flagged.count() == wanted).then_some(())
        });
    };
    down(&group, 1);
    group.spawn(first);
    down(&group, 0);
    wait_for_one_master(&group);
    assert_eq!(
        group.poll("a read", || ask::<String>(data, first, "get k")),
        "v"
    );
}

#[test]
fn a_replica_without_a_quorum_closes_its_clients_and_names_no_master() {
    let group = Group::start();
    let data = group.addresses;
    for is_primary in [true, false] {
        group.wait_ready();
        let alone = (group.primary() + usize::from(!is_primary)) % 3;
        let others = [(alone + 1) % 3, (alone + 2) % 3];
        group.poll("a master", || named(data, alone)?);
        let mut client = data.stream(alone);
        client.write_all(b"ping\r\n").unwrap();
        client.read_exact(&mut [0; 7]).unwrap();
        others.iter().for_each(|other| group.pause(*other));
        assert_eq!(client.read(&mut [0]).unwrap(), 0);
        assert_eq!(named(data, alone), Some(None));
        let info: String = ask(data, alone, "info replication").unwrap();
        assert!(!info.contains("role:master"), "{info}");
        others.iter().for_each(|other| group.resume(*other));
        group.poll("a write", || ask::<()>(data, alone, "set k v"));
    }
}

#[test]
fn reads_after_readonly_see_own_writes_and_never_go_backwards() {
    let group = Group::start();
    let connect = |index| {
        redis::Client::open(group.addresses.url(index))
            .unwrap()
            .get_connection()
            .unwrap()
    };
    let (mut writer, mut reader) = (connect(group.primary()), connect(group.backups()[0]));
    redis::cmd("READONLY").exec(&mut reader).unwrap();
    let mut seen = 0;
    for round in 0..90 {
        let is_own = round % 3 == 0;
        let connection = if is_own { &mut reader } else { &mut writer };
        let written: u32 = redis::cmd("INCR").arg("n").query(connection).unwrap();
        let read: u32 = redis::cmd("GET").arg("n").query(&mut reader).unwrap();
        assert!(
            read >= if is_own { written } else { seen },
            "{read} after {seen}, at {written}"
        );
        seen = read;
    }
    group.poll("the last write", || {
        (redis::cmd("GET").arg("n").query(&mut reader).ok() == Some(90)).then_some(())
    });
}

#[test]
fn redis_py_finds_master_and_replicas_with_passwords_before_and_after_a_failover() {
    if !debian::has(&[debian::REDIS_PY]) {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        std::fs::write(directory.path().join(name), text).unwrap();
        format!("--{name}={}", directory.path().join(name).display())
    };
    let mut group = Group::with_roles(&[
        &file("resp-users", "user default on >data ~* &* +@all\n"),
        &file("resp-sentinel-password-file", "watch\n"),
    ]);
    let sentinels = group.addresses.with_port(SENTINEL_PORT);
    assert_eq!(named(sentinels, 0), None, "it needs the password");
    succeeds(
        debian::python(PYTHON)
            .arg("before")
            .args(sentinels.urls())
            .envs(sentinels.trust()),
    );
    group.kill_primary();
    succeeds(
        debian::python(PYTHON)
            .arg("after")
            .args(sentinels.urls())
            .envs(sentinels.trust()),
    );
}

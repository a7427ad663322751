//! The groups, clusters, backup files and archives of releases open with all that `fixtures/writes.txt` wrote.

use std::fs;
use std::net::SocketAddr;

use electrode_lab::{TestGroup, patience};
use electrode_store::level;
use redis::{Connection, RedisResult, Value};

use super::{client, copy_state_dirs, fixture, group, with_ports};

const RELEASES: [&str; 3] = ["e3db18ab", "fd6dd820", "dd2306ed"];

/// The Redis port of shard 0.
const PORT: u16 = 16379;

/// The hash tag of the keys in each of two shards. A single group has both.
const TAGS: [&str; 2] = ["{b}", "{a}"];

/// Commands and their replies. `@` is a hash tag.
const KEYS: &[(&str, &str)] = &[
    ("GET @string", "before+after"),
    ("PTTL @string", "-1"),
    ("EXISTS @gone", "0"),
    ("GET @counter", "42"),
    ("HMGET @hash a b", "1 2"),
    ("HPTTL @hash FIELDS 1 a", "-1"),
    ("LRANGE @list 0 -1", "a b"),
    ("SMISMEMBER @set a b c", "1 1 0"),
    ("ZRANGE @sorted 0 -1 WITHSCORES", "a 1 b 2.5"),
    ("XRANGE @stream - +", "1-1 f a 2-1 f b"),
    ("XPENDING @stream readers", "1 1-1 1-1 one 1"),
    ("BITPOS @bits 1 1", "100"),
    ("BITCOUNT @bits", "2"),
    ("PFCOUNT @distinct", "3"),
    ("GEOHASH @places Palermo", "sqc8b49rny0"),
    ("FCALL seven 1 @string", "7"),
];

/// The keys with each tag.
const KEY_COUNT: usize = 12;

/// Commands for the time of an expiry, and the time that was set, in milliseconds.
const EXPIRIES: [(&str, u64); 3] = [
    ("PEXPIRETIME @timed", 4_102_444_800_000),
    ("PEXPIRETIME @later", 4_102_444_801_000),
    ("HPEXPIRETIME @hash FIELDS 1 b", 4_102_444_802_000),
];

const SETTINGS: [(&str, &str); 2] = [
    ("CONFIG GET maxmemory", "maxmemory 67108864"),
    (
        "CONFIG GET maxmemory-policy",
        "maxmemory-policy volatile-lru",
    ),
];

fn words(value: &Value) -> String {
    match value {
        Value::Array(items) => items.iter().map(words).collect::<Vec<_>>().join(" "),
        Value::BulkString(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Value::Int(number) => number.to_string(),
        Value::Okay => "OK".to_owned(),
        other => format!("{other:?}"),
    }
}

fn try_call(connection: &mut Connection, line: &str) -> RedisResult<String> {
    let arguments: Vec<&str> = line.split(' ').collect();
    let reply = redis::Cmd::new().arg(arguments).query(connection)?;
    Ok(words(&reply))
}

/// The reply, or the code of the error.
fn call(connection: &mut Connection, line: &str) -> String {
    try_call(connection, line)
        .unwrap_or_else(|error| error.code().map_or(error.to_string(), str::to_owned))
}

/// Connects to the replica of a shard that serves the keys with this tag.
fn connect(group: &TestGroup, shard: u16, tag: &str) -> Connection {
    group.poll(&format!("a replica that serves {tag}"), || {
        group.addresses.iter().find_map(|address| {
            let address = SocketAddr::new(address.ip(), PORT + shard);
            let client = redis::Client::open(format!("redis://{address}")).unwrap();
            let mut connection = client.get_connection().ok()?;
            connection.set_read_timeout(Some(patience())).unwrap();
            try_call(&mut connection, &format!("DEL {tag}absent")).ok()?;
            Some(connection)
        })
    })
}

/// Checks the keys with one tag, and the users, functions and settings.
#[track_caller]
fn expect_whole(mut connection: Connection, tag: &str, origin: &str) {
    let mut ask = |line: &str| call(&mut connection, &line.replace('@', tag));
    for (line, expected) in KEYS.iter().chain(&SETTINGS) {
        assert_eq!(ask(line), *expected, "{origin}: {line} with {tag}");
    }
    assert_eq!(ask("KEYS @*").split(' ').count(), KEY_COUNT, "{origin}");
    for (line, expected) in EXPIRIES {
        assert_eq!(ask(line), expected.to_string(), "{origin}: {line}");
    }
    let reads_tag = if tag == "{a}" { "42" } else { "NOPERM" };
    for (line, expected) in [
        ("AUTH early wrong", "WRONGPASS"),
        ("AUTH early secret", "OK"),
        ("GET @counter", "42"),
        ("DEL @counter", "NOPERM"),
        ("AUTH late secret", "OK"),
        ("GET @counter", reads_tag),
    ] {
        assert_eq!(ask(line), expected, "{origin}: {line} with {tag}");
    }
}

/// Starts a group, and checks it before and after a crash of all its replicas.
fn expect_whole_group(group: TestGroup, origin: &str) {
    let mut group = with_ports(group, &[]);
    for starts in ["1", "2"] {
        group.start_all().unwrap();
        for tag in TAGS {
            expect_whole(connect(&group, 0, tag), tag, origin);
        }
        assert_eq!(client(&group, &["get", "native"]), "value\n", "{origin}");
        let mut connection = connect(&group, 0, "");
        assert_eq!(call(&mut connection, "SELECT 3"), "OK");
        assert_eq!(call(&mut connection, "GET other"), "db3", "{origin}");
        assert_eq!(call(&mut connection, "INCR starts"), starts, "{origin}");
        group.wait_equal();
        (0..group.size()).for_each(|replica| group.kill(replica));
    }
}

fn add_lines(group: &TestGroup, lines: &str) {
    let text = fs::read_to_string(group.config()).unwrap();
    fs::write(group.config(), text + lines).unwrap();
}

/// Machines that run two shards each.
fn machines(count: usize) -> TestGroup {
    let machines = group(count);
    add_lines(&machines, "cluster fixture\nshards 2\n");
    machines
}

/// Runs a command that has to succeed, and returns what it printed.
#[track_caller]
fn run(group: &TestGroup, words: &[&str]) -> String {
    let output = group.run(words);
    assert!(output.status.success(), "{output:?}\n{}", group.describe());
    String::from_utf8(output.stdout).unwrap()
}

/// As [`expect_whole_group`], for the machines of a cluster.
fn expect_whole_cluster(machines: TestGroup, origin: &str) {
    let mut machines = with_ports(machines, &[]);
    for starts in ["1", "2"] {
        machines.start_all().unwrap();
        for (shard, tag) in (0..).zip(TAGS) {
            expect_whole(connect(&machines, shard, tag), tag, origin);
            let counted = call(
                &mut connect(&machines, shard, tag),
                &format!("INCR starts{tag}"),
            );
            assert_eq!(counted, starts, "{origin}");
        }
        run(&machines, &["wait-normal", "--all", "--timeout=120"]);
        let checked = run(&machines, &["cluster", "check", "--timeout=120"]);
        assert!(checked.contains("one owner"), "{origin}: {checked}");
        (0..machines.size()).for_each(|machine| machines.kill(machine));
    }
}

/// Restores a backup or an archive at the only machine.
fn restore(group: &TestGroup, origin: &str) {
    let source = fixture(origin);
    let source = source.to_str().unwrap();
    run(group, &["restore", source, "--check"]);
    let state_dir = group.state_dir(0);
    let state_dir = state_dir.to_str().unwrap();
    run(group, &["restore", source, "--state-dir", state_dir]);
}

#[test]
fn groups_open_whole() {
    for release in RELEASES {
        let origin = format!("{release}/group");
        let group = group(3);
        copy_state_dirs(&origin, &group);
        expect_whole_group(group, &origin);
    }
}

#[test]
fn the_state_that_a_group_in_memory_mode_saved_opens_whole_with_a_log() {
    let origin = "dd2306ed/stopped";
    let group = group(3);
    copy_state_dirs(origin, &group);
    expect_whole_group(group, origin);
}

#[test]
fn backup_files_and_archives_of_groups_restore_whole() {
    for release in RELEASES {
        for source in ["backup", "archive"] {
            let origin = format!("{release}/{source}");
            let group = group(1);
            restore(&group, &origin);
            expect_whole_group(group, &origin);
        }
    }
}

#[test]
fn clusters_open_whole() {
    for (release, count) in RELEASES.into_iter().zip([1, 1, 3]) {
        let origin = format!("{release}/cluster");
        let machines = machines(count);
        copy_state_dirs(&origin, &machines);
        expect_whole_cluster(machines, &origin);
    }
}

#[test]
fn backup_files_and_archives_of_clusters_restore_whole() {
    for release in RELEASES {
        for source in ["cluster-backup", "cluster-archive"] {
            let origin = format!("{release}/{source}");
            let machine = machines(1);
            restore(&machine, &origin);
            expect_whole_cluster(machine, &origin);
        }
    }
}

#[test]
fn a_cluster_of_0_3_0_keeps_the_users_of_each_shard_until_it_shares_them() {
    let mut groups = [0, 1].map(|_| with_ports(group(3), &[]));
    let line = |(shard, group): (usize, &TestGroup)| {
        let addresses: Vec<_> = group.addresses.iter().map(ToString::to_string).collect();
        format!("shard {shard} {}\n", addresses.join(" "))
    };
    let shards: String = groups.iter().enumerate().map(line).collect();
    for (shard, group) in groups.iter_mut().enumerate() {
        add_lines(group, &format!("cluster fixture\n{shards}"));
        copy_state_dirs(&format!("d73d0f3e/cluster/shard-{shard}"), group);
        group.start_all().unwrap();
    }
    let expect_users = |expected: [&str; 2]| {
        for ((group, tag), own) in groups.iter().zip(TAGS).zip(expected) {
            expect_whole(connect(group, 0, tag), tag, "d73d0f3e/cluster");
            let users = call(&mut connect(group, 0, tag), "ACL USERS");
            let mut users: Vec<&str> = users.split(' ').collect();
            users.retain(|user| !["default", "early", "late"].contains(user));
            assert_eq!(users, [own]);
        }
    };
    expect_users(["bob", "eve"]);
    for group in &groups {
        group.wait("the latest level", |reports| {
            reports.iter().all(|report| report.level == level::LATEST)
        });
    }
    expect_users(["bob", "eve"]);
    run(&groups[0], &["cluster", "share", "1", "--timeout=120"]);
    expect_users(["eve", "eve"]);
}

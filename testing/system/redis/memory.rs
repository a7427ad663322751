//! Clients make everything grow that they can, at a full store. Each replica has a cgroup of 1.25 times its memory limit.

use std::io::{Read as _, Write as _};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use electrode_lab::{MemoryLimit, root_or_skip};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use redis::{Commands as _, Connection, RedisResult, Value};

use super::harness::{Group, StopOnDrop, Stream};
use crate::setup::{self, Part};

const LIMIT: u64 = 256 << 20;

fn eval(connection: &mut Connection, script: &str) -> RedisResult<Value> {
    redis::cmd("EVAL").arg(script).arg(0).query(connection)
}

#[track_caller]
fn assert_no_room<T: std::fmt::Debug>(result: RedisResult<T>) {
    let text = result.unwrap_err().to_string();
    assert!(
        text.contains("OOM") || text.contains("not enough memory"),
        "{text}"
    );
}

/// Clients that send this command, and read nothing.
fn stalled(group: &Group, count: usize, command: impl Fn(usize) -> redis::Cmd) -> Vec<Stream> {
    let connect = |number| {
        let mut stream = group.addresses.stream(number % 3);
        // A client that exceeds its share is closed.
        let _ = stream.write_all(&command(number).get_packed_command());
        stream
    };
    (0..count).map(connect).collect()
}

fn command(words: &[&str]) -> redis::Cmd {
    redis::cmd(words[0]).arg(&words[1..]).clone()
}

fn fill(connection: &mut Connection) {
    let () = connection.set("long", vec![1_u8; 8 << 20]).unwrap();
    for round in 0..50 {
        let (mut pipeline, numbers) = (redis::pipe(), round * 2000..(round + 1) * 2000);
        numbers
            .clone()
            .for_each(|_| _ = pipeline.cmd("XADD").arg(&["stream", "*", "a", "b"]));
        pipeline.sadd(
            "set",
            numbers.map(|it| format!("{it:030}")).collect::<Vec<_>>(),
        );
        pipeline.exec(connection).unwrap();
    }
    for group in 0..20 {
        command(&["XGROUP", "CREATE", "stream", &group.to_string(), "0"])
            .exec(connection)
            .unwrap();
    }
    let set = |number: u32| {
        connection
            .set::<_, _, ()>(number, vec![2_u8; 100_000])
            .err()
    };
    assert_no_room::<()>(Err((0..3000)
        .find_map(set)
        .expect("the store is never full")));
}

#[test]
fn nothing_that_clients_make_grow_gets_a_replica_killed() {
    if setup::skips(
        &[Part::SmallLimit, Part::Shards],
        "it fills a limit of its own, by commands that span slots",
    ) {
        return;
    }
    if !root_or_skip("memory cgroups") {
        return;
    }
    let group = Group::start_with(&["--memory-limit-mib=256"]);
    let _cgroups =
        [0, 1, 2].map(|it| MemoryLimit::new(group.pid(it).unwrap(), LIMIT / 4 * 5).unwrap());
    let client = redis::Client::open(group.addresses.url(group.primary())).unwrap();
    let connection = &mut client.get_connection().unwrap();
    fill(connection);

    drop(stalled(&group, 60, |_| command(&["GET", "long"])));
    let keys = |number| (0..8).map(move |key| format!("{number}:{key:030000}"));
    let blocked = stalled(&group, 450, |it| {
        redis::cmd("BLPOP")
            .arg(keys(it).collect::<Vec<_>>())
            .arg(0)
            .clone()
    });
    group.wait_equal();
    drop(blocked);
    let subscribers = stalled(&group, 12, |_| command(&["SUBSCRIBE", "news"]));
    (0..1500).for_each(|_| connection.publish("news", vec![3_u8; 100_000]).unwrap());
    drop(subscribers);

    for script in [
        "local t = {} for i = 1, 1000 do t[i] = string.rep('x', 1e6) .. i end",
        "local t = {} for i = 1, 3000 do t[i] = '1' end return #redis.call('mget', unpack(t))",
        "local t = {} for i = 1, 30 do t[i] = string.rep('x', 1e6) end return t",
        "redis.call('del', '0') for i = 1, 1200 do redis.call('set', 'k' .. i, string.rep('x', 1e5)) end",
        "redis.call('del', '0') for i = 1, 20 do redis.call('sunionstore', 'k' .. i, 'set') end",
    ] {
        match eval(connection, script) {
            // On a busy machine its time ends before its memory.
            Err(error) if error.code() == Some("BUSY") => {}
            result => assert_no_room(result),
        }
    }
    for number in 0..40 {
        let script = format!(
            "string.kept = string.rep('x', 8e5) return {number} --{}",
            "x".repeat(1 << 20)
        );
        eval(connection, &script).unwrap();
    }

    let () = connection.del((0..20).collect::<Vec<_>>()).unwrap();
    let mut transaction = redis::pipe();
    transaction.cmd("MULTI");
    (0..20).for_each(|it| _ = transaction.sunionstore(format!("k{it}"), "set"));
    transaction.exec(connection).unwrap();
    assert_no_room(command(&["EXEC"]).exec(connection));
    assert!(
        !connection.exists::<_, bool>("k0").unwrap(),
        "the transaction was executed in part"
    );

    let read = |turn: u32| {
        let words = [
            "XREADGROUP",
            "GROUP",
            &(turn / 10).to_string(),
            "c",
            "COUNT",
            "10000",
            "STREAMS",
            "stream",
            ">",
        ];
        command(&words).exec(connection).err()
    };
    assert_no_room::<()>(Err((0..200)
        .find_map(read)
        .expect("all entries are pending")));

    command(&["FLUSHALL"]).exec(connection).unwrap();
    let () = connection.set("k", 1).unwrap();
    group.wait_equal();
    group.check_running().unwrap();
}

/// A number of INFO's section on memory.
fn info(connection: &mut Connection, name: &str) -> u64 {
    let info: redis::InfoDict = command(&["INFO", "memory"]).query(connection).unwrap();
    info.get(name).unwrap()
}

/// Sends the commands for ever new numbers until one is refused.
fn fill_with(connection: &mut Connection, line: &str) {
    for round in 0..2000 {
        let mut pipeline = redis::pipe();
        for number in 500 * round..500 * (round + 1) {
            let line = line.replace('#', &number.to_string());
            pipeline.add_command(command(&line.split(' ').collect::<Vec<_>>()));
        }
        if let refused @ Err(_) = pipeline.exec(connection) {
            return assert_no_room(refused);
        }
    }
    panic!("the store is never full");
}

#[test]
fn the_limit_follows_real_memory_through_a_failover_a_restart_and_a_recovery() {
    if setup::skips(
        &[Part::SmallLimit, Part::Shards],
        "it fills a limit of its own at one process",
    ) || !root_or_skip("memory cgroups")
    {
        return;
    }
    let mut group = Group::start_with(&["--durability=disk", "--memory-limit-mib=256"]);
    let confine = |group: &Group, replica| {
        Some(MemoryLimit::new(group.pid(replica).unwrap(), LIMIT / 4 * 5).unwrap())
    };
    let mut cgroups = [0, 1, 2].map(|replica| confine(&group, replica));
    let long = "x".repeat(260);
    // The estimate is too high for the first, and too low for the second.
    for (line, loses_state) in [
        (format!("XADD readings * {long} 1 value {long}"), false),
        (format!("HSETEX user:# EX 9000 FIELDS 1 {long} #"), true),
    ] {
        let client = redis::Client::open(group.addresses.url(group.primary())).unwrap();
        let connection = &mut client.get_connection().unwrap();
        command(&["FLUSHALL"]).exec(connection).unwrap();
        // Long strings fill most of the limit sooner.
        (0..150).for_each(|key| connection.set(key, vec![1_u8; 900_000]).unwrap());
        fill_with(connection, &line);
        let most = info(connection, "maxmemory_footprint");
        let percent = 100 * info(connection, "used_memory_allocated") / most;
        assert!((98..=102).contains(&percent), "{percent} %: {line}");

        let lost = group.kill_primary();
        cgroups[lost] = None;
        if loses_state {
            std::fs::remove_dir_all(group.state_dir(lost)).unwrap();
        }
        group.spawn(lost);
        cgroups[lost] = confine(&group, lost);
        group.wait_equal();
        group.poll("the footprint of the largest replica", || {
            let metrics = |name| (0..3).map(|replica| group.metric(replica, name)).max()?;
            let largest = metrics("store_allocated_bytes")?;
            (metrics("store_footprint_bytes")?.abs_diff(largest) < most / 100).then_some(())
        });
    }
    group.check_running().unwrap();
}

#[test]
fn a_replica_that_is_far_above_the_others_reloads_its_collections() {
    const KEYS: u64 = 1000;
    if setup::skips(
        &[Part::SmallLimit, Part::Shards, Part::Ballast],
        "it compares the memory of one group's replicas",
    ) {
        return;
    }
    let mut group = Group::start_with(&["--durability=disk", "--memory-limit-mib=256"]);
    let primary = group.primary();
    let client = redis::Client::open(group.addresses.url(primary)).unwrap();
    let connection = &mut client.get_connection().unwrap();
    let members: Vec<_> = (0..130).map(|it| (it, format!("{it:x>60}"))).collect();
    for key in 0..KEYS {
        let mut trimmed = redis::pipe();
        trimmed
            .zadd_multiple(key, &members)
            .zremrangebyrank(key, 0, 9);
        trimmed.exec(connection).unwrap();
    }
    let before = group.metric(primary, "store_allocated_bytes").unwrap();
    // The backups fetch a snapshot, whose sets load as pages.
    for backup in (0..3).filter(|it| *it != primary) {
        group.kill(backup);
        std::fs::remove_dir_all(group.state_dir(backup)).unwrap();
        group.spawn(backup);
        group.wait_equal();
    }
    group.poll("a reload", || {
        let metric = |name| group.metric(primary, name);
        let memory = metric("store_allocated_bytes")?.max(metric("store_footprint_bytes")?);
        (memory < before / 3 * 2 && metric("store_surplus_bytes")? == 0).then_some(())
    });
    group.wait_logged(primary, "compacts its collections");
    assert_eq!(command(&["DBSIZE"]).query(connection), Ok(KEYS));
    group.wait_equal();
}

#[test]
fn a_limit_that_a_cgroup_cannot_hold_is_reported_by_the_replica_and_by_doctor() {
    const WARNING: &str = "no reserve";
    if setup::skips(&[Part::SmallLimit, Part::Shards], "it sets its own limit")
        || !root_or_skip("memory cgroups")
    {
        return;
    }
    let group = Group::start_with(&["--memory-limit-mib=256"]);
    let _cgroup = MemoryLimit::new(group.pid(1).unwrap(), 2 * LIMIT).unwrap();
    let (key, mut doctor) = (setup::key_file(&group), vec!["doctor"]);
    doctor.extend((key.iter()).flat_map(|key| ["--group-key-file", key.to_str().unwrap()]));
    let findings = || String::from_utf8(group.run(&doctor).stdout).unwrap();
    assert!(!findings().contains(WARNING) && group.logged(1, WARNING) == 0);
    let raised = group.run(&["config", "--timeout", "120", "set", "memory-limit", "1gb"]);
    assert!(raised.status.success());
    group.wait_logged(1, "no reserve: this machine or cgroup has 512 MiB");
    group.poll("doctor's finding", || {
        findings().contains("no reserve at replica 1").then_some(())
    });
}

/// The peak of a process's resident memory.
fn peak_bytes(pid: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = status.lines().find_map(|it| it.strip_prefix("VmHWM:"));
    let kib = line.unwrap().split_whitespace().next().unwrap();
    kib.parse::<u64>().unwrap() << 10
}

const HASHES: usize = 80_000;

/// Sets these fields in each hash. During a snapshot a write of a few bytes copies a whole hash.
fn set_all(url: &str, fields: &[(u8, String)]) {
    const PIPELINE: usize = 200;
    let connection = &mut redis::Client::open(url).unwrap().get_connection().unwrap();
    for first in (0..HASHES).step_by(PIPELINE) {
        let mut pipeline = redis::pipe();
        (first..first + PIPELINE).for_each(|key| _ = pipeline.hset_multiple(key, fields));
        pipeline.exec(connection).unwrap();
    }
}

/// A group whose memory limit is nearly full of hashes.
fn full_of_hashes() -> Option<Group> {
    if setup::skips(
        &[Part::SmallLimit, Part::Shards],
        "it fills a limit of its own at one process",
    ) {
        return None;
    }
    let group = Group::start_with(&["--memory-limit-mib=256"]);
    let fields = [1, 2, 3, 4, 5, 6, 7, 8].map(|field| (field, "v".repeat(210)));
    set_all(&group.addresses.url(group.primary()), &fields);
    Some(group)
}

#[test]
fn writes_during_a_snapshot_wait_at_the_memory_limit_until_a_stalled_sync_is_on_the_disk() {
    let Some(group) = full_of_hashes() else {
        return;
    };
    let (primary, backup) = (group.primary(), (group.primary() + 1) % 3);
    for index in [backup, primary] {
        // This client reads nothing, so its snapshot would stay.
        let mut holder = group.addresses.stream(index);
        holder.write_all(b"SYNC\r\n").unwrap();
        assert_ne!(holder.read(&mut [0]).unwrap(), 0);
        set_all(&group.addresses.url(primary), &[(0, index.to_string())]);
        group.wait_equal();
        let waited = group.metric(index, "store_memory_wait_microseconds_total");
        assert!(waited > Some(0), "replica {index}");
        group.wait_logged(index, "to a Redis client to its disk");
        let mut rest = Vec::new();
        let _ = holder.read_to_end(&mut rest);
        let file = tempfile::NamedTempFile::new().unwrap();
        let start = rest.iter().position(|byte| *byte == b'\n').unwrap() + 1;
        std::fs::write(&file, &rest[start..]).unwrap();
        let checked = ["import", "--check", file.path().to_str().unwrap()];
        super::source::expect(&group, &checked, 0, "keys");
        let peak = peak_bytes(group.pid(index).unwrap());
        assert!(peak < LIMIT / 3 * 4, "replica {index} took {peak} bytes");
    }
}

#[test]
fn a_slow_recovery_takes_no_replica_beyond_its_memory_limit() {
    recover_slowly(|_| {});
}

#[test]
fn a_recovery_starts_again_when_its_snapshot_on_the_disk_is_unreadable() {
    recover_slowly(|file| drop(std::fs::File::create(file).unwrap()));
}

/// The file of a replica that has finished moving a snapshot, and still sends it.
fn moved_snapshot(group: &Group, index: usize) -> Option<PathBuf> {
    let unnamed = format!("{}/#", group.state_dir(index).display());
    let is_unnamed = |file: &PathBuf| {
        std::fs::read_link(file).is_ok_and(|it| it.to_string_lossy().starts_with(&unnamed))
    };
    let files = std::fs::read_dir(format!("/proc/{}/fd", group.pid(index)?)).ok()?;
    let file = files.flatten().map(|it| it.path()).find(is_unnamed);
    file.filter(|_| group.log_tail(index, 1000).contains("moved the snapshot"))
}

/// Writes beside a slow recovery until the sender has moved its snapshot. After `then` the recovery must end.
fn recover_slowly(then: impl FnOnce(PathBuf)) {
    let Some(mut group) = full_of_hashes() else {
        return;
    };
    let (primary, lost) = (group.primary(), group.backups()[0]);
    group.kill(lost);
    std::fs::remove_dir_all(group.state_dir(lost)).unwrap();
    group.spawn(lost);
    let (url, is_over) = (group.addresses.url(primary), AtomicBool::new(false));
    let pid = Pid::from_raw(group.pid(lost).unwrap().cast_signed());
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&is_over);
        // The replica runs for a hundredth of the time, which is like a narrow link.
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                kill(pid, Signal::SIGSTOP).unwrap();
                std::thread::sleep(Duration::from_millis(200));
                kill(pid, Signal::SIGCONT).unwrap();
                std::thread::sleep(Duration::from_millis(2));
            }
        });
        let mut round = 0;
        let file = group.poll("a snapshot in a file", || {
            round += 1;
            set_all(&url, &[(0, round.to_string())]);
            (0..3).find_map(|index| moved_snapshot(&group, index))
        });
        then(file);
    });
    group.wait_ready();
    group.wait_equal();
    for index in 0..3 {
        let peak = peak_bytes(group.pid(index).unwrap());
        assert!(peak < LIMIT / 3 * 4, "replica {index} took {peak} bytes");
    }
}

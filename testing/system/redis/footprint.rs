//! A memory limit, a long log, and full disks.

use std::fs;

use electrode_lab::{Disk, TestGroup, root_or_skip};
use redis::{Commands as _, Connection, RedisResult};

use super::harness::Group;
use crate::setup::{self, Part};
use crate::{launch, timeout_factor};

const VALUE_BYTES: usize = 100_000;

fn connect(group: &Group, index: usize) -> Connection {
    let client = redis::Client::open(group.addresses.url(index)).unwrap();
    client.get_connection().unwrap()
}

fn value(number: u32) -> Vec<u8> {
    number.to_le_bytes().repeat(VALUE_BYTES / 4)
}

/// Kills all replicas and starts them again.
fn crash(group: &mut Group) {
    (0..3).for_each(|index| group.kill(index));
    for index in 0..3 {
        group.spawn(index);
    }
    group.wait_ready();
}

fn files(group: &Group, index: usize, prefix: &str) -> Vec<u64> {
    let all = fs::read_dir(setup::first_shard(group, index).join("log"))
        .unwrap()
        .flatten();
    let named = all.filter(|it| it.file_name().to_string_lossy().starts_with(prefix));
    named
        .filter_map(|it| Some(it.metadata().ok()?.len()))
        .collect()
}

#[test]
fn a_replica_that_was_away_stays_within_the_memory_limit_and_memory_returns() {
    if setup::skips(&[Part::SmallLimit], "it fills a limit of its own") {
        return;
    }
    let mut group = Group::start_with(&[
        "--durability=disk",
        "--memory-limit-mib=256",
        "--maxmemory-policy=allkeys-lru",
    ]);
    let (away, mut connection) = (group.backups()[0], connect(&group, group.backups()[1]));
    for number in 0..3000 {
        if number == 2000 {
            group.kill(away);
        }
        let () = connection.set(number, value(number)).unwrap();
    }
    group.spawn(away);
    group.wait_equal();
    for index in 0..3 {
        let peak = group.memory_mib(index, "VmHWM").unwrap();
        assert!((150..340).contains(&peak), "replica {index}: {peak} MiB");
    }
    crash(&mut group);
    let mut connection = connect(&group, away);
    assert!(connection.get::<_, Vec<u8>>(2999).unwrap() == value(2999));
    redis::cmd("FLUSHALL").exec(&mut connection).unwrap();
    group.poll("the memory's return", || {
        (0..3)
            .all(|index| group.memory_mib(index, "RssAnon").unwrap() < 50)
            .then_some(())
    });
}

#[test]
fn memory_returns_although_each_page_keeps_a_value() {
    if setup::skips(
        &[Part::SmallLimit, Part::Shards],
        "it measures one group's own data",
    ) {
        return;
    }
    const KEYS: u32 = 12_000;
    let group = Group::start_with(&["--memory-limit-mib=256"]);
    let mut connection = connect(&group, 0);
    // A long key that expires is in two trees.
    let keys: Vec<_> = (0..KEYS).map(|key| key.to_le_bytes().repeat(750)).collect();
    for keys in keys.chunks(50) {
        let mut pipeline = redis::pipe();
        for key in keys {
            pipeline.set_ex(key, key, 9999);
        }
        pipeline.exec(&mut connection).unwrap();
    }
    for keys in keys.chunks(100) {
        let deleted: Vec<_> = keys.chunks(10).flat_map(|ten| &ten[1..]).collect();
        let () = connection.del(deleted).unwrap();
    }
    group.wait_equal();
    // Keys and values had 70 MiB.
    let has_returned = |index| {
        group.memory_mib(index, "RssAnon").unwrap() < 55
            && group.metric(index, "store_allocated_bytes").unwrap() < 10 << 20
    };
    group.poll("the memory's return", || {
        (0..3).all(has_returned).then_some(())
    });
    assert!(
        keys.iter()
            .step_by(10)
            .all(|key| connection.get::<_, Vec<u8>>(key).unwrap() == *key)
    );
}

#[test]
fn memory_returns_although_the_history_has_a_deleted_value_in_each_page() {
    if setup::skips(
        &[Part::SmallLimit, Part::Shards],
        "it measures one group's own data",
    ) {
        return;
    }
    let group = Group::start_with(&["--memory-limit-mib=256"]);
    let mut connection = connect(&group, group.primary());
    // Only database 0 has a history.
    let mut other = connect(&group, group.primary());
    redis::cmd("SELECT").arg(1).exec(&mut other).unwrap();
    for key in 0..1500 {
        let writer = if key % 20 == 0 {
            &mut connection
        } else {
            &mut other
        };
        let () = writer.set(key, value(key)).unwrap();
    }
    let () = connection.del((0..1500).collect::<Vec<_>>()).unwrap();
    redis::cmd("FLUSHDB").exec(&mut other).unwrap();
    group.wait_equal();
    let has_returned = |index| group.memory_mib(index, "RssAnon").unwrap() < 80;
    group.poll("the memory's return", || {
        (0..3).all(has_returned).then_some(())
    });
}

#[test]
fn replicas_take_no_huge_pages() {
    if setup::skips(&[Part::Shards], "it reads the status of one process") {
        return;
    }
    let group = Group::start();
    let status = fs::read_to_string(format!("/proc/{}/status", group.pid(0).unwrap())).unwrap();
    assert!(status.contains("THP_enabled:\t0"), "{status}");
}

#[test]
fn a_start_executes_a_log_that_is_longer_than_peers_would_take() {
    if setup::skips(&[Part::SmallLimit], "its data exceed the limit") {
        return;
    }
    let mut group = Group::start_with(&["--durability=disk"]);
    let mut connection = connect(&group, 0);
    // These have fewer bytes in the log than in the state, so no checkpoint is due.
    let () = connection.setrange("sparse", 60 << 20, "x").unwrap();
    for number in 0..4200 {
        let () = connection.set(number, value(number)).unwrap();
    }
    let log: u64 = files(&group, 0, "log-").iter().sum();
    assert!(log > 400_000_000, "{log}");
    crash(&mut group);
    let mut connection = connect(&group, 1);
    assert!((0..4200).all(|it| connection.get::<_, Vec<u8>>(it).unwrap() == value(it)));
    group.wait_equal();
}

#[test]
fn full_disks_refuse_writes_lose_none_and_take_them_again() {
    fill_disks(100 << 20);
}

#[test]
fn large_disks_do_the_same() {
    fill_disks(2 << 30);
}

fn fill_disks(bytes: u64) {
    if setup::skips(
        &[Part::Ballast, Part::Shards],
        "its disks are sized for one group that starts empty",
    ) {
        return;
    }
    if !root_or_skip("file systems of their own") {
        return;
    }
    let launch = launch(timeout_factor()).with(&["--durability=disk"]);
    let replicas = TestGroup::on_loopback(3, false, &launch);
    let disks = [0, 1, 2].map(|index| Disk::new(&replicas.state_dir(index), bytes).unwrap());
    let values = u32::try_from(bytes / VALUE_BYTES as u64).unwrap();
    let mut group = Group::serve(replicas);
    let set = |connection: &mut Connection, number| -> RedisResult<()> {
        connection.set(number, value(number))
    };
    let until_refused = |connection: &mut Connection, from: u32| {
        let failed = (from..from + values).find_map(|it| Some((it, set(connection, it).err()?)));
        let (number, error) = failed.expect("no write was refused");
        assert_eq!(error.code(), Some("MISCONF"), "{error}");
        number
    };
    let mut connection = connect(&group, 1);
    // Overwrites never fill a disk, though they are more than it takes.
    (0..values * 3 / 2).for_each(|it| set(&mut connection, it % 20).unwrap());

    // The data outgrows the disks.
    let mut end = 0;
    // The first refusals may end with the checkpoint that is under way, and their warning with them.
    group.poll("the warning", || {
        end = until_refused(&mut connection, end);
        let mut reasons = (0..3).filter_map(|it| group.expect_status(it).reason);
        reasons.find(|it| it.contains("nearly full"))
    });
    assert!(end > values / 5, "only {end} values");
    crash(&mut group);
    let mut connection = connect(&group, 1);
    assert!((0..end).all(|it| connection.get::<_, Vec<u8>>(it).unwrap() == value(it)));
    let () = connection.del((20..end).collect::<Vec<_>>()).unwrap();
    let has_room = |index| group.expect_status(index).reason.is_none();
    group.poll("room", || (0..3).all(has_room).then_some(()));
    group.poll("a write", || set(&mut connection, 0).ok());

    // Another program fills one. The others take the writes.
    let (filled, healthy) = (group.primary(), group.backups()[0]);
    let (full, mut other) = (disks[filled].fill().unwrap(), connect(&group, healthy));
    for number in 0..values / 8 {
        group.poll("a write", || set(&mut other, number % 20).ok());
    }
    // A checkpoint may have made room meanwhile.
    group.poll("the warning", || {
        full.top_up();
        let reason = group.expect_status(filled).reason;
        reason.filter(|it| it.contains("the disk of"))
    });
    drop(full);
    group.wait_equal();
    let mut connection = connect(&group, 1);

    // It fills all.
    let full = disks.each_ref().map(|disk| disk.fill().unwrap());
    group.poll("the refusal", || {
        for disk in &full {
            disk.top_up();
        }
        (group.metric(1, "store_disk_full") == Some(1)).then_some(())?;
        let error = set(&mut connection, 20).err()?;
        assert_eq!(error.code(), Some("MISCONF"), "{error}");
        Some(())
    });
    assert!(connection.get::<_, Vec<u8>>(19).unwrap() == value(19));
    group.poll("no temporary file", || {
        (0..3)
            .all(|it| files(&group, it, "checkpoint.new").is_empty())
            .then_some(())
    });
    drop(full);
    group.poll("a write", || set(&mut connection, 20).ok());
    group.wait_equal();
    (0..3).for_each(|index| group.kill(index));
    drop(disks);
}

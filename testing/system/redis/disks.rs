//! Small file systems that run full: at all replicas, at one, and under an archive.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use electrode_lab::{TestGroup, root_or_skip};
use redis::{Commands as _, Connection, RedisResult, Value};

use super::archive::Archive;
use super::harness::Group;
use crate::replica::harness::Mounted;
use crate::setup::{self, Part};
use crate::{launch, timeout_factor};

const VALUE: &[u8] = &[7; 100_000];

/// A group in disk mode, and its file systems.
fn on_small_disks() -> (Group, Vec<Mounted>) {
    setup::leave_out(&[Part::Ballast], "it is larger than the disks");
    let launch = launch(timeout_factor()).with(&["--durability=disk"]);
    let replicas = TestGroup::on_loopback(3, false, &launch);
    let disks = (0..3).map(|index| Mounted::new(&replicas.state_dir(index), 32 << 20));
    let disks = disks.collect();
    (Group::serve(replicas), disks)
}

/// Takes the rest of the file system, as another program would.
fn fill(directory: &Path) -> PathBuf {
    let path = directory.join("filler");
    let mut file = File::options()
        .append(true)
        .create(true)
        .open(&path)
        .unwrap();
    while file.write_all(&[1; 4096]).is_ok() {}
    path
}

fn connect(group: &Group, index: usize) -> RedisResult<Connection> {
    redis::Client::open(group.addresses.url(index))?.get_connection()
}

/// Sends a command until it is executed or refused for the disks. A view change may fail any single attempt.
fn is_accepted(group: &Group, index: usize, command: &redis::Cmd) -> bool {
    group.poll("a reply", || {
        match command.exec(&mut connect(group, index).ok()?) {
            Ok(()) => Some(true),
            Err(error) => (error.code() == Some("MISCONF")).then_some(false),
        }
    })
}

fn set(group: &Group, index: usize, key: u32) -> bool {
    is_accepted(group, index, redis::cmd("SET").arg(key).arg(VALUE))
}

fn store(group: &Group, index: usize, keys: std::ops::Range<u32>) {
    for key in keys {
        group.poll("a write", || set(group, index, key).then_some(()));
    }
}

#[test]
fn refused_writes_leave_room_for_the_deletion_that_ends_them() {
    if !root_or_skip("small file systems") {
        return;
    }
    let (group, _disks) = on_small_disks();
    let stored = (0..400).take_while(|key| set(&group, 0, *key)).count();
    assert!(stored < 400, "no write was refused");
    // These are more than the disks have left.
    (1000..1250).for_each(|key| _ = set(&group, key as usize % 3, key));
    assert!(is_accepted(&group, 1, redis::cmd("DEL").arg(0)));
    assert!(is_accepted(&group, 2, &redis::cmd("FLUSHALL")));
    store(&group, 0, 0..1);
    group.wait_equal();
}

#[test]
fn flushall_frees_disks_that_another_program_has_filled() {
    if !root_or_skip("small file systems") {
        return;
    }
    let (group, _disks) = on_small_disks();
    store(&group, 0, 0..70);
    group.wait("all ops on all disks", |reports| {
        reports.len() == 3 && reports.iter().all(|it| it.durable == Some(reports[0].op))
    });
    (0..3).for_each(|index| drop(fill(&group.state_dir(index))));
    let is_refused = || !is_accepted(&group, 0, redis::cmd("SET").arg("k").arg(1));
    group.poll("a refusal", || is_refused().then_some(()));
    assert!(is_accepted(&group, 1, &redis::cmd("FLUSHALL")));
    // No further write has to push the log into the reserve.
    group.poll("room", || {
        (group.metric(1, "store_disk_full") == Some(0)).then_some(())
    });
    store(&group, 2, 0..1);
    group.wait_equal();
}

#[test]
fn a_primary_with_a_full_disk_leaves_service_and_the_others_take_all_writes() {
    if !root_or_skip("small file systems") {
        return;
    }
    let (group, _disks) = on_small_disks();
    // No checkpoint of these fits into the reserve.
    store(&group, 0, 0..20);
    group.wait_equal();
    let full = group.primary();
    let healthy = (full + 1) % 3;
    let filler = group.poll("a log without room", || {
        let filler = fill(&group.state_dir(full));
        (0..10).for_each(|key| _ = set(&group, healthy, key));
        let reason = group.status(full)?.reason?;
        reason.contains("is full").then_some(filler)
    });
    group.poll("a run of accepted writes", || {
        let is_accepted = |_| {
            std::thread::sleep(Duration::from_millis(10));
            is_accepted(&group, healthy, redis::cmd("SET").arg("k").arg(1))
        };
        (0..30).all(is_accepted).then_some(())
    });
    group.poll("a replica that is neither ready nor a master", || {
        let role: Vec<Value> = redis::cmd("ROLE")
            .query(&mut connect(&group, full).ok()?)
            .ok()?;
        (role[0] != Value::BulkString(b"master".into()) && group.status(full)?.catching_up)
            .then_some(())
    });
    let mut reader = connect(&group, full).unwrap();
    reader
        .set_read_timeout(Some(Duration::from_millis(300)))
        .unwrap();
    let read =
        (redis::cmd("READONLY").exec(&mut reader)).and_then(|()| reader.get::<_, Option<u8>>("k"));
    assert!(
        !matches!(read, Ok(None)),
        "it has answered from its old state"
    );

    fs::remove_file(filler).unwrap();
    group.wait_equal();
    store(&group, full, 0..1);
}

#[test]
fn an_archive_on_a_full_disk_starts_by_removing_what_has_expired() {
    if setup::skips(
        &[Part::Ballast, Part::Shards],
        "its disk is sized for one small group",
    ) {
        return;
    }
    if !root_or_skip("a small file system") {
        return;
    }
    let (group, archive) = (Group::start(), Archive::new());
    let path = PathBuf::from(archive.path());
    let _disk = Mounted::new(&path, 16 << 20);
    let checkpoints = || archive.manifest()["checkpoints"].as_array().unwrap().len();
    store(&group, 0, 0..5);
    group.poll("an archive that ends with two checkpoints", || {
        // One is due after a quarter of the retention time.
        let archiver = archive.start(&group, &["--retention", "4s"]);
        group.poll("two checkpoints", || {
            is_accepted(&group, 0, redis::cmd("INCR").arg("n"));
            (checkpoints() > 1).then_some(())
        });
        drop(archiver);
        (checkpoints() > 1).then_some(())
    });
    // The first one expires.
    std::thread::sleep(Duration::from_millis(1500));
    let filler = fill(&path);
    let _archiver = archive.start(&group, &["--retention", "1s"]);
    fs::remove_file(filler).unwrap();
}

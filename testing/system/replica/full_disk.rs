//! State directories that are full when a view changes.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use electrode_lab::root_or_skip;
use electrode_vr::Durability;
use nix::fcntl::{FallocateFlags, fallocate};

use super::harness::{Client, Group, Mounted};

/// Fills the rest of the file system.
fn fill(directory: &Path) -> PathBuf {
    let path = directory.join("filler");
    let mut file = File::create(&path).unwrap();
    while file.write_all(&[1; 4096]).is_ok() {}
    path
}

fn in_memory() -> (Group, Vec<Mounted>) {
    let mut group = Group::idle(3, false);
    let small = (0..3).map(|index| Mounted::new(&group.state_dir(index), 64 << 10));
    let small = small.collect();
    for index in 0..3 {
        group.spawn(index);
    }
    group.wait_normal();
    (group, small)
}

#[test]
fn a_full_disk_takes_a_promise_since_it_has_its_place_from_the_start() {
    if !root_or_skip("a small file system") {
        return;
    }
    let (mut group, _small) = in_memory();
    let mut client = Client::new(&group, 1);
    client.call(b"before");
    for index in 0..3 {
        fill(&group.state_dir(index));
    }
    group.kill(0);
    client.call(b"in another view");
    group.spawn(0);
    group.wait_equal(2);
}

#[test]
fn what_a_group_has_in_memory_outlives_disks_that_refuse_a_promise_for_a_while() {
    if !root_or_skip("a small file system") {
        return;
    }
    let (mut group, _small) = in_memory();
    let mut client = Client::new(&group, 1);
    client.call(b"before");
    // A replica is normal before its first promise is written, and the op needed only one backup.
    group.wait_equal(1);
    group.wait("the first promises", |reports| {
        reports.len() == 3 && reports.iter().all(|it| it.reason.is_none())
    });
    // A copy-on-write file system has no room for the promise, either, when it is full. This file
    // system is made to behave like one: the promise's file becomes a hole.
    let (mut fillers, mut promises) = (Vec::new(), Vec::new());
    for index in 0..3 {
        let file = group.state_dir(index).join("promise");
        promises.push(fs::read(&file).unwrap());
        let length = fs::metadata(&file).unwrap().len();
        let file = File::options().write(true).open(file).unwrap();
        let hole = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
        fallocate(&file, hole, 0, length.try_into().unwrap()).unwrap();
        fillers.push(fill(&group.state_dir(index)));
    }
    // A busy machine may have caused a view change, so any replica may lead, or none.
    let primary = (0..3).find(|index| group.status(*index).is_some_and(|it| it.role == "primary"));
    let primary = primary.unwrap_or(0);
    group.kill(primary);
    let silent = |index: usize| {
        let report = group.status(index);
        report.is_some_and(|report| {
            let said = report.reason.unwrap_or_default();
            report.status != "normal" && said.contains("No space left on device")
        })
    };
    let some_is_silent = || (silent((primary + 1) % 3) || silent((primary + 2) % 3)).then_some(());
    group.poll("some backup says why it is silent", some_is_silent);
    // It answers questions about its status all the while, and takes part in nothing.
    std::thread::sleep(std::time::Duration::from_secs(2));
    group.poll("it still says so", some_is_silent);
    for filler in fillers {
        fs::remove_file(filler).unwrap();
    }
    client.call(b"after");
    // The killed replica had no occasion to fill its hole.
    let file = group.state_dir(primary).join("promise");
    if fs::read(&file).unwrap().iter().all(|byte| *byte == 0) {
        fs::write(file, &promises[primary]).unwrap();
    }
    group.spawn(primary);
    group.wait_equal(2);
}

#[test]
fn a_disk_without_inodes_asks_for_inodes_and_not_for_space() {
    if !root_or_skip("a small file system") {
        return;
    }
    let mut group = Group::idle(1, false);
    (group.durability, group.checkpoint_ops) = (Durability::Disk, 16);
    let directory = group.state_dir(0);
    let _small = Mounted::new(&directory, 32 << 20);
    let limited = Command::new("mount")
        .args(["-o", "remount,nr_inodes=32"])
        .arg(&directory)
        .status();
    assert!(limited.unwrap().success());
    group.spawn(0);
    group.wait_normal();
    let mut client = Client::new(&group, 1);
    client.call(b"before");
    let fillers = (0..32).map(|number| directory.join(format!("filler-{number}")));
    fillers.clone().for_each(|path| drop(File::create(path)));
    let caller = std::thread::spawn(move || (0..40).for_each(|_| drop(client.call(b"op"))));
    let reason = group.poll("the log waits", || {
        group
            .status(0)?
            .reason
            .filter(|reason| reason.contains("acknowledges nothing"))
    });
    assert!(
        reason.contains("free inodes") && !reason.contains("space"),
        "{reason}"
    );
    fillers.for_each(|path| drop(fs::remove_file(path)));
    caller.join().unwrap();
    group.poll("no complaint", || {
        group.status(0).filter(|report| report.reason.is_none())
    });
}

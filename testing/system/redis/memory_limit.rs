//! A cache of 1 GiB stays within 1.15 times its memory limit, in cgroups of that size.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};

use electrode_lab::{MemoryLimit, patience, root_or_skip};
use electrode_vr::SplitMix64;

use super::harness::{Group, StopOnDrop};
use crate::setup::{self, Part};

const LIMIT_MIB: u64 = 1024;
const MOST_MIB: u64 = LIMIT_MIB * 115 / 100;

/// More keys with values of 100 bytes than the limit holds.
const SMALL: u64 = 5_500_000;

/// The last of them stay in use.
const HOT: Range<u64> = SMALL - 200_000..SMALL;

/// Neighbouring numbers are far apart among the keys.
fn key(number: u64) -> String {
    format!("{:016x}", SplitMix64(number).next())
}

/// Sends a command for each of these keys, with a value of so many bytes unless that is 0. A view change repeats a pipeline.
fn send(group: &Group, name: &str, numbers: impl Iterator<Item = u64>, bytes: usize) {
    let client = redis::Client::open(group.addresses.url(group.primary())).unwrap();
    let (mut numbers, value) = (numbers.peekable(), vec![7_u8; bytes]);
    let mut connection = client.get_connection().unwrap();
    while numbers.peek().is_some() {
        let mut pipeline = redis::pipe();
        for number in numbers.by_ref().take((512 << 10) / (bytes + 512) + 1) {
            let command = pipeline.cmd(name).arg(key(number));
            command.arg((bytes > 0).then_some(&value[..])).ignore();
        }
        group.poll(name, || match pipeline.exec(&mut connection) {
            Ok(()) => Some(()),
            Err(error) => {
                assert_ne!(error.code(), Some("OOM"), "{error}");
                group.check_running().unwrap();
                connection = client.get_connection().ok()?;
                None
            }
        });
    }
}

fn confine(group: &Group, replica: usize) -> MemoryLimit {
    MemoryLimit::new(group.pid(replica).unwrap(), MOST_MIB << 20).unwrap()
}

#[track_caller]
fn assert_peaks(group: &Group, stage: &str) {
    group.check_running().unwrap();
    let peaks = [0, 1, 2].map(|replica| group.memory_mib(replica, "VmHWM").unwrap());
    println!("{stage}: peaks of {peaks:?} MiB");
    assert!(peaks.iter().all(|peak| *peak <= MOST_MIB), "{stage}");
}

/// Waits until each replica has little more than its data needs, and reports that.
#[track_caller]
fn wait_compact(group: &Group) {
    let sizes = group.poll("little fragmentation", || {
        let sizes = [0, 1, 2].map(|replica| {
            let metric = |name| group.metric(replica, name).map(|bytes| bytes >> 20);
            let data = metric("store_allocated_bytes")?;
            let resident = group.memory_mib(replica, "RssAnon")?;
            let is_true = data <= resident && data <= metric("store_footprint_bytes")? + 8;
            (is_true && resident <= data + data / 5 + 48).then_some((data, resident))
        });
        sizes.into_iter().collect::<Option<Vec<_>>>()
    });
    println!("data and resident MiB: {sizes:?}");
}

#[test]
fn a_cache_keeps_its_limit_with_checkpoints_a_recovery_and_values_that_grow() {
    if setup::skips(
        &[Part::SmallLimit, Part::Shards],
        "it fills a limit of its own at one process",
    ) || !root_or_skip("memory cgroups")
    {
        return;
    }
    let mut group = Group::start_with(&[
        "--durability=disk",
        &format!("--memory-limit-mib={LIMIT_MIB}"),
        "--maxmemory-policy=allkeys-lru",
    ]);
    let mut cgroups = [0, 1, 2].map(|replica| Some(confine(&group, replica)));
    send(&group, "SET", 0..SMALL, 100);
    assert_peaks(&group, "small keys");

    let lost = group.backups()[0];
    group.kill(lost);
    cgroups[lost] = None;
    std::fs::remove_dir_all(group.state_dir(lost)).unwrap();
    group.spawn(lost);
    cgroups[lost] = Some(confine(&group, lost));
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&is_over);
        let mut random = SplitMix64(1);
        let overwrites = std::iter::repeat_with(move || SMALL - random.next() % (SMALL / 2));
        let overwrites = overwrites.take_while(|_| !is_over.load(Ordering::Relaxed));
        scope.spawn(|| send(&group, "SET", overwrites, 100));
        // An unoptimised replica may need several attempts, until rule 41 gives it enough time to load the checkpoint.
        electrode_lab::Group::wait_ready(&group, 5 * patience()).unwrap();
    });
    assert_peaks(&group, "a recovery beside overwrites");

    let mut next = SMALL;
    for bytes in [700, 5_000, 100_000] {
        let count = (LIMIT_MIB << 20) / 8 / bytes as u64;
        for _ in 0..6 {
            send(&group, "GET", HOT, 0);
            send(&group, "SET", next..next + count, bytes);
            next += count;
        }
        assert_peaks(&group, &format!("values of {bytes} bytes"));
    }
    wait_compact(&group);
    // The history of changes keeps the last long values, which are spread over many pages.
    send(
        &group,
        "DEL",
        (HOT.start..next).filter(|number| number % 50 != 0),
        0,
    );
    wait_compact(&group);
    assert_peaks(&group, "deletions");
    group.wait_equal();
}

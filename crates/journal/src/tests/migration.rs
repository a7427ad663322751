//! State directories that earlier builds wrote (`testing/system/fixtures`) open whole, also after a
//! crash at any point of the migration.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use electrode_vr::{Promise, ReplicaId};

use super::{Place, Random, place};
use crate::forgetful::Forgetful;
use crate::{DiskError, DiskLog, Files, Identity, PROMISE, PromiseFile, ReadOnly};

const FORMAT_1: Identity = Identity {
    index: ReplicaId(1),
    replicas: 3,
};
const OLD_LOG: &str = "log-0000000000000001";
const NEW_LOG: &str = "log-0000000000000003";
const CHECKPOINT: &str = "checkpoint-0000000000004000";

/// The promise and the log of a fixture, in one directory.
fn fixture(commit: &str, identity: Identity) -> Forgetful {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../testing/system/fixtures");
    let state_dir = fixtures.join(format!("{commit}/{}", identity.index));
    let log = fs::read_dir(state_dir.join("log")).unwrap();
    let paths = log.map(|entry| entry.unwrap().path());
    let mut files = Forgetful::default();
    for path in paths.chain([state_dir.join(PROMISE)]) {
        let name = path.file_name().unwrap().to_str().unwrap();
        files.tamper(name, Some(fs::read(&path).unwrap()));
    }
    files.sync_directory().unwrap();
    files
}

fn contents(files: &Forgetful) -> BTreeMap<String, Vec<u8>> {
    files.disk().seen.clone()
}

/// What a start finds.
fn start(files: impl Files, identity: Identity) -> Result<(Promise, Place), DiskError> {
    let (_, kept) = PromiseFile::open(files.another(), identity)?;
    let (mut log, found) = DiskLog::open(files, identity)?;
    log.mark()?;
    let (promise, found) = (kept.promise.unwrap(), found.unwrap());
    assert_eq!(found.group, promise.group);
    assert_eq!(found.stored.checkpoint().unwrap().0, 0x4000);
    Ok((promise, place(&found.stored)))
}

#[test]
fn every_format_reads_the_same_without_a_change_to_the_disk() {
    let alone = Identity {
        index: ReplicaId(0),
        replicas: 1,
    };
    for (commit, identity) in [
        ("9a1fcfe", FORMAT_1),
        ("8659da8", alone),
        ("706c809", alone),
    ] {
        let files = fixture(commit, identity);
        // Any write fails.
        files.disk().left = Some(0);
        let read = start(ReadOnly::new(files.clone()), identity).unwrap();
        assert!(read.1.1.0 > 0x4000, "{commit} has a log");
        files.disk().left = None;
        assert_eq!(start(files, identity).unwrap(), read, "{commit}");
    }
}

#[test]
fn a_migration_survives_a_crash_at_any_point_and_keeps_the_old_log_until_it_is_done() {
    let old = fixture("9a1fcfe", FORMAT_1);
    let (counted, before) = (old.copy(), contents(&old));
    counted.disk().left = Some(usize::MAX);
    let whole = start(counted.clone(), FORMAT_1).unwrap();
    let operations = usize::MAX - counted.disk().left.unwrap();
    let mut random = Random(1);
    for left in 0..=operations {
        // In round 0 only the process dies, in the others the power fails.
        for round in 0..8 {
            let files = old.copy();
            // The second crash hits the start after the first one.
            for left in [left, random.below(operations)] {
                files.disk().left = Some(left);
                let _ = start(files.clone(), FORMAT_1);
                if round > 0 {
                    files.disk().lose_power(|limit| random.below(limit));
                }
                let now = contents(&files);
                assert!(now.get(OLD_LOG) == before.get(OLD_LOG) || now.contains_key(NEW_LOG));
                assert_eq!(now[CHECKPOINT], before[CHECKPOINT]);
            }
            files.disk().left = None;
            assert_eq!(start(files.clone(), FORMAT_1).unwrap(), whole, "{left}");
            let names: Vec<String> = contents(&files).into_keys().collect();
            assert_eq!(names, [CHECKPOINT, "durable", NEW_LOG, PROMISE]);
        }
    }
}

#[test]
fn damage_in_format_1_is_reported_and_the_log_stays_as_it_is() {
    let old = fixture("9a1fcfe", FORMAT_1);
    for name in [OLD_LOG, CHECKPOINT, PROMISE] {
        let good = &contents(&old)[name];
        let flipped = (0..good.len()).step_by(7).map(|at| {
            let mut bytes = good.clone();
            bytes[at] ^= 1;
            Some(bytes)
        });
        let cut = Some(good[..good.len() - 8].to_vec());
        for bytes in flipped
            .chain([cut])
            .chain((name != PROMISE).then_some(None))
        {
            let files = old.copy();
            files.tamper(name, bytes);
            let before = contents(&files);
            let error = match name {
                PROMISE => PromiseFile::open(files.clone(), FORMAT_1).map(drop),
                _ => DiskLog::open(files.clone(), FORMAT_1).map(drop),
            };
            assert!(
                matches!(
                    error,
                    Err(DiskError::Damaged { .. } | DiskError::LostPromise(_))
                ),
                "{name}: {error:?}"
            );
            assert_eq!(contents(&files), before);
        }
    }
}

#[test]
fn a_torn_write_in_format_1_is_left_out() {
    let old = fixture("9a1fcfe", FORMAT_1);
    let whole = start(old.copy(), FORMAT_1).unwrap();
    let torn = [&contents(&old)[OLD_LOG][..], b"ELOG\x02\0\0\0"].concat();
    for (name, bytes) in [(OLD_LOG, torn), ("log-0000000000000002", Vec::new())] {
        let files = old.copy();
        files.tamper(name, Some(bytes));
        assert_eq!(start(files.clone(), FORMAT_1).unwrap(), whole);
        assert!(!contents(&files).contains_key(name));
    }
}

#[test]
fn another_replicas_directory_is_not_migrated() {
    let files = fixture("9a1fcfe", FORMAT_1);
    let before = contents(&files);
    let other = Identity {
        index: ReplicaId(2),
        ..FORMAT_1
    };
    let promise = PromiseFile::open(files.clone(), other).map(drop);
    for error in [promise, DiskLog::open(files.clone(), other).map(drop)] {
        assert!(matches!(error, Err(DiskError::Foreign { .. })), "{error:?}");
    }
    assert_eq!(contents(&files), before);
}

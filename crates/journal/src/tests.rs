//! The log on a file system that forgets unsynced bytes: durable ops are never missing, no op is
//! ever made up, and damage is never taken for a torn write.

mod ahead;
mod damage;
mod golden;
mod migration;
mod opening;
mod pace;
mod saved;
mod tail;
mod vanished;

use electrode_vr::{Digest, GroupId, OpNumber, ReplicaId, Stored, StoredCheckpoint, View};

use crate::author::Author;
use crate::forgetful::Forgetful;
use crate::{CheckpointWriter, DiskError, DiskLog, Found, Identity};

const IDENTITY: Identity = Identity {
    index: ReplicaId(1),
    replicas: 3,
};
const GROUP: GroupId = GroupId(7);

/// A small random generator; good enough for tests.
struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self
            .0
            .wrapping_mul(0x5851_f42d_4c95_7f2d)
            .wrapping_add(0x1405_7b7e_f767_814f);
        usize::try_from(self.0 >> 33).unwrap() % limit.max(1)
    }
}

fn open(files: &Forgetful) -> Result<(DiskLog<Forgetful>, Option<Found>), DiskError> {
    DiskLog::open(files.clone(), IDENTITY)
}

/// Writes a checkpoint to its end, in several pieces.
fn write_checkpoint(files: &Forgetful, checkpoint: &StoredCheckpoint) -> Result<(), DiskError> {
    let mut writer =
        CheckpointWriter::begin(files.clone(), checkpoint.clone(), 100, crate::FORMAT)?;
    while writer.go_on()? {}
    Ok(())
}

/// Where a log stands: last normal view, last op, its digest.
type Place = (View, OpNumber, Digest);

fn place(stored: &Stored) -> Place {
    (stored.last_normal(), stored.op(), stored.digest())
}

/// Writes, syncs and checkpoints at random. Then the power is cut, sometimes in the middle of a
/// failing operation.
fn life(files: &Forgetful, author: &mut Author, random: &mut Random) -> (Vec<Place>, Place) {
    let (mut log, found) = open(files).expect("a torn tail is no damage");
    if let Some(found) = found {
        author.stored = found.stored;
        author.view = author.stored.last_normal().0;
    } else {
        *author = Author::new();
    }
    let mut written = vec![place(&author.stored)];
    let mut durable = place(&author.stored);
    if random.below(3) == 0 {
        files.disk().left = Some(random.below(60));
    }
    let mut steps = 0;
    while steps < 3 + random.below(40) {
        steps += 1;
        let result = match random.below(8) {
            _ if author.view == 0 => {
                let write = author.enter(|limit| random.below(limit));
                log.write(&write).and_then(|()| log.sync())
            }
            0 => {
                let write = author.enter(|limit| random.below(limit));
                log.write(&write).and_then(|()| log.sync())
            }
            1 => {
                let checkpoint = author.checkpoint();
                log.rotate()
                    .and_then(|()| write_checkpoint(files, &checkpoint))
                    .and_then(|()| log.trim(checkpoint.op))
            }
            2 => log.sync(),
            3 => log.mark(),
            _ => {
                let write = author.append(|limit| random.below(limit));
                log.write(&write)
            }
        };
        written.push(place(&author.stored));
        if result.is_err() {
            break;
        }
        if !log.dirty() {
            durable = place(&author.stored);
        }
    }
    files.disk().lose_power(|limit| random.below(limit));
    (written, durable)
}

#[test]
fn what_was_synced_survives_every_power_cut_and_nothing_is_made_up() {
    for seed in 0..400 {
        let mut random = Random(seed);
        let files = Forgetful::default();
        let mut author = Author::new();
        for _ in 0..6 {
            let (written, durable) = life(&files, &mut author, &mut random);
            let (_, found) = open(&files).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
            let Some(found) = found else {
                assert_eq!(durable.1, OpNumber(0), "seed {seed}: the log is gone");
                continue;
            };
            let there = place(&found.stored);
            let covered = found.stored.checkpoint().unwrap_or_default();
            assert!(
                there.1.max(covered) >= durable.1 && there.0 >= durable.0,
                "seed {seed}: {durable:?} was durable, {there:?} is there"
            );
            assert!(written.contains(&there), "seed {seed}: {there:?} never was");
            assert_eq!(found.group, GROUP);
        }
    }
}

#[test]
fn a_missing_file_or_checkpoint_is_damage() {
    let mut random = Random(6);
    let files = Forgetful::default();
    let mut author = Author::new();
    let (mut log, _) = open(&files).unwrap();
    log.write(&author.enter(|limit| random.below(limit)))
        .unwrap();
    let checkpoint = author.checkpoint();
    log.rotate().unwrap();
    write_checkpoint(&files, &checkpoint).unwrap();
    let op = checkpoint.op;
    log.trim(op).unwrap();
    log.write(&author.append(|limit| random.below(limit)))
        .unwrap();
    log.rotate().unwrap();
    let all = files.disk().seen.clone();
    assert_eq!(
        all.keys().collect::<Vec<_>>(),
        [
            &crate::disk_log::checkpoint_name(op),
            crate::mark::MARK,
            &crate::disk_log::log_name(1),
            &crate::disk_log::log_name(2)
        ],
        "the file that the checkpoint covers is gone"
    );
    let refused = || matches!(open(&files), Err(DiskError::Damaged { .. }));
    assert!(!refused());
    for name in [
        crate::disk_log::checkpoint_name(op),
        crate::disk_log::log_name(1),
        crate::disk_log::log_name(2),
    ] {
        files.disk().seen.remove(&name);
        assert!(refused(), "{name} is missing");
        files.disk().seen = all.clone();
        let middle = all[&name].len() / 2;
        files.disk().seen.get_mut(&name).unwrap()[middle] ^= 1;
        assert!(refused(), "{name} is damaged");
        files.disk().seen = all.clone();
    }
}

#[test]
fn a_log_of_another_replica_is_refused_by_name() {
    let files = Forgetful::default();
    let (mut log, _) = open(&files).unwrap();
    log.write(&Author::new().enter(|_| 1)).unwrap();
    log.sync().unwrap();
    let other = Identity {
        index: ReplicaId(2),
        replicas: 3,
    };
    let error = DiskLog::open(files, other).map(|(_, found)| found.is_some());
    assert!(
        error.as_ref().is_err_and(|error| error
            .to_string()
            .contains("replica 1 of 3 in group 0000000000000007")),
        "{error:?}"
    );
}

#[test]
fn a_checkpoint_is_read_back_in_pieces_of_any_length() {
    let files = Forgetful::default();
    let mut author = Author::new();
    let (mut log, _) = open(&files).unwrap();
    log.write(&author.enter(|_| 2)).unwrap();
    let mut checkpoint = author.checkpoint();
    let content: Vec<u8> = (0..=255).cycle().take(1234).collect();
    checkpoint.content = std::sync::Arc::new(content.clone());
    log.rotate().unwrap();
    write_checkpoint(&files, &checkpoint).unwrap();
    let back = crate::checkpoint::open_checkpoint(&files, checkpoint.op).unwrap();
    assert_eq!(back, checkpoint);
    for count in [1, 99, 100, 101, 777, 5000] {
        let mut bytes = Vec::new();
        while bytes.len() < content.len() {
            bytes.extend(back.content.read(bytes.len() as u64, count).unwrap());
        }
        assert_eq!(bytes, content);
    }
}

#[test]
fn a_crash_amid_a_checkpoint_leaves_the_one_before_it_and_its_log() {
    for pieces in 0..5 {
        let files = Forgetful::default();
        let mut author = Author::new();
        let (mut log, _) = open(&files).unwrap();
        log.write(&author.enter(|_| 2)).unwrap();
        let first = author.checkpoint();
        log.rotate().unwrap();
        write_checkpoint(&files, &first).unwrap();
        log.trim(first.op).unwrap();
        log.write(&author.append(|_| 2)).unwrap();
        log.sync().unwrap();
        let there = place(&author.stored);
        let mut writer =
            CheckpointWriter::begin(files.clone(), author.checkpoint(), 100, crate::FORMAT)
                .unwrap();
        let whole = (0..pieces).any(|_| !writer.go_on().unwrap());
        files.disk().lose_power(|limit| limit / 2);
        let (_, found) = open(&files).unwrap();
        let stored = found.unwrap().stored;
        let expected = if whole { there.1 } else { first.op };
        assert_eq!(
            (place(&stored), stored.checkpoint()),
            (there, Some(expected))
        );
    }
}

#[test]
fn a_file_whose_name_was_not_durable_when_the_process_ended_is_there_after_a_power_cut() {
    for operations in 0..12 {
        let files = Forgetful::default();
        let mut author = Author::new();
        let (mut log, _) = open(&files).unwrap();
        log.write(&author.enter(|_| 2)).unwrap();
        files.disk().left = Some(operations);
        let _ = log.rotate();
        files.disk().left = None;
        // The next process finds all that was written, and what it then says is durable has to be.
        let (mut log, _) = open(&files).unwrap();
        log.write(&author.append(|_| 2)).unwrap();
        log.sync().unwrap();
        log.mark().unwrap();
        files.disk().lose_power(|_| 0);
        let (_, found) = open(&files).unwrap();
        assert_eq!(place(&found.unwrap().stored), place(&author.stored));
    }
}

#[test]
fn records_that_a_start_reads_after_a_failed_sync_survive_a_power_cut() {
    let files = Forgetful::default();
    let mut author = Author::new();
    let (mut log, _) = open(&files).unwrap();
    log.write(&author.enter(|_| 1)).unwrap();
    log.sync().unwrap();
    log.write(&author.append(|_| 1)).unwrap();
    log.write(&author.append(|_| 2)).unwrap();
    files.disk().left = Some(0);
    log.sync().unwrap_err();
    files.disk().left = None;
    let last_op = || open(&files).unwrap().1.unwrap().stored.op();
    assert_eq!(last_op(), author.stored.op(), "from the cache");
    files.disk().lose_power(|_| 0);
    assert_eq!(last_op(), author.stored.op(), "from the disk");
}

#[test]
fn a_long_record_leaves_no_memory_behind() {
    let (mut log, _) = open(&Forgetful::default()).unwrap();
    let enter = Author::new().enter(|limit| if limit > 4 { 8 << 20 } else { 0 });
    log.write(&enter).unwrap();
    assert!(log.bytes > 8 << 20);
    assert_eq!(log.buffer.capacity(), 0);
}

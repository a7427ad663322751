//! Opening the log: replays the records, and tells a torn write from damage.
//!
//! A write that was under way when the power went leaves a torn tail. The replica hadn't
//! acknowledged it yet, so it is cut off. Damage to durable bytes is an error. Two witnesses tell
//! them apart: the mark, and every later record, which says how much was durable when it was
//! written. (The last synced records have neither witness until a mark is written; damage to them
//! looks like a torn write.)

use std::sync::{Arc, Mutex};

use electrode_vr::rules::{Rule, kept};
use electrode_vr::{GroupId, OpNumber, Stored, Write};

use crate::ahead::read_ahead;
use crate::backlog::{Committed, OnDisk, Place, read_copy_name, read_write};
use crate::checkpoint::{TEMPORARY, open_checkpoint};
use crate::disk_log::{
    Current, DiskLog, Header, Identity, checkpoint_name, failed, log_name, parse_name,
};
use crate::error::DiskError;
use crate::files::{Files, NamedErrors};
use crate::format::{FORMAT, number_of, same_version};
use crate::mark::{MARK, Slots};
use crate::migration::{migrate, remove_old};
use crate::pace::FileStart;
use crate::record::{ALIGNMENT, Kind, Record, decode};

/// A log of so many files is read ahead. That holds two files in memory, and the state isn't there yet.
const MANY_FILES: usize = 5;

/// A log that was found on disk.
#[derive(Debug)]
pub struct Found {
    /// The group that it belongs to.
    pub group: GroupId,
    /// The log and the latest checkpoint.
    pub stored: Stored,
    /// Bytes of a torn write that were cut off.
    pub torn_bytes: u64,
}

/// What the files that were read so far result in.
#[derive(Default)]
struct Replayed {
    stored: Option<Stored>,
    /// Whether committed entries are left on disk, and whether there are any.
    leaves_backlog: bool,
    has_backlog: bool,
    cuts: Vec<(Place, OpNumber)>,
}

impl<F: Files> DiskLog<F> {
    /// Opens the log in this directory; `None` if no view was ever entered in it. A log of format 1
    /// is migrated. With [`ReadOnly`](crate::ReadOnly) files nothing on disk changes.
    ///
    /// # Errors
    /// [`DiskError::Damaged`] when durable bytes are missing or changed;
    /// [`DiskError::OtherVersion`] when any file is of another version, even if others are damaged;
    /// files can't be read; the log is another replica's.
    pub fn open(files: F, identity: Identity) -> Result<(DiskLog<F>, Option<Found>), DiskError> {
        DiskLog::open_with(files, identity, false)
    }

    /// The same. With `leaves_backlog` only [`electrode_vr::Replica::restore`] can use what is found.
    pub(crate) fn open_with(
        files: F,
        identity: Identity,
        leaves_backlog: bool,
    ) -> Result<(DiskLog<F>, Option<Found>), DiskError> {
        let mut again = files.another();
        match DiskLog::open_damaged_or_not(files, identity, leaves_backlog) {
            Err(damage @ DiskError::Damaged { .. }) => {
                // A file that looks missing or damaged may only be of another version.
                refuse_other_versions(&mut again)?;
                Err(damage)
            }
            opened => opened,
        }
    }

    /// Changes nothing before it has read every file that counts.
    fn open_damaged_or_not(
        mut files: F,
        identity: Identity,
        leaves_backlog: bool,
    ) -> Result<(DiskLog<F>, Option<Found>), DiskError> {
        migrate(&mut files, identity)?;
        let names = files.try_list()?;
        let numbers = log_numbers(&names);
        let checkpoints = names.iter().filter_map(|it| parse_name(it, "checkpoint-"));
        let checkpoint = match checkpoints.max() {
            Some(op) => Some(open_checkpoint(&files, OpNumber(op))?),
            None => None,
        };

        let slots = Slots::read(&mut files, &names)?;
        let mark = slots.newest();

        let mut log = DiskLog::empty(files, identity);
        log.slots = Arc::new(Mutex::new(slots));
        if let Some(mark) =
            mark.filter(|mark| numbers.last().is_none_or(|last| *last < mark.number))
        {
            let name = log_name(mark.number);
            return Err(log
                .files
                .damaged(&name, 0, "it was durable, but is missing"));
        }
        let mut replayed = Replayed {
            leaves_backlog,
            ..Replayed::default()
        };
        let mut torn_bytes = 0;
        let ahead = (numbers.len() >= MANY_FILES).then(|| numbers.clone());
        let ahead = ahead.and_then(|numbers| {
            read_ahead(&log.files, 0, move |mut files, give| {
                numbers.iter().all(|it| give(files.read(&log_name(*it))));
            })
        });
        for (at, number) in numbers.iter().enumerate() {
            let (name, last) = (log_name(*number), at + 1 == numbers.len());
            let bytes = ahead.as_ref().and_then(|it| it.recv().ok());
            let bytes = bytes.unwrap_or_else(|| log.files.read(&name));
            let bytes = bytes.map_err(failed(&log.files, "reading", &name))?;
            torn_bytes = log.replay(*number, bytes, last, &mut replayed)?;
        }
        let found = replayed.stored.filter(|_| log.now.entered);
        let Some(mut stored) = found else {
            return Ok((log.discard(&names)?, None));
        };
        let base = log.starts[0].op;
        let covered = checkpoint.as_ref().map_or(OpNumber(0), |known| known.op);
        if base > covered {
            let what = format!(
                "the log starts after op {base}, and the checkpoint or the file before it is missing"
            );
            return Err(log.files.damaged(&log_name(log.starts[0].number), 0, &what));
        }
        if let Some(checkpoint) = checkpoint {
            let op = checkpoint.op;
            let what = |error| {
                log.files
                    .damaged(&checkpoint_name(op), 0, &format!("{error}"))
            };
            stored.apply(Write::Checkpoint(checkpoint)).map_err(what)?;
            log.witness(checkpoint_name(op))?;
            log.trim(op)?;
        }
        for start in log.starts.clone() {
            log.witness(log_name(start.number))?;
        }
        slots.settle(&mut log.files)?;
        remove_old(&mut log.files, &names, numbers[0])?;
        if names.iter().any(|name| name == TEMPORARY) {
            log.files.try_remove(TEMPORARY)?;
        }
        log.checkpointed = log.starts[0];
        if replayed.has_backlog {
            stored.set_backlog(Arc::new(OnDisk {
                files: log.files.another(),
                numbers: log.starts[0].number..=log.starts[log.starts.len() - 1].number,
                cuts: replayed.cuts,
            }));
        }
        log.known_committed = mark.and_then(|mark| mark.committed);
        stored.set_committed(log.known_committed);
        log.verify(&names)?;
        if !log.is_verified() {
            stored.set_unverified();
        }
        let found = Found {
            group: log.now.group,
            stored,
            torn_bytes,
        };
        Ok((log, Some(found)))
    }

    /// Replays one file's records; returns how many bytes of a torn write it ended with.
    fn replay(
        &mut self,
        number: u64,
        bytes: Vec<u8>,
        last: bool,
        replayed: &mut Replayed,
    ) -> Result<u64, DiskError> {
        let stored = &mut replayed.stored;
        let name = log_name(number);
        same_version(&self.files, &name, &bytes, number)?;
        let path = self.files.path(&name);
        let damaged = |offset: usize, what: String| DiskError::Damaged {
            path: path.clone(),
            offset: offset as u64,
            what,
        };
        let (mut at, mut synced) = (0, 0);
        while let Some(record) = decode(&bytes, number, at) {
            if at == 0 {
                let header: Header = record
                    .read(Kind::Header)
                    .ok_or_else(|| damaged(0, "it has no header".into()))?;
                check_owner(self.identity, &header, &path)?;
                if !self.replay_header(number, header, stored) {
                    return Err(damaged(0, "it doesn't follow the file before it".into()));
                }
            } else {
                let stored = stored.as_mut().expect("the header came first");
                let (write, committed) = read_write(&record)
                    .ok_or_else(|| damaged(at, "a record of an unknown kind".into()))?;
                if let Write::Dirty(view) = write {
                    self.dirty_flag = view;
                    self.copy_name = read_copy_name(&record);
                }
                if let Write::Enter { group, after, .. } = &write {
                    replayed.cuts.push(((number, at as u64), *after));
                    self.now.entered = true;
                    self.now.group = *group;
                }
                stored
                    .apply(write)
                    .map_err(|error| damaged(at, error.to_string()))?;
                if let Some(Committed(op, digest)) = committed.filter(|_| replayed.leaves_backlog) {
                    replayed.has_backlog |= stored.drop_committed(op, digest);
                }
                self.now.last_normal = stored.last_normal();
                self.now.op = stored.op();
                self.now.digest = stored.digest();
            }
            (at, synced) = (record.end, record.synced);
        }
        self.bytes += at as u64;
        let torn = (bytes.len() - at) as u64;
        let marked = self.mark_on_disk().filter(|mark| mark.number == number);
        let durable = marked.map_or(0, |mark| mark.length);
        if durable > at as u64 || torn > 0 && (!last || vouched_for(&bytes, number, at, decode)) {
            return Err(damaged(at, "it was durable, but is corrupt".into()));
        }
        if at == 0 && !last {
            return Err(damaged(0, "the file is empty".into()));
        }
        if last {
            self.rewrite(&name, &bytes[..at], durable.max(synced))?;
            self.settle(&name, number, at as u64, torn)?;
        }
        // Preallocated zeros are no write.
        let is_written = bytes[at..].iter().any(|byte| *byte != 0);
        Ok(if is_written { torn } else { 0 })
    }

    /// A file begins with this header. Returns whether it follows the one before it.
    fn replay_header(&mut self, number: u64, header: Header, stored: &mut Option<Stored>) -> bool {
        let said = (header.last_normal, header.op, header.digest);
        let before = stored.get_or_insert_with(|| Stored::starting_after(said.0, said.1, said.2));
        if said != (before.last_normal(), before.op(), before.digest()) {
            return false;
        }
        self.now = header;
        self.starts.push_back(FileStart {
            number,
            op: header.op,
            bytes: self.bytes,
        });
        true
    }

    /// Writes the bytes after `durable` again. After a failed sync Linux marks their pages clean, so
    /// they may have been read from the cache, and another sync alone wouldn't write them.
    fn rewrite(&mut self, name: &str, bytes: &[u8], durable: u64) -> Result<(), DiskError> {
        let tail = usize::try_from(durable).ok().and_then(|at| bytes.get(at..));
        match tail.filter(|tail| !tail.is_empty() && kept(Rule::TailRewritten)) {
            Some(tail) => self.files.try_overwrite(name, durable, tail),
            None => Ok(()),
        }
    }

    /// Cuts a torn write off the last file, and syncs the rest, which may have been in memory only.
    fn settle(&mut self, name: &str, number: u64, length: u64, torn: u64) -> Result<(), DiskError> {
        if length == 0 {
            // The power went while the file was being begun. It is removed, and the one before it
            // is the last.
            self.files.try_remove(name)?;
            let before = self.starts.back().map(|start| start.number);
            return match before {
                None => Ok(()),
                Some(before) => {
                    let name = log_name(before);
                    let bytes = self.files.try_read(&name)?;
                    self.settle(&name, before, bytes.len() as u64, 0)
                }
            };
        }
        if torn > 0 {
            self.files.try_truncate(name, length)?;
        }
        self.files.try_sync(name)?;
        // The process that began this file may have ended before its name was durable.
        self.files.try_sync_directory(name)?;
        self.current = Some(Current {
            number,
            length,
            synced: length,
            version: FORMAT,
        });
        Ok(())
    }

    /// Removes a log in which no view was ever entered: no replica or client relies on it.
    fn discard(mut self, names: &[String]) -> Result<DiskLog<F>, DiskError> {
        // The mark goes first: left alone it would vouch for a log that is gone.
        if names.iter().any(|name| name == MARK) {
            self.files.try_remove(MARK)?;
            self.files
                .sync_directory()
                .map_err(failed(&self.files, "syncing", ""))?;
        }
        for name in names {
            let ours = parse_name(name, "log-").is_some()
                || parse_name(name, "checkpoint-").is_some()
                || name == TEMPORARY;
            if ours && self.files.try_exists(name)? {
                self.files.try_remove(name)?;
            }
        }
        self.files
            .sync_directory()
            .map_err(failed(&self.files, "syncing", ""))?;
        Ok(DiskLog::empty(self.files, self.identity))
    }
}

/// The numbers of the log files that count. After a power cut, files may be back that had been
/// removed. Only the unbroken row of files up to the last one counts.
pub(crate) fn log_numbers(names: &[String]) -> Vec<u64> {
    let numbers = names.iter().filter_map(|name| parse_name(name, "log-"));
    let mut numbers: Vec<u64> = numbers.collect();
    numbers.sort_unstable();
    let gap = numbers.windows(2).rposition(|pair| pair[0] + 1 != pair[1]);
    numbers.split_off(gap.map_or(0, |at| at + 1))
}

/// Refuses the file with this header if it is another replica's.
pub(crate) fn check_owner(
    Identity { index, replicas }: Identity,
    header: &Header,
    path: &std::path::Path,
) -> Result<(), DiskError> {
    if (header.index, header.replicas) == (index.0, replicas) {
        return Ok(());
    }
    Err(DiskError::Foreign {
        path: path.to_owned(),
        index: header.index,
        replicas: header.replicas,
        group: header.group,
    })
}

/// Whether any readable record after `at` says that the bytes at `at` were durable when it was
/// written. The search goes on after a record that doesn't: records that are synced together all
/// name the durable length from before that sync.
pub(crate) fn vouched_for(
    bytes: &[u8],
    number: u64,
    at: usize,
    decode: fn(&[u8], u64, usize) -> Option<Record<'_>>,
) -> bool {
    let mut later = at + ALIGNMENT;
    while later < bytes.len() {
        let Some(record) = decode(bytes, number, later) else {
            later += ALIGNMENT;
            continue;
        };
        if record.synced > at as u64 {
            return true;
        }
        if !kept(Rule::AllLaterRecordsAsked) {
            return false;
        }
        later = record.end;
    }
    false
}

/// Reads every file; the first one of another version is an error.
fn refuse_other_versions<F: Files>(files: &mut F) -> Result<(), DiskError> {
    let names = files.try_list()?;
    for name in names {
        if let Some(number) = number_of(&name) {
            let bytes = files.try_read(&name)?;
            same_version(files, &name, &bytes, number)?;
        }
    }
    Ok(())
}

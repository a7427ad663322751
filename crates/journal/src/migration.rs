//! Migrates a log of disk format 1 (docs/internals/storage.md, "Format 1").
//!
//! The ops after the checkpoint are written to one new file. Its number leaves a gap after the old
//! files, so they stop counting at the moment when it is renamed into place. They are removed only
//! after the new log has been read back. The checkpoint stays as it is until the next one replaces it.

use std::collections::BTreeMap;

use electrode_vr::migrated::Migrated;
use electrode_vr::{ClientId, Digest, OpNumber, RequestNumber, Write};

use crate::disk_log::{Header, Identity, checkpoint_name, log_name, parse_name};
use crate::error::DiskError;
use crate::files::{Files, NamedErrors};
use crate::format::same_version;
use crate::format_1::{self, Checkpoint, Entry};
use crate::mark::{Mark, Slots};
use crate::record::{Kind, encode, version_at};
use crate::replay::{check_owner, log_numbers, vouched_for};

/// The new file's name while it is being written.
const TEMPORARY: &str = "log.new";

/// Entries in a record of the new file: at most 8 MiB.
const RECORD_ENTRIES: usize = 256;

/// The number of sessions that format 1 kept.
const SESSIONS: usize = 4096;

/// Migrates the log in this directory, if it is of format 1.
pub(crate) fn migrate<F: Files>(files: &mut F, identity: Identity) -> Result<(), DiskError> {
    let names = files.try_list()?;
    let numbers = log_numbers(&names);
    let (Some(&first), Some(&last)) = (numbers.first(), numbers.last()) else {
        return Ok(());
    };
    if !is_old(files, first)? {
        return Ok(());
    }
    let mark = Slots::read(files, &names)?.newest();
    if let Some(mark) = mark.filter(|mark| mark.number > last) {
        let name = log_name(mark.number);
        return Err(files.damaged(&name, 0, "it was durable, but is missing"));
    }
    let mut log = None;
    for number in numbers {
        replay(files, number, number == last, mark, &mut log)?;
    }
    let mut log = log.ok_or_else(|| files.damaged(&log_name(first), 0, "it has no header"))?;
    check_owner(identity, &log.start, &files.path(&log_name(first)))?;

    let mut sessions = Sessions::default();
    let checkpoints = names.iter().filter_map(|it| parse_name(it, "checkpoint-"));
    let covered = OpNumber(checkpoints.max().unwrap_or(0));
    if log.start.entered && log.start.op > covered {
        let what = "the checkpoint or the file before it is missing";
        return Err(files.damaged(&log_name(first), 0, what));
    }
    if covered > OpNumber(0) {
        let name = checkpoint_name(covered);
        let bytes = files.try_read(&name)?;
        let checkpoint = format_1::checkpoint(&bytes, covered)
            .ok_or_else(|| files.damaged(&name, 0, "it isn't the checkpoint that was written"))?;
        log.start_at(&checkpoint);
        sessions = Sessions::of(&checkpoint);
    }
    write(files, last + 2, &log, sessions)
}

/// Removes the files of format 1 before log file `first`, whose name is durable.
pub(crate) fn remove_old<F: Files>(
    files: &mut F,
    names: &[String],
    first: u64,
) -> Result<(), DiskError> {
    let numbers = names.iter().filter_map(|name| parse_name(name, "log-"));
    // A file that was just begun has no version; it is the one before the gap.
    let before: Vec<u64> = numbers.filter(|number| number + 1 < first).collect();
    let mut migrated = false;
    for number in &before {
        migrated |= is_old(files, *number)?;
    }
    for number in before.into_iter().filter(|_| migrated) {
        files.try_remove(&log_name(number))?;
    }
    Ok(())
}

fn is_old<F: Files>(files: &F, number: u64) -> Result<bool, DiskError> {
    /// More than a header has.
    const HEADER: usize = 256;
    let start = files.try_read_at(&log_name(number), 0, HEADER)?;
    Ok(version_at(&start, number) == Some(format_1::VERSION))
}

/// A log of format 1.
struct OldLog {
    /// Its owner, its last normal view, and the op and digest before the first entry.
    start: Header,
    entries: Vec<(Entry, Digest)>,
}

impl OldLog {
    fn end(&self) -> (OpNumber, Digest) {
        let op = OpNumber(self.start.op.0 + self.entries.len() as u64);
        (op, self.entries.last().map_or(self.start.digest, |it| it.1))
    }

    /// The number of entries up to `op`, if the log has this digest there.
    fn up_to(&self, op: OpNumber, digest: Digest) -> Option<usize> {
        let count = usize::try_from(op.0.checked_sub(self.start.op.0)?).ok()?;
        let there = match count.checked_sub(1) {
            None => self.start.digest,
            Some(last) => self.entries.get(last)?.1,
        };
        (there == digest).then_some(count)
    }

    /// Applies a write, and returns whether it follows the log.
    fn apply(&mut self, write: format_1::Write<'_>) -> bool {
        let (entries, digest) = match write {
            format_1::Write::Append {
                after,
                entries,
                digest,
                ..
            } if after == self.end().0 => (entries, digest),
            format_1::Write::Enter {
                group,
                view,
                after,
                digest_after,
                entries,
                digest,
            } if view >= self.start.last_normal => {
                let kept = self.up_to(after, digest_after);
                self.entries.truncate(kept.unwrap_or(0));
                let start = &mut self.start;
                if kept.is_none() {
                    (start.op, start.digest) = (after, digest_after);
                }
                (start.group, start.entered, start.last_normal) = (group, true, view);
                (entries, digest)
            }
            _ => return false,
        };
        for entry in entries {
            let (op, previous) = self.end();
            let digest = entry.chain(previous, op.0 + 1);
            self.entries.push((entry, digest));
        }
        self.end().1 == digest
    }

    /// Drops the entries that the checkpoint covers, and all if they don't lead to it.
    fn start_at(&mut self, checkpoint: &Checkpoint<'_>) {
        let covered = self.up_to(checkpoint.op, checkpoint.log_digest);
        self.entries.drain(..covered.unwrap_or(self.entries.len()));
        (self.start.op, self.start.digest) = (checkpoint.op, checkpoint.log_digest);
    }
}

/// Adds one file to the log. A torn write at the end of the last file is left out.
fn replay<F: Files>(
    files: &mut F,
    number: u64,
    last: bool,
    mark: Option<Mark>,
    log: &mut Option<OldLog>,
) -> Result<(), DiskError> {
    let name = log_name(number);
    let bytes = files.try_read(&name)?;
    same_version(files, &name, &bytes, number)?;
    let mut at = 0;
    while let Some(record) = format_1::record(&bytes, number, at) {
        let follows = match at {
            0 => format_1::header(&record).is_some_and(|start| {
                let entries = Vec::new();
                log.get_or_insert(OldLog { start, entries }).end() == (start.op, start.digest)
            }),
            _ => {
                (log.as_mut().zip(format_1::write(&record))).is_some_and(|(log, it)| log.apply(it))
            }
        };
        if !follows {
            return Err(files.damaged(&name, at as u64, "it doesn't follow the log before it"));
        }
        at = record.end;
    }
    let marked = mark.is_some_and(|mark| mark.number == number && mark.length > at as u64);
    let incomplete = at == 0 || at < bytes.len();
    if marked || incomplete && (!last || vouched_for(&bytes, number, at, format_1::record)) {
        let what = "it was durable, but is corrupt";
        return Err(files.damaged(&name, at as u64, what));
    }
    Ok(())
}

/// The client table of format 1, as far as it decides whether a request is applied.
#[derive(Default)]
struct Sessions {
    /// Each session's highest request, and the op of that request.
    by_client: BTreeMap<ClientId, (RequestNumber, OpNumber)>,
    by_age: BTreeMap<OpNumber, ClientId>,
}

impl Sessions {
    fn of(checkpoint: &Checkpoint<'_>) -> Sessions {
        let mut sessions = Sessions::default();
        for (client, session) in &checkpoint.sessions {
            sessions.insert(*client, session.highest, session.used);
        }
        sessions
    }

    fn insert(&mut self, client: ClientId, request: RequestNumber, op: OpNumber) {
        if let Some((_, used)) = self.by_client.insert(client, (request, op)) {
            self.by_age.remove(&used);
        }
        self.by_age.insert(op, client);
        if self.by_client.len() > SESSIONS
            && let Some((_, oldest)) = self.by_age.pop_first()
        {
            self.by_client.remove(&oldest);
        }
    }

    /// Whether the entry at `op` is its session's next request.
    fn admits(&mut self, op: OpNumber, entry: &Entry) -> bool {
        let highest = self.by_client.get(&entry.client).map_or(0, |it| it.0.0);
        let next = !entry.request.is_read() && entry.request.0 == highest + 1;
        if next {
            self.insert(entry.client, entry.request, op);
        }
        next
    }
}

/// Writes the log as file `number` of the current format, atomically.
fn write<F: Files>(
    files: &mut F,
    number: u64,
    log: &OldLog,
    mut sessions: Sessions,
) -> Result<(), DiskError> {
    let mut bytes = Vec::new();
    encode(Kind::Header, number, 0, 0, &log.start, &mut bytes);
    let mut op = log.start.op;
    for chunk in log.entries.chunks(RECORD_ENTRIES) {
        let after = op;
        let entries = chunk.iter().map(|(entry, digest)| {
            op = op.next();
            let op = sessions.admits(op, entry).then_some(&entry.op[..]);
            let digest = *digest;
            Migrated { digest, op }.entry()
        });
        let append = Write::Append {
            view: log.start.last_normal,
            after,
            entries: entries.collect(),
            digest: chunk[chunk.len() - 1].1,
        };
        // The file appears whole or not at all, so each record vouches for all before it.
        let offset = bytes.len() as u64;
        encode(Kind::Write, number, offset, offset, &append, &mut bytes);
    }
    files.try_create(TEMPORARY)?;
    files.try_append(TEMPORARY, &bytes)?;
    files.try_publish(TEMPORARY, &log_name(number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_requests_that_format_1_applied_are_admitted() {
        let (mut sessions, mut op) = (Sessions::default(), OpNumber(0));
        let mut admits = |client: usize, request: u64| {
            op = op.next();
            let entry = Entry {
                client: ClientId(client as u64),
                request: RequestNumber(request),
                op: Vec::new(),
            };
            sessions.admits(op, &entry)
        };
        assert!(admits(1, 1) && admits(2, 1) && admits(1, 2));
        assert!(!admits(1, 2) && !admits(1, 4) && !admits(1, RequestNumber::READS));
        assert!((3..=SESSIONS + 1).all(|client| admits(client, 1)));
        assert!(!admits(2, 2), "the oldest session was evicted");
        assert!(admits(1, 3));
    }
}

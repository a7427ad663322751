//! The committed ops after the checkpoint, which a start reads a second time to execute them.
//!
//! The log on disk may be as long as the state. So each checkpoint that the core offers leaves a commit
//! record, written or not. A start keeps only the entries after the last such record in memory.
//!
//! A commit record is an append without entries, followed by a [`Committed`]. Releases before 0.3.0 ignore
//! the bytes after the append.

use std::fmt;
use std::ops::RangeInclusive;

use electrode_vr::rules::{Rule, kept};
use electrode_vr::{Backlog, Digest, Entry, OpNumber, RestoreError, StoredCheckpoint, Write};
use serde::{Deserialize, Serialize};

use crate::disk_log::{DiskLog, failed, log_name};
use crate::error::DiskError;
use crate::files::Files;
use crate::record::{Kind, Record, decode_at};

/// Bytes that are read at a time, unless a record is longer.
const WINDOW: usize = 2 << 20;

/// The log is committed up to this op, at which it has this digest.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Committed(pub(crate) OpNumber, pub(crate) Digest);

/// The write in a record, and what it says to be committed.
pub(crate) fn read_write(record: &Record<'_>) -> Option<(Write, Option<Committed>)> {
    let payload = Some(record.payload).filter(|_| record.kind == Kind::Write as u8)?;
    let (write, rest) = postcard::take_from_bytes(payload).ok()?;
    Some((write, postcard::from_bytes(rest).ok()))
}

impl<F: Files> DiskLog<F> {
    /// Writes a commit record for the op of this checkpoint.
    pub(crate) fn commit(&mut self, checkpoint: &StoredCheckpoint) -> Result<(), DiskError> {
        if !self.now.entered || checkpoint.op <= self.committed {
            return Ok(());
        }
        self.committed = checkpoint.op;
        let nothing = Write::Append {
            view: self.now.last_normal,
            after: self.now.op,
            entries: Vec::new(),
            digest: self.now.digest,
        };
        let committed = Committed(checkpoint.op, checkpoint.log_digest);
        self.put(Kind::Write, &(nothing, committed))
    }
}

/// A record's file and offset.
pub(crate) type Place = (u64, u64);

/// The files of a log that a start has verified.
pub(crate) struct OnDisk<F> {
    pub(crate) files: F,
    pub(crate) numbers: RangeInclusive<u64>,
    /// Each record that enters a view, and the last op before it that stays.
    pub(crate) cuts: Vec<(Place, OpNumber)>,
}

impl<F: Files> fmt::Debug for OnDisk<F> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_tuple("OnDisk")
            .field(&self.numbers)
            .finish()
    }
}

impl<F: Files> OnDisk<F> {
    /// Gives the writes of a file to `take`, until that returns false. Returns whether it never did.
    fn writes(
        &self,
        number: u64,
        mut take: impl FnMut(Place, Write) -> bool,
    ) -> Result<bool, DiskError> {
        let (name, mut start, mut window) = (log_name(number), 0, WINDOW);
        loop {
            let bytes = self.files.read_at(&name, start, window);
            let bytes = bytes.map_err(failed(&self.files, "reading", &name))?;
            let mut at = 0;
            while let Some(record) = decode_at(&bytes[at..], number, start + at as u64) {
                if let Some((write, _)) = read_write(&record)
                    && !take((number, start + at as u64), write)
                {
                    return Ok(false);
                }
                at += record.end;
            }
            if bytes.len() < window {
                return Ok(true);
            }
            (start, window) = (start + at as u64, if at == 0 { 2 * window } else { WINDOW });
        }
    }
}

impl<F: Files> Backlog for OnDisk<F> {
    fn read(
        &self,
        mut done: OpNumber,
        last: OpNumber,
        take: &mut dyn FnMut(Vec<Entry>),
    ) -> Result<(), RestoreError> {
        // The entries of a record stay up to the lowest cut after it.
        let mut cuts = self.cuts.clone();
        for at in (1..cuts.len()).rev() {
            cuts[at - 1].1 = cuts[at - 1].1.min(cuts[at].1);
        }
        let mut take_write = |place: Place, write| {
            if let Write::Append { after, entries, .. } | Write::Enter { after, entries, .. } =
                write
                && let Some(known) = done.0.checked_sub(after.0)
            {
                let cut = cuts.get(cuts.partition_point(|cut| cut.0 <= place));
                let cut = cut.filter(|_| kept(Rule::BacklogLacksReplacedOps));
                let wanted = cut
                    .map_or(last, |cut| cut.1.min(last))
                    .0
                    .saturating_sub(done.0);
                let [known, wanted] =
                    [known, wanted].map(|it| usize::try_from(it).unwrap_or(usize::MAX));
                let entries: Vec<Entry> = entries.into_iter().skip(known).take(wanted).collect();
                done = OpNumber(done.0 + entries.len() as u64);
                take(entries);
            }
            done < last
        };
        for number in self.numbers.clone() {
            let goes_on = self.writes(number, &mut take_write);
            if !goes_on.map_err(|error| RestoreError(error.to_string()))? {
                return Ok(());
            }
        }
        Err(RestoreError(format!(
            "the log lacks the op after op {done}"
        )))
    }
}

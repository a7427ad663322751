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
use electrode_vr::{Backlog, Digest, Entry, OpNumber, RestoreError, StoredCheckpoint, View, Write};
use serde::{Deserialize, Serialize};

use crate::ahead::read_ahead;
use crate::disk_log::{DiskLog, failed, log_name};
use crate::error::DiskError;
use crate::files::Files;
use crate::record::{Kind, Record, decode_at};
use crate::tail_copy::CopyName;

/// Bytes that are read at a time, unless a record is longer.
const WINDOW: usize = 2 << 20;

/// The log is committed up to this op, at which it has this digest.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Committed(pub(crate) OpNumber, pub(crate) Digest);

/// The write in a record, and what it says to be committed.
pub(crate) fn read_write(record: &Record<'_>) -> Option<(Write, Option<Committed>)> {
    let payload = (record.kind == Kind::Write as u8).then_some(record.payload)?;
    let (write, rest) = postcard::take_from_bytes(payload).ok()?;
    if let Ok((Committed(..), view)) = postcard::from_bytes(rest) {
        return Some((Write::Dirty(view), None));
    }
    Some((write, postcard::from_bytes(rest).ok()))
}

/// The name in the record of a dirty flag. The flags of backups and of 0.5.0 have none.
pub(crate) fn read_copy_name(record: &Record<'_>) -> Option<CopyName> {
    let (_, _, _, name): (Write, Committed, Option<View>, _) = record.read(Kind::Write)?;
    name
}

impl<F: Files> DiskLog<F> {
    /// Writes a commit record for the op of this checkpoint.
    pub(crate) fn commit(&mut self, checkpoint: &StoredCheckpoint) -> Result<(), DiskError> {
        if !self.now.entered || checkpoint.op <= self.committed {
            return Ok(());
        }
        self.committed = checkpoint.op;

        let committed = Committed(checkpoint.op, checkpoint.log_digest);
        self.put(Kind::Write, &(self.empty_append(), committed))
    }

    fn empty_append(&self) -> Write {
        Write::Append {
            view: self.now.last_normal,
            after: self.now.op,
            entries: Vec::new(),
            digest: self.now.digest,
        }
    }

    /// The record of the dirty flag: a commit record of no op, followed by the flag's view and its copy's name.
    /// 0.5.0 ignores the bytes after the view.
    pub(crate) fn flag_record(&self) -> impl Serialize + use<F> {
        (
            self.empty_append(),
            Committed(OpNumber(0), Digest(0)),
            self.dirty_flag,
            self.copy_name.clone(),
        )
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

/// The writes in some bytes of a file.
type Window = Result<Vec<(Place, Write)>, DiskError>;

/// The writes of these files, in order. Nothing after an error counts.
fn windows<F: Files>(files: F, mut numbers: RangeInclusive<u64>) -> impl Iterator<Item = Window> {
    let mut next = None;
    std::iter::from_fn(move || {
        let (number, start, window) = next.take().or_else(|| Some((numbers.next()?, 0, WINDOW)))?;
        let (name, mut at, mut writes) = (log_name(number), 0, Vec::new());
        let bytes = match files.read_at(&name, start, window) {
            Ok(bytes) => bytes,
            Err(error) => return Some(Err(failed(&files, "reading", &name)(error))),
        };
        while let Some(record) = decode_at(&bytes[at..], number, start + at as u64) {
            writes
                .extend(read_write(&record).map(|(write, _)| ((number, start + at as u64), write)));
            at += record.end;
        }
        let following = if at == 0 { 2 * window } else { WINDOW };
        next = (bytes.len() == window).then_some((number, start + at as u64, following));
        if next.is_none() {
            files.uncache(&name, start + at as u64);
        }
        Some(Ok(writes))
    })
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
        let numbers = self.numbers.clone();
        let ahead = read_ahead(&self.files, 1, move |files, give| {
            windows(files, numbers).all(give);
        });
        let all: Box<dyn Iterator<Item = Window>> = match ahead {
            Some(ahead) => Box::new(ahead.into_iter()),
            None => Box::new(windows(self.files.another(), self.numbers.clone())),
        };
        for window in all {
            let mut writes = window
                .map_err(|error| RestoreError(error.to_string()))?
                .into_iter();
            if !writes.all(|(place, write)| take_write(place, write)) {
                return Ok(());
            }
        }
        Err(RestoreError(format!(
            "the log lacks the op after op {done}"
        )))
    }
}

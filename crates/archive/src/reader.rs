//! Reads the state of a moment from an archive. It reads and verifies only the files that the moment needs.

use std::fs::File;
use std::io::{BufReader, ErrorKind};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use electrode_replica::saved::{self, About};
use electrode_store::{level, op_before};
use electrode_vr::{Entry, LogEnd, OpNumber, SavedState};

use super::manifest::{self, Checkpoint, Manifest, Segment};
use super::moment::{Moment, Place};
use super::record;

const REMEDY: &str = "use a copy of the file, or restore an earlier or a later moment";

/// Takes an entry, the log's end with it, and the levels at which it executes.
type Visit<'a> = &'a mut dyn FnMut(LogEnd, Entry, &[(OpNumber, u32)]) -> ControlFlow<()>;

/// An archive that is open for reading.
pub struct Archive {
    directory: PathBuf,
    pub(super) manifest: Manifest,
}

impl Archive {
    /// Reads its manifest.
    pub fn open(directory: &Path) -> Result<Archive> {
        let manifest = Manifest::read(directory)?;
        let manifest = manifest.with_context(|| {
            format!(
                "{} is no archive: it has no {}",
                directory.display(),
                manifest::NAME
            )
        })?;
        let directory = directory.to_owned();
        Ok(Archive {
            directory,
            manifest,
        })
    }

    fn checkpoint(&self, checkpoint: Checkpoint) -> Result<(About, SavedState)> {
        let path = self.directory.join(checkpoint.name());
        let (about, state) = saved::open(&path).map_err(|error| anyhow!("{error}; {REMEDY}"))?;
        ensure!(
            (about.group, state.op()) == (self.manifest.group, checkpoint.op),
            "{} is of group {:016x} and op {}, and so of another archive; {REMEDY}",
            path.display(),
            about.group.0,
            state.op()
        );
        Ok((about, state))
    }

    fn read(&self, segment: &Segment, visit: Visit<'_>) -> Result<ControlFlow<()>> {
        let path = self.directory.join(segment.name());
        let failed = |offset: u64, why: &str| {
            anyhow!("{}, offset {offset}: {why}; {REMEDY}", path.display())
        };
        if segment.after == segment.end {
            return Ok(ControlFlow::Continue(()));
        }
        let file = File::open(&path).map_err(|error| failed(0, &error.to_string()))?;
        let (mut file, mut offset, mut end) = (BufReader::new(file), 0, segment.after);
        while end < segment.end {
            let (chunk, length) =
                record::read(&mut file, self.manifest.group).map_err(|error| {
                    match error.kind() {
                        ErrorKind::UnexpectedEof => {
                            failed(offset, &format!("the file is truncated after op {end}"))
                        }
                        ErrorKind::InvalidData => failed(
                            offset,
                            &format!("the record after op {end} is damaged, or of another archive"),
                        ),
                        _ => failed(offset, &error.to_string()),
                    }
                })?;
            let entries = chunk.entries().filter(|_| chunk.after.op == end);
            let entries = entries
                .ok_or_else(|| failed(offset, &format!("the record doesn't follow op {end}")))?;
            for (end, entry) in entries {
                if visit(end, entry, &chunk.levels).is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }
            (offset, end) = (offset + length, chunk.end.op);
        }
        Ok(ControlFlow::Continue(()))
    }

    /// A checkpoint with the log after it, up to a moment or the next gap. It counts as saved at its last op.
    /// Also returns whether the archive has an op after a moment that is a time.
    pub(super) fn state_from(
        &self,
        checkpoint: Checkpoint,
        until: Moment,
    ) -> Result<(About, SavedState, bool)> {
        let (about, mut state) = self.checkpoint(checkpoint)?;
        let (mut times, mut is_foreign) = (state.checkpoint.times()?, false);
        let (mut saved, mut has_later) = (times.now(), false);
        let mut visit = |end: LogEnd, entry: Entry, levels: &[(OpNumber, u32)]| {
            is_foreign |= end.op == checkpoint.op && end.digest != state.checkpoint.log_digest;
            if end.op <= checkpoint.op {
                return ControlFlow::Continue(());
            }
            let time = times.advance(end.op, &entry);
            has_later = until.is_before(end.op, time);
            if !has_later {
                saved = time;
                levels.clone_into(&mut state.tail.levels);
                state.tail.entries.push(entry);
            }
            match has_later || until == Moment::Op(end.op) {
                true => ControlFlow::Break(()),
                false => ControlFlow::Continue(()),
            }
        };
        let run = self.manifest.run_after(checkpoint.op);
        for segment in run.iter().filter(|_| until != Moment::Op(checkpoint.op)) {
            if self.read(segment, &mut visit)?.is_break() {
                break;
            }
        }
        ensure!(
            !is_foreign,
            "the log doesn't lead to {}; {REMEDY}",
            checkpoint.name()
        );
        Ok((About { saved, ..about }, state, has_later))
    }

    /// The state at a moment, or the latest one.
    pub fn state_at(&self, moment: Option<Moment>) -> Result<(About, SavedState)> {
        let spans = self.manifest.spans();
        ensure!(
            moment.is_some() || !self.manifest.ends_with_gap(),
            "the latest state can't be restored: {}. Choose a moment with --until",
            self.manifest.describe()
        );
        let latest = spans.last().map(|it| Moment::Op(it.end));
        let moment = moment
            .or(latest)
            .with_context(|| self.manifest.describe())?;
        let outside = || {
            anyhow!(
                "{} can't be restored: {}",
                moment.describe(),
                self.manifest.describe()
            )
        };
        let mut checkpoints = self.manifest.checkpoints.iter().rev();
        let checkpoint = *checkpoints
            .find(|it| !moment.is_before(it.op, it.time))
            .ok_or_else(outside)?;
        let span = spans
            .iter()
            .rfind(|it| it.first.op <= checkpoint.op)
            .ok_or_else(outside)?;
        let (about, state, has_later) = self.state_from(checkpoint, moment)?;
        match has_later || !moment.is_after(span.end, span.until) {
            true => Ok((about, state)),
            false => Err(outside()),
        }
    }

    /// The state before a command.
    pub fn state_before(&self, Place { op, command }: Place) -> Result<(About, SavedState)> {
        let (about, mut state) = self.state_at(Some(Moment::Op(OpNumber(op.0 - 1))))?;
        if command == 0 {
            return Ok((about, state));
        }
        let mut found = None;
        let mut segments = self.manifest.segments.iter();
        if let Some(segment) = segments.find(|it| it.after < op && op <= it.end) {
            let _ = self.read(segment, &mut |end, entry, levels| {
                if end.op < op {
                    return ControlFlow::Continue(());
                }
                found = op_before(&entry.op, command).map(|op| Entry {
                    op: op.into(),
                    ..entry
                });
                levels.clone_into(&mut state.tail.levels);
                ControlFlow::Break(())
            })?;
        }
        let Some(entry) = found else {
            bail!(
                "the archive has no place {op}.{command}; `electrode archive --list` prints the places"
            );
        };
        state.tail.entries.push(entry);
        Ok((about, state))
    }

    /// Verifies every file, and describes what can be restored.
    pub fn check(&self) -> Result<String> {
        for checkpoint in &self.manifest.checkpoints {
            self.checkpoint(*checkpoint)?;
        }
        for segment in &self.manifest.segments {
            let _ = self.read(segment, &mut |_, _, _| ControlFlow::Continue(()))?;
        }
        ensure!(
            !self.manifest.checkpoints.is_empty(),
            self.manifest.describe()
        );
        Ok(self.manifest.describe())
    }
}

/// Warns before the store executes a log whose results depended on the replicas' flags.
pub fn warn_of_quota(state: &SavedState) {
    let has_settings =
        |(after, level): &_| *after <= state.checkpoint.op && *level >= level::SETTINGS;
    if !state.tail.entries.is_empty() && !state.tail.levels.iter().any(has_settings) {
        eprintln!(
            "warning: this log is from before the upgrade to 0.3.0, and doesn't record the quota. Writes that the \
             quota refused take effect here. To avoid that, restore into a group with the old --quota-mib"
        );
    }
}

//! Which checkpoints are written to disk, and how long the log gets since the last one.
//!
//! A replica takes checkpoints often, since in memory they cost nothing. On disk each one costs as
//! much as the state has bytes. So one is written when the log since the last one has a fair share
//! of those: as many, if the log may be long. Otherwise a release before 0.3.0 may start on it. That one
//! holds the whole log in memory, and peers refuse a log beyond their bound.

use electrode_vr::{Limits, LogBounds, OpNumber};

use crate::disk_log::DiskLog;
use crate::files::Files;

/// The state may have so many times the bytes of a short log that comes between two checkpoints. So
/// the disk takes at most so many bytes more for each byte of log.
const STATE_TO_LOG: u64 = 4;

/// A place in the log where a file begins.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct FileStart {
    /// The file.
    pub(crate) number: u64,
    /// The last op before it.
    pub(crate) op: OpNumber,
    /// Bytes of the files before it, since the oldest one that this process opened.
    pub(crate) bytes: u64,
}

/// How long the log may get after the latest durable checkpoint.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Longest {
    ops: u64,
    bytes: u64,
}

impl Longest {
    pub(crate) fn of(limits: &Limits) -> Longest {
        Longest {
            ops: limits.pinned_ops(),
            bytes: limits.pinned_bytes() as u64,
        }
    }
}

impl<F: Files> DiskLog<F> {
    /// Takes the log's bound from these limits; otherwise it is that of the default ones.
    #[must_use]
    pub fn within(mut self, limits: &Limits) -> DiskLog<F> {
        self.longest = Longest::of(limits);
        self
    }

    /// Takes the bounds that follow from the group's settings.
    pub fn set_bounds(&mut self, bounds: LogBounds) {
        self.bounds = bounds;
    }

    /// Whether the log has to wait for a checkpoint of `length` bytes, of which so many are written. A
    /// quarter of what may come meanwhile is allowed at once, and the rest as the checkpoint gets on.
    /// `room` is the most that the disk can spare.
    pub(crate) fn outruns_checkpoint(&self, written: u64, length: u64, room: u64) -> bool {
        let usual = (length / 2).max(self.longest.bytes).min(room);
        let most = u128::from(self.bounds.during_checkpoint.unwrap_or(usual).min(usual));
        let earned = 3 * most * u128::from(written.min(length)) / u128::from(length.max(1));
        self.bounds.is_long && u128::from(self.since(self.checkpointed).1) > (most + earned) / 4
    }

    /// Whether a checkpoint of so many bytes is to be written: the log since the last one that was
    /// has a fair share of them, or half of what it may have.
    #[must_use]
    pub fn checkpoint_is_due(&self, length: u64) -> bool {
        let (ops, bytes) = self.since(self.checkpointed);
        if self.bounds.is_long {
            return bytes >= length;
        }
        let share = length / STATE_TO_LOG;
        bytes >= share.min(self.longest.bytes / 2) || ops >= self.longest.ops / 2
    }

    /// Whether a checkpoint of so many bytes may be left out while the disk rests from the last one.
    pub(crate) fn may_skip_checkpoint(&self, length: u64) -> bool {
        let most = length.saturating_add(self.longest.bytes);
        self.bounds.is_long && self.since(self.checkpointed).1 < most
    }

    /// Whether the log is as long as it may get. Then the checkpoint that is being written has to
    /// be finished before more is written.
    #[must_use]
    pub fn is_full(&self) -> bool {
        let oldest = self.starts.front().copied().unwrap_or_default();
        let (ops, bytes) = self.since(oldest);
        !self.bounds.is_long && (ops >= self.longest.ops || bytes >= self.longest.bytes)
    }

    /// Ops and bytes since then. A view may begin with a shorter log than the last one had.
    fn since(&self, start: FileStart) -> (u64, u64) {
        let ops = self.now.op.0.saturating_sub(start.op.0);
        (ops, self.bytes - start.bytes)
    }
}

//! How far a replica has come in fetching a checkpoint, and whether it has caught up.

use alloc::string::String;

use crate::ids::{OpNumber, Time};
use crate::replica::Replica;
use crate::rules::{Rule, kept};
use crate::status::Status;

const SECOND: u64 = 1_000_000_000;

/// How often the progress is logged, in nanoseconds.
const LOG_PERIOD: u64 = 5 * SECOND;

/// A replica that needs another checkpoint within this time didn't catch up by the last one.
const AGAIN_WITHIN: u64 = 600 * SECOND;

/// The latest checkpoint that a replica has fetched bytes of.
#[derive(Clone, Copy, Debug, Hash)]
pub(in crate::replica) struct Progress {
    op: OpNumber,
    /// When its first and its latest chunk came.
    began: Time,
    advanced: Time,
    logged: Time,
    /// Whether the one before it didn't let the replica catch up.
    is_repeated: bool,
}

impl Replica<'_> {
    /// Whether this is a normal backup that has rejoined or fallen far behind, and may still lack
    /// committed ops.
    #[must_use]
    pub fn is_catching_up(&self) -> bool {
        let is_backup = self.status == Status::Normal && !self.is_primary();
        is_backup && (self.rejoins || self.is_incomplete() || self.fetched_bytes().is_some())
    }

    /// A backup that has lacked a committed op for `Timing::starved` has fallen behind.
    pub(in crate::replica) fn note_lag(&mut self) {
        let op = self.log.op();
        self.lacks.take_if(|(lacking, _)| *lacking <= op);
        if self.learned_commit > op && kept(Rule::LagIsReported) {
            let (_, since) = self.lacks.get_or_insert((self.learned_commit, self.now));
            self.rejoins |= since.plus(self.config.timing.starved) <= self.now;
        }
    }

    /// Whether fetching the checkpoint at `op` follows a recent attempt with an earlier one.
    pub(in crate::replica) fn fetches_again(&self, op: OpNumber) -> bool {
        self.progress.is_some_and(|last| match last.op == op {
            true => last.is_repeated,
            false => self.now < last.advanced.plus(AGAIN_WITHIN),
        })
    }

    /// A chunk of the checkpoint at `op` was read.
    pub(in crate::replica) fn note_chunk(&mut self, op: OpNumber) {
        let now = self.now;
        let mut progress = self.progress.filter(|it| it.op == op).unwrap_or(Progress {
            op,
            began: now,
            advanced: now,
            logged: now,
            is_repeated: self.fetches_again(op),
        });
        progress.advanced = now;
        let is_due = progress.logged.plus(LOG_PERIOD) <= now;
        progress.logged = if is_due { now } else { progress.logged };
        self.progress = Some(progress);
        if is_due && let Some(text) = self.progress_text() {
            self.out.warn(text);
        }
    }

    /// The progress in words, while a checkpoint of at least 1 MiB is fetched.
    pub(in crate::replica) fn progress_text(&self) -> Option<String> {
        let (from, here, total) = self.fetched_bytes().filter(|it| it.2 >> 20 > 0)?;
        let spent = self.now.0.saturating_sub(self.progress?.began.0);
        let left = u128::from(spent) * u128::from(total - here) / u128::from(here.max(1));
        let (here, total, seconds) = (here >> 20, total >> 20, left / u128::from(SECOND) + 1);
        Some(alloc::format!(
            "{here} of {total} MiB have come from replica {from}, about {seconds} s left"
        ))
    }
}

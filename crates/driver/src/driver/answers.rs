//! Checks whether the answers of a backup's kernel arrive.
//!
//! Programs send by XDP_TX, and some devices lose that without a notice: a veth does, if the device
//! at its other end has neither an XDP program nor GRO. The primary then sends each Prepare again
//! after a time-out, and the kernel answers again in vain. So a backup compares how many Prepares
//! its kernel stored with how many came again. If it is most of them, user space answers instead.

use electrode_vr::{OpNumber, Time};

use super::backoff::Backoff;
use super::{Armed, Driver, MS};
use crate::System;

/// How often the comparison is made, in nanoseconds.
const LOOK: u64 = 100 * MS;
/// Fewer Prepares that came again are too few for a comparison.
const LEAST: u64 = 4;
/// So many comparisons in a row have to say the same. For a moment Prepares may come twice for
/// other reasons: the primary sends plain messages beside its kernel's copies when it tries those
/// again.
const TIMES: u32 = 2;

/// Receipts count as lost when so many policies in a row name no new one.
const POLICIES: u32 = 12;
/// They also have to say so for this many heartbeats. A backup that has missed a Prepare gets each one
/// twice for two heartbeats (protocol.md, rule 25), however long those are.
const HEARTBEATS: u64 = 4;
/// How long user space answers before the kernel is tried again, in nanoseconds; twice as long
/// after each failure, up to [`LONGEST`]. During a trial that fails, requests take as long as the
/// primary waits before it sends again.
const FIRST: u64 = 8_000 * MS;
const LONGEST: u64 = 4_096_000 * MS;

/// How many Prepares a backup's kernel ever took.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Taken {
    /// Those that it stored.
    pub stored: u64,
    /// Those that came again, when they were stored already.
    pub again: u64,
}

/// The Prepares that the kernel answered, and how many of them came again.
#[derive(Clone, Debug, Default)]
pub(super) struct Answers {
    /// User space answers until then.
    silent_until: Option<Time>,
    /// What the kernel had taken when the comparison began.
    since: Taken,
    /// Comparisons in a row that found answers missing.
    missed: u32,
    /// When the first of them was made.
    missed_since: Time,
    /// How long answers have to be missing, in nanoseconds.
    grace: u64,
    next_look: Time,
    /// How long user space answers after the next failure.
    wait: Backoff<FIRST, LONGEST>,
    /// Prepares that the kernel had stored and that came again to user space: in parts, after their
    /// slices were answered in vain.
    again: u64,
    /// Whether a new Prepare has come to user space since the comparison began.
    is_held_up: bool,
    /// At the primary's last policy: the last receipt that it had got, and how many Prepares the kernel had stored.
    receipts: (OpNumber, u64),
    /// The last op when the kernel began to give receipts again.
    resumed_at: OpNumber,
}

impl Answers {
    /// For a group with this interval between heartbeats, in nanoseconds.
    pub(super) fn new(heartbeat: u64) -> Answers {
        Answers {
            grace: heartbeat.saturating_mul(HEARTBEATS),
            ..Answers::default()
        }
    }

    /// A Prepare that the log has came to user space.
    pub(super) fn came_again(&mut self) {
        self.again += 1;
    }

    /// The kernel couldn't store a Prepare: it is long, or follows a gap. That delays later ones too, so
    /// retransmissions say nothing about the kernel's answers.
    pub(super) fn came_past_kernel(&mut self) {
        self.is_held_up = true;
    }

    /// What the kernel and user space ever took.
    fn with(&self, taken: Taken) -> Taken {
        Taken {
            again: taken.again + self.again,
            ..taken
        }
    }

    /// Compares, given what the kernel ever took. Returns whether its answers arrive; `None`: too
    /// few Prepares came to say.
    fn judge(&mut self, taken: Taken, now: Time) -> Option<bool> {
        let stored = taken.stored.wrapping_sub(self.since.stored);
        let again = taken.again.wrapping_sub(self.since.again);
        if stored.max(again) < LEAST {
            return None;
        }
        self.since = taken;
        let missing = again >= LEAST && again >= stored / 2;
        if std::mem::take(&mut self.is_held_up) && missing {
            self.missed = 0;
            return None;
        }
        if self.missed == 0 {
            self.missed_since = now;
        }
        self.missed = if missing { self.missed + 1 } else { 0 };
        match self.missed {
            0 => Some(true),
            TIMES.. if now >= self.missed_since.plus(self.grace) => Some(false),
            _ => None,
        }
    }
}

impl Driver<'_> {
    /// Checks whether the primary gets the kernel's answers.
    pub(super) fn look_at_answers<Y: System>(&mut self, system: &mut Y) {
        if self.now < self.answers.next_look || self.armed != Some(Armed::Backup) {
            return;
        }
        self.answers.next_look = self.now.plus(LOOK);
        if !system.host().is_some_and(|host| host.may_answer()) {
            return;
        }
        if let Some(until) = self.answers.silent_until {
            if self.now >= until {
                self.answers.silent_until = None;
                self.answers.since = self.answers.with(system.taken().unwrap_or_default());
                self.set_answering(system, true);
            }
            return;
        }
        let taken = system.taken().map(|taken| self.answers.with(taken));
        let judged = taken.and_then(|taken| self.answers.judge(taken, self.now));
        self.act_on(system, judged);
    }

    /// No Prepare is repeated for a lost receipt, since the disks commit it. So each policy names the last one that arrived.
    pub(super) fn look_at_receipts<Y: System>(&mut self, system: &mut Y, received: OpNumber) {
        let answers = &mut self.answers;
        let before = std::mem::replace(&mut answers.receipts, (received, self.counts.stored));
        if answers
            .silent_until
            .take_if(|until| *until <= self.now)
            .is_some()
        {
            answers.resumed_at = self.core.op();
            return self.set_answering(system, true);
        }
        if answers.silent_until.is_some() || !self.core.gives_receipts() {
            return;
        }
        if received != before.0 {
            answers.missed = 0;
            // The first reports after a pause are still about receipts from user space.
            if received > answers.resumed_at {
                self.act_on(system, Some(true));
            }
        } else if self.counts.stored != before.1 {
            answers.missed += 1;
            let judged = (answers.missed >= POLICIES).then_some(false);
            self.act_on(system, judged);
        }
    }

    /// The kernel's answers were seen to arrive, or to be lost.
    fn act_on<Y: System>(&mut self, system: &mut Y, judged: Option<bool>) {
        let answers = &mut self.answers;
        match judged {
            Some(false) => {
                answers.missed = 0;
                answers.silent_until = Some(self.now.plus(answers.wait.fail()));
                self.set_answering(system, false);
                system.answers_lost();
            }
            Some(true) if answers.wait.reset() => system.answers_arrive(),
            Some(true) | None => {}
        }
    }

    fn set_answering<Y: System>(&mut self, system: &mut Y, answers: bool) {
        if let Some(host) = system.host() {
            host.set_answering(answers);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prepares_that_come_again_show_lost_answers_if_most_do_for_long() {
        let mut answers = Answers::default();
        let mut taken = Taken::default();
        let mut after = |stored, again| {
            taken.stored += stored;
            taken.again += again;
            answers.judge(taken, Time(0))
        };
        assert_eq!(after(3, 3), None, "too few to say");
        assert_eq!(after(1, 1), None, "once may be by chance");
        assert_eq!(after(100, 20), Some(true), "some are always lost");
        assert_eq!((after(10, 10), after(10, 11)), (None, Some(false)));
        let mut answers = Answers::default();
        assert_eq!(
            answers.judge(
                Taken {
                    stored: 0,
                    again: 9
                },
                Time(0)
            ),
            None
        );
        let again = answers.judge(
            Taken {
                stored: 0,
                again: 18,
            },
            Time(0),
        );
        assert_eq!(again, Some(false), "only one Prepare, again and again");
    }

    #[test]
    fn retransmissions_behind_long_prepares_are_no_lost_answers() {
        let mut answers = Answers::default();
        for count in (10..100).step_by(10) {
            answers.came_past_kernel();
            let (stored, again) = (count, count);
            assert_eq!(answers.judge(Taken { stored, again }, Time(0)), None);
        }
    }

    #[test]
    fn duplicates_for_two_long_heartbeats_are_no_lost_answers() {
        let mut answers = Answers::new(200 * MS);
        let verdicts = (1..=9).map(|look| {
            let (stored, again) = (10 * look, 10 * look);
            answers.judge(Taken { stored, again }, Time(look * LOOK))
        });
        let lost = verdicts.map(|arrive| arrive == Some(false));
        assert!(lost.eq((1..=9).map(|look| look == 9)));
    }
}

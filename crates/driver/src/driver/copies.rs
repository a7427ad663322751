//! Checks whether the kernel makes the copies of the primary's broadcasts.
//!
//! A foreign packet filter before the program, a deleted queueing discipline or a detached program
//! gives no notice, and backups that get only copies then hear nothing any more. So the primary
//! compares how many copies it asked for with how many the program made.

use electrode_vr::{ReplicaId, Time};

use super::backoff::Backoff;
use super::{Driver, MS};
use crate::System;
use crate::door::Packets;
use electrode_vr::rules::{Rule, kept};

/// How often the comparison is made, in nanoseconds. An idle primary sends four heartbeats in that
/// time.
const LOOK: u64 = 100 * MS;
/// Fewer copies than that are too few for a comparison.
const LEAST: u64 = 4;
/// Copies that may be missing beside a quarter of them: those of a send that failed.
const MARGIN: u64 = 2;
/// How long all backups get plain messages before the kernel is tried again, in nanoseconds; twice
/// as long after each failure, up to [`LONGEST`].
const FIRST: u64 = 1000 * MS;
const LONGEST: u64 = 32_000 * MS;

/// How a broadcast reaches the backups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Way {
    /// The kernel copies it.
    #[default]
    Kernel,
    /// Before this time all backups get plain messages.
    Plain(Time),
    /// The kernel copies it on trial, and all backups get plain messages as well.
    Both,
}

/// The copies that the kernel was asked for, and how they compare with those that it made.
#[derive(Clone, Debug, Default)]
pub(super) struct Copies {
    way: Way,
    wanted: u64,
    /// How many copies were wanted, and made, when the comparison began.
    since: (u64, u64),
    next_look: Time,
    /// How long the backups get plain messages after the next failure.
    wait: Backoff<FIRST, LONGEST>,
}

impl Copies {
    /// Whether broadcasts go through the kernel.
    pub(super) fn by_kernel(&self) -> bool {
        !matches!(self.way, Way::Plain(_))
    }

    /// Whether all backups get plain messages as well.
    pub(super) fn on_trial(&self) -> bool {
        self.way == Way::Both
    }

    /// One message leaves, of which the kernel has to make so many copies.
    pub(super) fn expect(&mut self, copies: usize) {
        self.wanted += copies as u64;
    }

    /// Forgets the copies that were missing, given how many were ever made. They say nothing about an
    /// interface that has changed, so a trial needn't wait.
    fn begin_again(&mut self, made: Option<u64>) {
        self.since = (self.wanted, made.unwrap_or(self.since.1));
        self.wait.reset();
        if !self.by_kernel() {
            self.way = Way::Both;
        }
    }

    /// Compares, given how many copies were ever made. Returns how many were wanted and made if too
    /// many are missing.
    fn judge(&mut self, made: u64) -> Option<(u64, u64)> {
        let (wanted, made_now) = (self.wanted - self.since.0, made.wrapping_sub(self.since.1));
        if wanted < LEAST {
            return None;
        }
        self.since = (self.wanted, made);
        let missing = wanted.saturating_sub(made_now);
        (missing > wanted / 4 + MARGIN).then_some((wanted, made_now))
    }
}

impl Driver<'_> {
    /// Checks whether the kernel made its copies.
    pub(super) fn look_at_copies<Y: System>(&mut self, system: &mut Y) {
        if self.now < self.copies.next_look || !kept(Rule::BypassNoticed) {
            return;
        }
        self.copies.next_look = self.now.plus(LOOK);
        if system.interface_changed() {
            system.flush(&mut self.door);
            return self.copies.begin_again(system.copies());
        }
        if let Way::Plain(until) = self.copies.way {
            if self.now >= until {
                self.copies.way = Way::Both;
            }
            return;
        }
        let judged = self.copies.wanted;
        if judged == self.copies.since.0 {
            return;
        }
        // Messages that haven't left can't have been copied.
        system.flush(&mut self.door);
        let Some(made) = system.copies() else {
            return;
        };
        if let Some((wanted, made)) = self.copies.judge(made) {
            let copies = &mut self.copies;
            copies.way = Way::Plain(self.now.plus(copies.wait.fail()));
            system.bypassed(wanted, made);
        } else if self.copies.on_trial() && self.copies.since.0 == judged {
            self.copies.way = Way::Kernel;
            self.copies.wait.reset();
            system.copies_again();
        }
    }

    /// The backup that gets the packets that the kernel copies. Backups that need a plain message are
    /// in `plain` then.
    pub(super) fn carrier<Y: System>(
        &mut self,
        system: &mut Y,
        packets: Packets,
    ) -> Option<ReplicaId> {
        if !self.copies.by_kernel() {
            return None;
        }
        let carrier = system.carrier(packets.bytes, &mut self.plain)?;
        let copies = self.door.others().len() - 1 - self.plain.len();
        self.copies.expect(copies * packets.count);
        if self.copies.on_trial() {
            self.plain.clear();
            let others = self.door.others().iter().copied();
            self.plain.extend(others.filter(|to| *to != carrier));
        }
        Some(carrier)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_that_are_missing_are_noticed_and_a_failed_send_is_borne() {
        let mut copies = Copies::default();
        copies.expect(3);
        assert_eq!(copies.judge(0), None, "too few to say");
        copies.expect(1);
        assert_eq!(copies.judge(0), Some((4, 0)));
        copies.expect(100);
        assert_eq!(copies.judge(80), None, "a fifth is missing");
        copies.expect(100);
        assert_eq!(copies.judge(130), Some((100, 50)), "only some");
    }
}

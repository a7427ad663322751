//! How long a replica has waited for its disk, or a primary for a commit.

use crate::ids::{OpNumber, Time};

const SECOND_NS: u64 = 1_000_000_000;

/// A wait is a stall when it takes three times as long as the one before it, within these bounds. The
/// timeout factor doesn't scale them, since a stall is only reported.
const STALL_NS: (u64, u64) = (3 * SECOND_NS, 10 * SECOND_NS);

/// A wait that ended longer ago says nothing about the next one.
const RECENT_NS: u64 = 2 * SECOND_NS;

/// The waits for an op number to rise.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(in crate::replica) struct Wait {
    reached: OpNumber,
    since: Option<Time>,
    previous_ns: u64,
    previous_end: Time,
}

impl Wait {
    /// Takes the present op number, and whether anything waits for it to rise.
    pub(in crate::replica) fn observe(&mut self, now: Time, reached: OpNumber, is_waiting: bool) {
        let has_risen = core::mem::replace(&mut self.reached, reached) != reached;
        if let Some(since) = self.since.take_if(|_| has_risen || !is_waiting) {
            (self.previous_ns, self.previous_end) = (now.0.saturating_sub(since.0), now);
        }
        if is_waiting && self.since.is_none() {
            self.since = Some(now);
            if now > self.previous_end.plus(RECENT_NS) {
                self.previous_ns = 0;
            }
        }
    }

    /// When the present wait began.
    pub(in crate::replica) fn since(&self) -> Option<Time> {
        self.since
    }

    /// The length of the present wait, or 0.
    pub(in crate::replica) fn present_ns(&self, now: Time) -> u64 {
        self.since.map_or(0, |since| now.0.saturating_sub(since.0))
    }

    /// How long the present wait will probably take.
    pub(in crate::replica) fn expected_ns(&self, now: Time) -> u64 {
        self.present_ns(now).max(self.previous_ns)
    }

    pub(in crate::replica) fn is_stalled(&self, now: Time) -> bool {
        let (least, most) = STALL_NS;
        self.present_ns(now) >= self.previous_ns.saturating_mul(3).clamp(least, most)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Time {
        Time(seconds * SECOND_NS)
    }

    #[test]
    fn a_disk_that_is_evenly_slow_stalls_only_in_its_first_sync() {
        let mut wait = Wait::default();
        wait.observe(at(10), OpNumber(0), true);
        assert!(!wait.is_stalled(at(12)) && wait.is_stalled(at(13)));
        wait.observe(at(14), OpNumber(1), true);
        assert_eq!(wait.expected_ns(at(15)), 4 * SECOND_NS);
        assert!(!wait.is_stalled(at(23)) && wait.is_stalled(at(24)));
    }

    #[test]
    fn a_long_stall_hides_no_later_one() {
        let mut wait = Wait::default();
        wait.observe(at(10), OpNumber(0), true);
        wait.observe(at(100), OpNumber(1), true);
        assert!(wait.is_stalled(at(110)));
        wait.observe(at(200), OpNumber(2), false);
        assert!(!wait.is_stalled(at(300)));
        wait.observe(at(300), OpNumber(2), true);
        assert!(wait.is_stalled(at(303)));
    }
}

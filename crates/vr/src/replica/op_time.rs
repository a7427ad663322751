//! The time of the ops (protocol.md, rule 27): the primary's wall clock, which the log keeps from
//! falling.

use crate::ids::{Time, UnixTime};
use crate::rules::{Rule, kept};

/// One op's time is at most so much later than the last one's, in milliseconds: 49 days. A message
/// has only the lower half of each op's time.
const LONGEST_STEP: u64 = u32::MAX as u64;

const NANOSECONDS: u64 = 1_000_000;

/// A replica's wall clock, and the time of its newest op.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(super) struct OpTime {
    /// The wall clock's time at the last tick, and when that was; 0: it was never told.
    wall: UnixTime,
    pub(super) told_at: Time,
    /// The highest time of an op that this replica has had in its log or state.
    latest: UnixTime,
    /// The time of the op at the commit number, the same at every replica.
    pub(super) executed: UnixTime,
}

impl OpTime {
    pub(super) fn tell(&mut self, now: Time, wall: UnixTime) {
        (self.wall, self.told_at) = (wall, now);
    }

    /// An op has this time.
    pub(super) fn saw(&mut self, time: UnixTime) {
        self.latest = self.latest.max(time);
    }

    /// An op of this time was executed, or a checkpoint of it was restored.
    pub(super) fn execute(&mut self, time: UnixTime) {
        self.executed = time;
        self.saw(time);
    }

    /// The time of an op that is ordered now.
    pub(super) fn of_next(&self, now: Time) -> UnixTime {
        if self.wall == UnixTime(0) {
            return self.latest;
        }
        let since = now.0.saturating_sub(self.told_at.0) / NANOSECONDS;
        let wall = UnixTime(self.wall.0.saturating_add(since));
        if self.latest == UnixTime(0) || !kept(Rule::TimeNeverFalls) {
            return wall;
        }
        let most = UnixTime(self.latest.0.saturating_add(LONGEST_STEP));
        wall.clamp(self.latest, most)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ops_time_follows_the_wall_clock_but_never_falls() {
        let mut time = OpTime::default();
        assert_eq!(time.of_next(Time(5)), UnixTime(0), "no clock");
        time.tell(Time(0), UnixTime(1_000));
        assert_eq!(time.of_next(Time(7 * NANOSECONDS)), UnixTime(1_007));
        time.saw(UnixTime(1_007));
        time.tell(Time(0), UnixTime(10));
        assert_eq!(time.of_next(Time(0)), UnixTime(1_007));
        time.tell(Time(0), UnixTime(u64::MAX));
        assert_eq!(time.of_next(Time(u64::MAX)), UnixTime(1_007 + LONGEST_STEP));
        time.saw(UnixTime(u64::MAX));
        assert_eq!(time.of_next(Time(0)), UnixTime(u64::MAX));
    }
}

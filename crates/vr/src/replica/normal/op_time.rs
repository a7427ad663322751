//! The time that a primary gives to an op (protocol.md, rules 27 and 31): its wall clock, which the
//! log keeps from falling, or the elapsed clock once the group uses that.

use crate::ids::{Time, UnixTime};
use crate::message::Entry;
use crate::replica::Replica;
use crate::replica::fast_path::delegation::OpClock;
use crate::replica::normal::log_clock::{LossEvent, Setting};
use crate::rules::{Rule, kept};

/// One op's time is at most so much later than the last one's, in milliseconds: 49 days. A message
/// has only the lower half of each op's time.
const LONGEST_STEP: u64 = u32::MAX as u64;

const NANOSECONDS: u64 = 1_000_000;

/// The log's wall time may differ from the primary's clock by so many milliseconds.
const TOLERANCE_MS: u64 = 5;

/// A step of the wall clock by so many milliseconds is logged.
const LOGGED_STEP_MS: u64 = 500;

/// The time between two clock entries while the state machine has timers, in nanoseconds.
const TIMER_PERIOD: u64 = 1_000_000_000;

/// A replica's clocks, and the time of its newest op.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(in crate::replica) struct OpTime {
    /// The wall clock's time at the last tick, and when that was; 0: it was never told.
    wall: UnixTime,
    pub(in crate::replica) told_at: Time,
    /// The highest time of an op that this replica has had in its log or state.
    latest: UnixTime,
    /// The elapsed clock showed at least this time at this moment. It comes from the op that was
    /// received last, not from the highest: that may belong to a log that was replaced.
    anchor: (UnixTime, Time),
}

/// The last clock entry that a primary ordered in its view.
#[derive(Clone, Copy, Debug, Hash)]
pub(in crate::replica) struct Ordered {
    offset_ms: i64,
    at: Time,
}

impl OpTime {
    /// Takes the wall clock's time. Returns by how many milliseconds it has stepped.
    pub(in crate::replica) fn tell(&mut self, now: Time, wall: UnixTime) -> i64 {
        let expected = self.wall_at(now).filter(|_| wall != UnixTime(0));
        (self.wall, self.told_at) = (wall, now);
        expected.map_or(0, |expected| difference(wall, expected))
    }

    /// The log, or the state, now ends with an op of this time. It was ordered before now, so the
    /// time from now on has certainly passed since.
    pub(in crate::replica) fn saw(&mut self, time: UnixTime, now: Time) {
        self.latest = self.latest.max(time);
        self.anchor = (time, now);
    }

    /// Has no wall clock, and has received its newest op at this time.
    pub(in crate::replica) fn forget(&mut self, now: Time) {
        self.tell(now, UnixTime(0));
        self.anchor.1 = now;
    }

    fn wall_at(&self, now: Time) -> Option<UnixTime> {
        (self.wall != UnixTime(0)).then(|| later(self.wall, self.told_at, now))
    }

    /// The time of an op that is ordered now, by the wall clock.
    fn of_next(&self, now: Time) -> UnixTime {
        let Some(wall) = self.wall_at(now) else {
            return self.latest;
        };
        if self.latest == UnixTime(0) || !kept(Rule::TimeNeverFalls) {
            return wall;
        }
        let most = UnixTime(self.latest.0.saturating_add(LONGEST_STEP));
        wall.clamp(self.latest, most)
    }

    /// The elapsed clock. It stands still in a replica that has no clocks.
    fn elapsed(&self, now: Time) -> UnixTime {
        match self.wall {
            UnixTime(0) => self.anchor.0,
            _ => later(self.anchor.0, self.anchor.1, now),
        }
    }
}

/// A clock that showed `time` at `then` shows this at `now`.
fn later(time: UnixTime, then: Time, now: Time) -> UnixTime {
    let since = now.0.saturating_sub(then.0) / NANOSECONDS;
    UnixTime(time.0.saturating_add(since))
}

fn difference(time: UnixTime, since: UnixTime) -> i64 {
    time.0.wrapping_sub(since.0).cast_signed()
}

impl Replica<'_> {
    /// Takes the wall clock's time, and logs a step.
    pub(in crate::replica) fn read_wall_clock(&mut self, wall: UnixTime) {
        let step_ms = self.op_time.tell(self.now, wall);
        let size = step_ms.unsigned_abs();
        if size >= LOGGED_STEP_MS {
            let direction = if step_ms > 0 { "forward" } else { "back" };
            let (seconds, ms) = (size / 1000, size % 1000);
            self.out.warn(alloc::format!(
                "the wall clock stepped {direction} by {seconds}.{ms:03} s"
            ));
        }
    }

    /// Whether the ops that are ordered now have the time of the elapsed clock.
    fn uses_elapsed_clock(&self) -> bool {
        let from = self.machine.elapsed_from_level();
        self.clock.is_set() || from.is_some_and(|from| from <= self.epoch().level())
    }

    fn time_of_last_op(&self) -> UnixTime {
        let last = self.log.entry(self.log.op());
        last.map_or(self.clock.time(), |last| last.time)
    }

    /// The elapsed clock at this time, for a read that doesn't go through the log.
    pub(in crate::replica) fn elapsed_at(&self, now: Time) -> u64 {
        self.op_time.elapsed(now).0
    }

    /// Whether the state would show a read a wrong wall time, or doesn't know yet that it was restored. An ordered read
    /// brings the clock entry that mends both.
    pub(in crate::replica) fn read_needs_clock_entry(&self) -> bool {
        let wall = self.op_time.wall_at(self.now);
        let Some(wall) = wall.filter(|_| self.uses_elapsed_clock()) else {
            return self.clock.is_restored();
        };
        let error_ms = self
            .clock
            .elapsed_at(wall)
            .0
            .abs_diff(self.elapsed_at(self.now));
        self.clock.is_restored() || !self.clock.is_set() || error_ms > TOLERANCE_MS
    }

    /// The time of ops that are ordered now. The anchor stays while the elapsed clock runs, or each
    /// op would lose a fraction of a millisecond.
    pub(in crate::replica) fn time_of_next(&mut self) -> UnixTime {
        let last = self.time_of_last_op();
        let uses_elapsed = self.uses_elapsed_clock() && kept(Rule::DurationsIgnoreWallClock);
        // The elapsed clock starts at the wall time of the first op.
        if !uses_elapsed || last == UnixTime(0) {
            let time = self.op_time.of_next(self.now);
            self.op_time.saw(time, self.now);
            return time;
        }
        let elapsed = self.op_time.elapsed(self.now);
        let time = elapsed.clamp(last, UnixTime(last.0.saturating_add(LONGEST_STEP)));
        if time != elapsed {
            self.op_time.saw(time, self.now);
        }
        time
    }

    /// The time of the next ops, for a kernel. `None`: a clock entry has to come first, or there is no
    /// clock that can be followed.
    pub(in crate::replica) fn op_clock(&self) -> Option<OpClock> {
        let clocks = &self.op_time;
        let wall = clocks.wall_at(self.now)?;
        let clock = if self.uses_elapsed_clock() {
            let (time, at) = clocks.anchor;
            let offset_ms = difference(wall, clocks.elapsed(self.now));
            let ordered = self.primary.clock?;
            let least = self.time_of_last_op();
            let fits = ordered.offset_ms.abs_diff(offset_ms) <= TOLERANCE_MS;
            fits.then_some(OpClock { least, time, at })?
        } else {
            OpClock {
                least: clocks.latest,
                time: clocks.wall,
                at: clocks.told_at,
            }
        };
        let step = later(clock.time, clock.at, self.now)
            .0
            .saturating_sub(clock.least.0);
        (step < LONGEST_STEP / 2).then_some(clock)
    }

    /// The kernel gave this time to an op.
    pub(in crate::replica) fn kernel_gave_time(&mut self, time: UnixTime) {
        if !self.uses_elapsed_clock() {
            self.op_time.saw(time, self.now);
        }
    }

    /// The clock entry for this event. Its wall time is the present one.
    pub(in crate::replica) fn loss_entry(&mut self, event: LossEvent) -> Entry {
        let time = self.time_of_next();
        let wall = self.op_time.wall_at(self.now).unwrap_or(time);
        Entry {
            time,
            ..Setting::entry_for(event, difference(wall, time), wall)
        }
    }

    /// The clock entry that has to be ordered next, if any: before the first op of a view, before an
    /// op whose wall time would be wrong, and regularly while the state machine has timers.
    pub(in crate::replica) fn next_clock_entry(&mut self) -> Option<Entry> {
        let wall = self.op_time.wall_at(self.now);
        let wall = wall.filter(|_| self.uses_elapsed_clock())?;
        let ordered = self.primary.clock;
        let is_due = ordered.is_none_or(|ordered| ordered.at.plus(TIMER_PERIOD) <= self.now);
        let for_timers = is_due && kept(Rule::IdleTimeLogged) && self.machine.has_timers();
        if !for_timers && !self.primary.has_queued() {
            return None;
        }
        if ordered.is_none() && !kept(Rule::OnlyMeasuredTimeCounts) {
            let by_wall = self.clock.elapsed_at(wall).max(self.time_of_last_op());
            self.op_time.saw(by_wall, self.now);
        }
        let offset_ms = difference(wall, self.time_of_next());
        let fits = |ordered: Ordered| ordered.offset_ms.abs_diff(offset_ms) <= TOLERANCE_MS;
        if !for_timers && ordered.is_some_and(fits) {
            return None;
        }
        // An offset that fits stays, so that a deadline's wall time doesn't jitter.
        let ordered = ordered.filter(|ordered| fits(*ordered));
        let offset_ms = ordered.map_or(offset_ms, |ordered| ordered.offset_ms);
        let at = self.now;
        self.primary.clock = Some(Ordered { offset_ms, at });
        let floor = self.clock.next_floor(self.log.op(), wall);
        Some(Setting { offset_ms, floor }.entry())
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
        time.saw(UnixTime(1_007), Time(0));
        time.tell(Time(0), UnixTime(10));
        assert_eq!(time.of_next(Time(0)), UnixTime(1_007));
        time.tell(Time(0), UnixTime(u64::MAX));
        assert_eq!(time.of_next(Time(u64::MAX)), UnixTime(1_007 + LONGEST_STEP));
        time.saw(UnixTime(u64::MAX), Time(0));
        assert_eq!(time.of_next(Time(0)), UnixTime(u64::MAX));
    }
}

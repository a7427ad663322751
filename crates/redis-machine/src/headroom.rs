//! Slows execution while a snapshot or fragmentation makes the process outgrow its memory limit (docs/internals/redis-port.md).
//!
//! A write copies the leaf that it shares with a snapshot, so 50 bytes of log can take 3 KiB of memory. No bound on the
//! log covers that. So this compares resident memory with an allowance, which rises ever more slowly.
//! The pauses also give defragmentation the time to keep up with the writes.

use std::time::Duration;

/// Returns the resident bytes of the process.
pub type Resident = fn() -> Option<u64>;

/// In percent of the limit: up to where memory grows freely, and where it all but stops.
const FREE: u64 = 90;
const CEILING: u64 = 104;

/// A process that was already large may still grow by one part in so many of the limit.
const LEAST_ROOM: u64 = 32;

/// A quarter of the room is allowed at once. Half of the rest is allowed after the time that it takes to write the
/// limit at so many bytes a second.
const SNAPSHOT_RATE: f64 = 512e6;

/// Besides, each second of waiting earns so many bytes. So a slow snapshot doesn't stop the writes.
const LEAST_RATE: f64 = 2e6;

/// One op may take far more than is allowed. The next one waits for so long at most.
const LONGEST_WAIT: Duration = Duration::from_secs(1);

/// While memory grows freely, it is read at most so often.
const PERIOD: Duration = Duration::from_millis(1);

/// The state of one stretch of time during which snapshots exist or defragmentation runs. Times count from its start.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Headroom {
    /// The first measurement, and the latest one with its time.
    first: Option<u64>,
    resident: u64,
    next_reading: Duration,
    /// When memory first exceeded the free part.
    tight_since: Option<Duration>,
    /// When the next op was first held back, and last.
    wait: Option<(Duration, Duration)>,
    /// What waits have added to the allowance. It goes when the memory does.
    overdraft: u64,
}

impl Headroom {
    /// Whether the next op may execute now, and for how long it has waited since the last call.
    pub(crate) fn admits(
        &mut self,
        now: Duration,
        limit: u64,
        resident: impl FnOnce() -> Option<u64>,
    ) -> (bool, Duration) {
        if now >= self.next_reading || self.tight_since.is_some() {
            (self.resident, self.next_reading) = (resident().unwrap_or(0), now + PERIOD);
        }
        let (first, last) = self.wait.take().unwrap_or((now, now));
        let waited = now.saturating_sub(last);
        let excess = self.resident.saturating_sub(self.allowance(now, limit));
        self.overdraft = match now < first + LONGEST_WAIT {
            true => excess.min(self.overdraft + (LEAST_RATE * waited.as_secs_f64()) as u64),
            false => excess,
        };
        self.wait = (excess > self.overdraft).then_some((first, now));
        (self.wait.is_none(), waited)
    }

    /// The op was executed. A view change does that without asking.
    pub(crate) fn end_wait(&mut self) {
        self.wait = None;
    }

    fn allowance(&mut self, now: Duration, limit: u64) -> u64 {
        let ceiling = (limit / 100).saturating_mul(CEILING);
        // Memory that a process above the ceiling has returned isn't allowed again.
        let first = match self.first {
            Some(first) => first.min(self.resident.max(ceiling)),
            None => self.resident,
        };
        self.first = Some(first);
        let free = (limit / 100 * FREE).max(first);
        if self.resident <= free {
            return free;
        }
        let room = ceiling.saturating_sub(free);
        let since = *self.tight_since.get_or_insert(now);
        let tight = now.saturating_sub(since).as_secs_f64();
        let earned = tight / (tight + limit as f64 / SNAPSHOT_RATE);
        let share = (1.0 + 3.0 * earned) / 4.0;
        free.saturating_add((room.max(limit / LEAST_ROOM) as f64 * share) as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: u64 = 1 << 30;

    /// An op of so many bytes is offered in each millisecond. Returns the memory at the end, the ops that have
    /// executed, and the longest wait in milliseconds.
    fn run(mut resident: u64, op: u64, seconds: u64) -> (u64, u64, u128) {
        let (mut headroom, mut ops) = (Headroom::default(), 0);
        let (mut wait, mut longest) = (0, 0);
        for now in (0..seconds * 1000).map(Duration::from_millis) {
            let (admits, waited) = headroom.admits(now, LIMIT, || Some(resident));
            wait += waited.as_millis();
            longest = longest.max(wait);
            if admits {
                (resident, ops, wait) = (resident + op, ops + 1, 0);
            }
        }
        (resident, ops, longest)
    }

    #[test]
    fn memory_stays_near_the_limit_and_an_op_waits_for_what_it_takes() {
        for (percent, op) in [
            (10, 1 << 20),
            (60, 300 << 10),
            (85, 30 << 10),
            (95, 1 << 20),
        ] {
            let (resident, _, longest) = run(LIMIT / 100 * percent, op, 30);
            assert!(
                (LIMIT..LIMIT / 100 * 110).contains(&resident),
                "{percent} %, {op}: {resident}"
            );
            let most = u128::from(op) / 2000 + 2;
            assert!((1..=most).contains(&longest), "{op}: {longest}");
        }
    }

    #[test]
    fn after_an_op_that_took_too_much_only_the_next_one_waits_for_long() {
        let mut headroom = Headroom::default();
        let mut admits = |ms, bytes| {
            headroom
                .admits(Duration::from_millis(ms), LIMIT, || Some(bytes))
                .0
        };
        assert!(admits(0, LIMIT / 2) && !admits(1, 2 * LIMIT) && !admits(1000, 2 * LIMIT));
        assert!(admits(1001, 2 * LIMIT) && admits(1001, 2 * LIMIT));
        assert!(!admits(1001, 2 * LIMIT + 1000) && admits(1002, 2 * LIMIT + 1000));
    }

    #[test]
    fn memory_that_is_returned_after_the_limit_was_lowered_is_not_allowed_again() {
        let mut headroom = Headroom::default();
        let mut admits = |ms, bytes| {
            let now = Duration::from_millis(ms);
            headroom.admits(now, LIMIT, || Some(bytes)).0
        };
        assert!(admits(0, 3 * LIMIT) && admits(1, LIMIT / 2) && admits(2, LIMIT));
        assert!(!admits(3, LIMIT + LIMIT / 5));
    }

    #[test]
    fn the_time_after_an_op_that_executed_unasked_is_no_wait() {
        let mut headroom = Headroom::default();
        headroom.admits(Duration::ZERO, LIMIT, || Some(LIMIT / 2));
        assert!(!headroom.admits(PERIOD, LIMIT, || Some(2 * LIMIT)).0);
        headroom.end_wait();
        let (_, waited) = headroom.admits(60 * LONGEST_WAIT, LIMIT, || Some(2 * LIMIT));
        assert_eq!(waited, Duration::ZERO);
    }

    #[test]
    fn nothing_waits_below_the_limit_or_while_memory_stays_the_same() {
        assert_eq!(run(LIMIT / 2, 100 << 10, 4).1, 4000);
        // The limit was lowered below the data.
        assert_eq!(run(3 * LIMIT, 0, 4).1, 4000);
        assert_eq!(run(3 * LIMIT, 4 << 10, 4).1, 4000);
    }
}

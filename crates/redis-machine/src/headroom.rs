//! Slows execution while a snapshot makes the process outgrow its memory limit (docs/internals/redis-port.md).
//!
//! A write copies the leaf that it shares with a snapshot, so 50 bytes of log can take 3 KiB of memory. No bound on the
//! log covers that. So this compares resident memory with an allowance, which rises with time and has a ceiling.

use std::time::Duration;

/// Returns the resident bytes of the process.
pub type Resident = fn() -> Option<u64>;

/// In percent of the limit: up to where memory grows freely, and the ceiling.
const FREE: u64 = 90;
const CEILING: u64 = 104;

/// A process that was large before the snapshot may still grow by one part in so many of the limit.
const LEAST_ROOM: u64 = 16;

/// A quarter of the room is allowed at once. Half of the rest is allowed after the time that it takes to write the
/// limit at so many bytes a second.
const SNAPSHOT_RATE: f64 = 512e6;

/// No op waits for longer, since a slow client may hold a snapshot for any time.
const LONGEST_WAIT: Duration = Duration::from_millis(500);

/// Resident memory is read at most so often, until it is beyond its allowance.
const PERIOD: Duration = Duration::from_millis(1);

/// The state of one stretch of time during which snapshots exist. Times count from its start.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Headroom {
    /// The first measurement, and the latest one with its time.
    first: Option<u64>,
    resident: u64,
    next_reading: Duration,
    /// When memory first exceeded the free part.
    tight_since: Option<Duration>,
    /// When the next op was first held back.
    waits_since: Option<Duration>,
    /// The memory at the end of the last longest wait. Only ops that add to it cause another wait.
    tolerated: u64,
}

impl Headroom {
    /// Whether the next op may execute now.
    pub(crate) fn admits(
        &mut self,
        now: Duration,
        limit: u64,
        resident: impl FnOnce() -> Option<u64>,
    ) -> bool {
        if now >= self.next_reading || self.tolerated > 0 {
            (self.resident, self.next_reading) = (resident().unwrap_or(0), now + PERIOD);
        }
        if self.resident > self.allowance(now, limit).max(self.tolerated) {
            if now < *self.waits_since.get_or_insert(now) + LONGEST_WAIT {
                return false;
            }
            self.tolerated = self.resident;
        }
        self.waits_since = None;
        true
    }

    /// Whether the next op has been held back.
    pub(crate) fn is_waiting(&self) -> bool {
        self.waits_since.is_some()
    }

    fn allowance(&mut self, now: Duration, limit: u64) -> u64 {
        let free = (limit / 100 * FREE).max(*self.first.get_or_insert(self.resident));
        if self.resident <= free {
            return free;
        }
        let room = (limit / 100).saturating_mul(CEILING).saturating_sub(free);
        let tight = (now - *self.tight_since.get_or_insert(now)).as_secs_f64();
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
    fn run(mut resident: u64, op: u64, seconds: u64) -> (u64, u64, u64) {
        let (mut headroom, mut ops, mut last, mut longest) = (Headroom::default(), 0, 0, 0);
        for now in 0..seconds * 1000 {
            if headroom.admits(Duration::from_millis(now), LIMIT, || Some(resident)) {
                (resident, ops) = (resident + op, ops + 1);
                (longest, last) = (longest.max(now - last), now);
            }
        }
        (resident, ops, longest)
    }

    #[test]
    fn memory_stays_near_the_limit_and_no_op_waits_for_long() {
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
            assert!(longest <= 501, "{percent} %, {op}: {longest}");
        }
    }

    #[test]
    fn after_an_op_that_took_too_much_only_the_next_one_waits() {
        let mut headroom = Headroom::default();
        let mut admits =
            |ms, bytes| headroom.admits(Duration::from_millis(ms), LIMIT, || Some(bytes));
        assert!(admits(0, LIMIT / 2) && !admits(1, 2 * LIMIT) && !admits(500, 2 * LIMIT));
        assert!(admits(501, 2 * LIMIT) && admits(502, 2 * LIMIT));
        assert!(!admits(502, 2 * LIMIT + 1));
    }

    #[test]
    fn nothing_waits_below_the_limit_or_while_memory_stays_the_same() {
        assert_eq!(run(LIMIT / 2, 100 << 10, 4).1, 4000);
        // The limit was lowered below the data.
        assert_eq!(run(3 * LIMIT, 0, 4).1, 4000);
        assert_eq!(run(3 * LIMIT, 4 << 10, 4).1, 4000);
    }
}

//! Notices when fragmentation takes the process beyond its memory limit, by the time that ops take and not by the event
//! loop's timers. Replay has no event loop, and a replica that catches up can outgrow its container between two timers.

use std::time::Duration;

/// Ops take at most this many bytes of new memory in a second, so memory needs no reading while it has that much room.
const FASTEST_GROWTH: f64 = 4e9;

/// The least and the most time of ops between two readings.
const SHORTEST_PERIOD: Duration = Duration::from_micros(500);
const LONGEST_PERIOD: Duration = Duration::from_millis(50);

/// After a pass, memory has to grow by this fraction before the next one. So data that exceed the limit cause few passes.
const REGROWTH: u64 = 32;

/// A pass is of no use unless this fraction of the resident memory isn't the store's.
const WASTE: u64 = 8;

/// The memory of the process, and the part of it that the store has allocated.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reading {
    pub(crate) resident: u64,
    pub(crate) allocated: u64,
}

/// Decides when ops need a pass of defragmentation. Times are sums of the time that ops have taken.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Overgrowth {
    next_reading: Duration,
    /// The least resident memory since the end of the last pass.
    floor: u64,
}

impl Overgrowth {
    pub(crate) fn is_reading_due(&self, now: Duration) -> bool {
        now >= self.next_reading
    }

    /// Takes a reading, and returns whether a pass is needed.
    pub(crate) fn needs_pass(&mut self, now: Duration, limit: u64, reading: Reading) -> bool {
        let Reading {
            resident,
            allocated,
        } = reading;
        self.floor = self.floor.min(resident);
        let threshold = limit.max(self.floor + self.floor / REGROWTH);
        let room = threshold.saturating_sub(resident);
        let period = Duration::from_secs_f64(room as f64 / FASTEST_GROWTH);
        self.next_reading = now + period.clamp(SHORTEST_PERIOD, LONGEST_PERIOD);
        resident > threshold && resident.saturating_sub(allocated) > resident / WASTE
    }

    /// Takes the resident memory at the end of a pass.
    pub(crate) fn end_pass(&mut self, resident: u64) {
        self.floor = resident;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: u64 = 1 << 30;

    fn needs_pass(overgrowth: &mut Overgrowth, resident: u64, allocated: u64) -> bool {
        let reading = Reading {
            resident,
            allocated,
        };
        overgrowth.needs_pass(Duration::ZERO, LIMIT, reading)
    }

    #[test]
    fn only_waste_beyond_the_limit_needs_a_pass() {
        let overgrowth = &mut Overgrowth::default();
        assert!(!needs_pass(overgrowth, LIMIT, 0));
        assert!(!needs_pass(overgrowth, 3 * LIMIT, 3 * LIMIT - LIMIT / 10));
        assert!(needs_pass(overgrowth, LIMIT + 1, LIMIT / 6 * 5));
    }

    #[test]
    fn a_pass_that_frees_nothing_is_repeated_only_after_further_growth() {
        let overgrowth = &mut Overgrowth::default();
        overgrowth.end_pass(2 * LIMIT);
        assert!(!needs_pass(overgrowth, 2 * LIMIT + LIMIT / 16, LIMIT));
        assert!(needs_pass(overgrowth, 2 * LIMIT + LIMIT / 15, LIMIT));
        // The allocator returns the memory of a pass a moment later.
        assert!(!needs_pass(overgrowth, LIMIT / 2, 0));
        assert!(needs_pass(overgrowth, LIMIT + 1, 0));
    }

    #[test]
    fn memory_is_read_more_often_near_the_limit() {
        let overgrowth = &mut Overgrowth::default();
        needs_pass(overgrowth, 0, 0);
        assert!(!overgrowth.is_reading_due(LONGEST_PERIOD / 2));
        needs_pass(overgrowth, LIMIT, 0);
        assert!(overgrowth.is_reading_due(SHORTEST_PERIOD));
    }
}

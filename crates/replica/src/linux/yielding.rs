//! Keeps a backup from holding up other threads of its machine (docs/internals/fast-path.md, "What
//! wakes a backup").

use electrode_vr::Time;

/// The thread yields after so many nanoseconds of work.
const SLICE: u64 = 30_000;
/// A yield that takes so many nanoseconds shows that the machine is overloaded.
const TOO_LONG: u64 = 2_000_000;
/// The thread then doesn't yield for so many, or it would fall behind the group.
const PAUSE: u64 = 50_000_000;

/// When the thread yields next.
#[derive(Debug, Default)]
pub(crate) struct Yielding {
    not_before: Time,
}

impl Yielding {
    /// Calls `yield_now` if that is due, for work since `since`. It returns the time afterwards.
    pub(crate) fn when_due(&mut self, since: Time, now: Time, yield_now: impl FnOnce() -> Time) {
        if now >= self.not_before.max(since.plus(SLICE)) {
            let after = yield_now();
            let is_overloaded = after >= now.plus(TOO_LONG);
            self.not_before = after.plus(if is_overloaded { PAUSE } else { SLICE });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_yields_after_each_slice_and_pauses_that_after_a_long_wait() {
        let mut yielding = Yielding::default();
        let mut yields = |now: u64, takes: u64| {
            let mut did = false;
            yielding.when_due(Time(0), Time(now), || {
                did = true;
                Time(now + takes)
            });
            did
        };
        let slices = [SLICE - 1, SLICE, SLICE + 1, 2 * SLICE].map(|now| yields(now, 0));
        assert_eq!(slices, [false, true, false, true]);
        assert!(yields(3 * SLICE, TOO_LONG));
        assert_eq!([PAUSE, 2 * PAUSE].map(|now| yields(now, 0)), [false, true]);
    }
}

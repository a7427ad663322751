//! The times of the requests: when each is due, which ones are measured, and when a run ends.
//!
//! In a closed loop, a request is due as soon as a client is free. In an open loop, each is due at
//! a time of its own, which no slow answer moves. One that has to wait for a client keeps that
//! time, and its latency counts from it. Otherwise a group that stands still for a second would
//! delay thousands of requests and be charged for a few ("coordinated omission", Gil Tene, How NOT
//! to Measure Latency, 2013).

use std::num::NonZeroU32;
use std::time::Duration;

use electrode_vr::Time;

const SECOND: u128 = 1_000_000_000;

/// The settings of a schedule.
#[derive(Clone, Debug, Default)]
pub struct Timing {
    /// The time before the measurement.
    pub warmup: Duration,
    /// The duration of the measurement, or ...
    pub seconds: Option<Duration>,
    /// ... the number of requests after which it ends, whichever comes first.
    pub requests: Option<u64>,
    /// The requests per second of an open loop; none for a closed loop.
    pub rate: Option<NonZeroU32>,
    /// The longest time from a request to its answer.
    pub deadline: Duration,
}

/// The course of a run.
#[derive(Debug)]
pub(super) struct Schedule {
    /// The start of the warm-up.
    begin: Time,
    /// The start of the measurement.
    measured_from: Time,
    /// No request is due from then on.
    end: Option<Time>,
    /// No request is sent from then on, even if it is due.
    last: Option<Time>,
    /// The number of requests to measure.
    requests: Option<u64>,
    /// The requests sent during the measurement.
    measured: u64,
    /// The rate of an open loop.
    pace: Option<Pace>,
}

/// The pace of an open loop.
#[derive(Debug)]
struct Pace {
    rate: NonZeroU32,
    /// The number of requests sent so far, including the warm-up.
    sent: u64,
    /// The time at which the next one is due.
    next: Time,
}

impl Schedule {
    /// A schedule that starts now.
    pub(super) fn new(now: Time, timing: &Timing) -> Schedule {
        let measured_from = now.plus(nanos(timing.warmup));
        let end = timing
            .seconds
            .map(|seconds| measured_from.plus(nanos(seconds)));
        // Requests that are due at the end of an open loop may wait as long as any other request.
        let patience = timing.rate.map_or(0, |_| nanos(timing.deadline));
        Schedule {
            begin: now,
            measured_from,
            end,
            last: end.map(|end| end.plus(patience)),
            requests: timing.requests,
            measured: 0,
            pace: timing.rate.map(|rate| Pace {
                rate,
                sent: 0,
                next: now,
            }),
        }
    }

    /// Takes the next request if it is due. Returns the time since when it is.
    pub(super) fn take(&mut self, now: Time) -> Option<Time> {
        if !self.has_due(now) {
            return None;
        }
        let due = self.due(now);
        if let Some(pace) = &mut self.pace {
            pace.sent += 1;
            pace.next = pace.due(self.begin, pace.sent);
        }
        self.measured += u64::from(self.is_measured(due));
        Some(due)
    }

    /// Sends no further request.
    pub(super) fn stop(&mut self) {
        self.requests = Some(self.measured);
    }

    /// Whether a request is due.
    pub(super) fn has_due(&self, now: Time) -> bool {
        !self.is_over(now) && self.due(now) <= now
    }

    /// Whether no request follows.
    pub(super) fn is_over(&self, now: Time) -> bool {
        let time = self.end.is_some_and(|end| self.due(now) >= end)
            || self.last.is_some_and(|last| now >= last);
        time || self
            .requests
            .is_some_and(|requests| self.measured >= requests)
    }

    /// The time of the next request in an open loop.
    pub(super) fn next(&self) -> Option<Time> {
        self.pace.as_ref().map(|pace| pace.next)
    }

    /// The number of requests to measure, if it is limited.
    pub(super) fn requests(&self) -> Option<u64> {
        self.requests
    }

    /// Whether a request that was due then belongs to the measurement.
    pub(super) fn is_measured(&self, due: Time) -> bool {
        due >= self.measured_from
    }

    /// The time since the start of the measurement.
    pub(super) fn since(&self, now: Time) -> Duration {
        Duration::from_nanos(now.0.saturating_sub(self.measured_from.0))
    }

    /// The time since the start of the warm-up.
    pub(super) fn elapsed(&self, now: Time) -> Duration {
        Duration::from_nanos(now.0.saturating_sub(self.begin.0))
    }

    /// The number of requests of an open loop that were due during the measurement and haven't been
    /// sent.
    pub(super) fn unsent(&self) -> u64 {
        let (Some(pace), Some(end)) = (&self.pace, self.end) else {
            return 0;
        };
        let earlier = pace.sent.max(pace.before(self.begin, self.measured_from));
        let unsent = pace.before(self.begin, end).saturating_sub(earlier);
        let wanted = self.requests.map(|requests| requests - self.measured);
        unsent.min(wanted.unwrap_or(u64::MAX))
    }

    fn due(&self, now: Time) -> Time {
        self.next().unwrap_or(now)
    }
}

impl Pace {
    /// The time of the request with this number, counted from 0. It is computed from the start, so
    /// that rounding never adds up.
    fn due(&self, begin: Time, number: u64) -> Time {
        let after = u128::from(number) * SECOND / u128::from(self.rate.get());
        begin.plus(u64::try_from(after).unwrap_or(u64::MAX))
    }

    /// The number of requests that are due before `time`.
    fn before(&self, begin: Time, time: Time) -> u64 {
        let after = u128::from(time.0.saturating_sub(begin.0));
        let count = (after * u128::from(self.rate.get())).div_ceil(SECOND);
        u64::try_from(count).unwrap_or(u64::MAX)
    }
}

/// A duration in the unit of [`Time`].
pub(super) fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    fn timing(rate: Option<u32>, seconds: Option<u64>, requests: Option<u64>) -> Timing {
        Timing {
            warmup: Duration::from_secs(1),
            seconds: seconds.map(Duration::from_secs),
            requests,
            rate: rate.and_then(NonZeroU32::new),
            deadline: Duration::from_secs(5),
        }
    }

    /// The times at which the requests taken at `now` were due, in milliseconds.
    fn taken(schedule: &mut Schedule, now_ms: u64) -> Vec<u64> {
        let take = || schedule.take(Time(now_ms * MS)).map(|due| due.0 / MS);
        std::iter::from_fn(take).collect()
    }

    #[test]
    fn requests_of_an_open_loop_are_due_at_their_own_times_however_late_they_are_sent() {
        let mut schedule = Schedule::new(Time(500 * MS), &timing(Some(10), Some(2), None));
        assert_eq!(taken(&mut schedule, 500), [500]);
        assert_eq!(schedule.next(), Some(Time(600 * MS)));
        assert!(taken(&mut schedule, 599).is_empty());
        assert_eq!(taken(&mut schedule, 850), [600, 700, 800]);
        assert_eq!(taken(&mut schedule, 3300).len(), 25);
        // The end is at 3500. A request that is due before it may be sent after it.
        assert!(!schedule.is_over(Time(3700 * MS)));
        assert_eq!(taken(&mut schedule, 3700), [3400]);
        assert!(schedule.is_over(Time(3700 * MS)) && schedule.unsent() == 0);
    }

    #[test]
    fn requests_that_an_open_loop_never_sent_are_counted() {
        let mut schedule = Schedule::new(Time(0), &timing(Some(10), Some(2), None));
        // Ten belong to the warm-up, and are due from 0 on.
        assert_eq!(schedule.unsent(), 20);
        for _ in 0..15 {
            schedule.take(Time(7999 * MS)).unwrap();
        }
        assert_eq!(schedule.unsent(), 15);
        assert!(taken(&mut schedule, 8000).is_empty(), "too late");
        assert!(schedule.is_over(Time(8000 * MS)));
        assert_eq!(schedule.unsent(), 15);
    }

    #[test]
    fn a_rate_that_doesnt_divide_a_second_is_exact_in_the_long_run() {
        let schedule = Schedule::new(Time(0), &timing(Some(3), Some(1000), None));
        let pace = schedule.pace.as_ref().unwrap();
        assert_eq!(pace.due(Time(0), 3000), Time(1_000_000 * MS));
        for number in 0..100 {
            let due = pace.due(Time(0), number);
            assert_eq!(pace.before(Time(0), Time(due.0 + 1)), number + 1);
            assert_eq!(pace.before(Time(0), due), number);
        }
    }

    #[test]
    fn a_closed_loop_has_a_request_whenever_it_is_asked_until_the_end() {
        let mut schedule = Schedule::new(Time(0), &timing(None, Some(2), None));
        for now in [0, 1, 2999] {
            assert_eq!(schedule.take(Time(now * MS)), Some(Time(now * MS)));
        }
        assert_eq!((schedule.measured, schedule.next()), (1, None));
        assert_eq!(schedule.take(Time(3000 * MS)), None);
        assert_eq!(schedule.unsent(), 0);
    }

    #[test]
    fn the_number_of_requests_counts_from_the_start_of_the_measurement() {
        for rate in [None, Some(1000)] {
            let mut schedule = Schedule::new(Time(0), &timing(rate, None, Some(2)));
            let mut count = 0;
            for now in 0..2000 {
                count += u64::from(schedule.take(Time(now * MS)).is_some());
            }
            assert_eq!((count, schedule.measured), (1002, 2));
            assert!(schedule.is_over(Time(0)) && schedule.unsent() == 0);
        }
    }
}

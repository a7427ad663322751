//! Whether a client is under load. Then a new request waits until the tasks that are ready have run,
//! and leaves together with theirs. It never waits for a time, or for an answer.

use electrode_vr::Time;

/// More requests in flight than these are a high load.
const FEW: usize = 8;

/// How long a high load is remembered, in nanoseconds. Answers come together, so their callers ask
/// again together, at a moment when few requests are in flight.
const LASTS: u64 = 500_000;

/// The load of one client.
#[derive(Debug, Default)]
pub(crate) struct Load {
    high_until: Time,
}

impl Load {
    /// So many requests have no answer yet.
    pub(crate) fn note(&mut self, now: Time, in_flight: usize) {
        if in_flight > FEW {
            self.high_until = now.plus(LASTS);
        }
    }

    pub(crate) fn is_high(&self, now: Time) -> bool {
        now < self.high_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_request_after_many_answers_waits_for_others_and_a_lone_one_does_not() {
        let mut load = Load::default();
        let mut waits = |now, in_flight| {
            load.note(Time(now), in_flight);
            load.is_high(Time(now))
        };
        assert!(!waits(0, FEW));
        assert!(waits(0, FEW + 1));
        assert!(waits(LASTS - 1, 1));
        assert!(!waits(LASTS, 1));
    }
}

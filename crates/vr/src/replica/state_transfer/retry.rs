//! When a request for state is repeated (protocol.md, rule 44). Its source takes a repetition for a loss, and sends less.

use crate::config::Timing;
use crate::ids::Time;

/// A reply begins to arrive within so many round trips, also on a stream that has yet to connect.
const SLOWEST_REPLY: u64 = 4;

/// The timeout of a replica's requests for state, and the measurements behind it.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(super) struct Retry {
    /// The nanoseconds that a reply is expected to take.
    expected: u64,
    /// The round trip of the last timed request that wasn't repeated. Any other may include the wait for a lost packet.
    round_trip: u64,
    /// Whether the next request is timed. It may leave long after the last reply, when the disk has room again.
    times_next: bool,
    /// When the open request was first sent, if it is timed.
    timed_since: Option<Time>,
    /// When the open request was last repeated.
    repeated_at: Option<Time>,
}

impl Retry {
    /// After so many nanoseconds a request is repeated.
    pub(super) fn timeout(&self, timing: &Timing) -> u64 {
        timing.retry.max(self.expected * 3 / 2)
    }

    /// A transfer begins. Its first request is timed, whereas later replies may have been sent ahead.
    pub(super) fn begin(&mut self) {
        self.times_next = true;
        self.timed_since = None;
        self.repeated_at = None;
    }

    pub(super) fn on_sent(&mut self, now: Time) {
        if core::mem::take(&mut self.times_next) {
            self.timed_since = Some(now);
        }
    }

    pub(super) fn on_repeated(&mut self, now: Time) {
        self.repeated_at = Some(now);
    }

    /// The open request has its reply. If that may be late by a loss, the next request is timed too.
    pub(super) fn on_reply(&mut self, now: Time, timing: &Timing) {
        let repeated_at = self.repeated_at.take();
        let timed_since = self.timed_since.take();
        if repeated_at.is_some_and(|at| now < at.plus(self.round_trip * 3 / 4)) {
            // The reply is to the earlier request, so the timeout was too short. For example, a long reply takes a
            // stream, which is slower than the datagram that was timed.
            self.expected = (2 * self.expected).min(SLOWEST_REPLY * self.round_trip);
        } else {
            self.times_next |= repeated_at.is_some();
            if let Some(sent) = timed_since {
                self.expected = now.0.saturating_sub(sent.0);
                if repeated_at.is_none() {
                    self.round_trip = self.expected;
                }
            }
        }
        self.expected = self.expected.min(timing.view_change.saturating_mul(2));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::SplitMix64;

    const MS: u64 = 1_000_000;

    /// Sends a request at `now`, and repeats it at each timeout. The first `lost` copies get no reply, and the next
    /// one gets it after `delay`. Returns how often it was repeated.
    fn exchange(retry: &mut Retry, now: &mut Time, lost: u64, delay: u64) -> u64 {
        let timing = Timing::default();
        let timeout = retry.timeout(&timing);
        retry.on_sent(*now);
        let took = lost * timeout + delay;
        let repetitions = took / timeout;
        if repetitions > 0 {
            retry.on_repeated(now.plus(repetitions * timeout));
        }
        *now = now.plus(took);
        retry.on_reply(*now, &timing);
        repetitions
    }

    #[test]
    fn on_a_short_link_one_exchange_without_loss_ends_the_backoff_of_any_losses() {
        let timing = Timing::default();
        for seed in 0..100 {
            let mut random = SplitMix64(seed);
            let mut now = Time(0);
            let mut retry = Retry::default();
            retry.begin();
            for _ in 0..50 {
                let lost = random.next() % 3;
                let disk_wait = random.next() % (50 * MS);
                now = now.plus(disk_wait);
                exchange(&mut retry, &mut now, lost, random.next() % (4 * MS));
                if lost == 0 {
                    assert_eq!(retry.timeout(&timing), timing.retry, "seed {seed}");
                }
            }
        }
    }

    #[test]
    fn on_a_long_link_needless_repetitions_end_also_when_streams_are_slower_than_datagrams() {
        let mut now = Time(0);
        let mut retry = Retry::default();
        retry.begin();
        let delays = [120, 120, 240, 240, 240];
        let repetitions = delays.map(|delay| exchange(&mut retry, &mut now, 0, delay * MS));
        assert_eq!(repetitions, [2, 0, 1, 0, 0]);
    }
}

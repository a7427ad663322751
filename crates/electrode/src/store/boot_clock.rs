//! The clock by which a holder judges its lock. Unlike `Instant` and timers, it runs while the
//! machine is suspended, as the group's clock does meanwhile.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use smol::Timer;

/// A wait notices a suspension at most so long after its end.
const POLL_PERIOD: Duration = Duration::from_millis(100);

/// The time since the machine booted.
pub(super) fn now() -> Duration {
    let time = clock_gettime(ClockId::Boottime);
    time.try_into().expect("the boot clock isn't negative")
}

/// Waits until the boot clock shows this time.
pub(super) async fn sleep_until(time: Duration) {
    sleep_by(now, time).await;
}

async fn sleep_by(mut clock: impl FnMut() -> Duration, time: Duration) {
    while let Some(left) = time.checked_sub(clock()) {
        Timer::after(left.min(POLL_PERIOD)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_counts_the_time_of_a_suspension() {
        const DAY: Duration = Duration::from_secs(86_400);
        let mut readings = [Duration::ZERO, 2 * DAY].into_iter();
        smol::block_on(sleep_by(|| readings.next().unwrap(), DAY));
        assert_eq!(readings.next(), None, "it waited for the second reading");
    }
}

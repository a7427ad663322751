//! When the scripts of an op have to stop.

use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

/// A worker's limit counts the processor time of its thread, so a busy machine doesn't shorten it.
#[derive(Clone, Copy, Debug)]
pub(super) struct TimeLimit {
    /// The limit isn't reached before this time.
    earliest: Instant,
    /// The thread's processor time at which it is reached; `None`: at `earliest`.
    processor: Option<Duration>,
}

/// This takes a system call, unlike [`Instant::now`].
fn processor_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

impl TimeLimit {
    pub(super) fn until(end: Instant) -> TimeLimit {
        TimeLimit {
            earliest: end,
            processor: None,
        }
    }

    /// So much processor time of the calling thread, from now on.
    pub(super) fn of_processor(time: Duration) -> TimeLimit {
        TimeLimit {
            earliest: Instant::now() + time,
            processor: Some(processor_time() + time),
        }
    }

    pub(super) fn is_over(&mut self) -> bool {
        let now = Instant::now();
        if now >= self.earliest
            && let Some(end) = self.processor
        {
            self.earliest = now + end.saturating_sub(processor_time());
        }
        now >= self.earliest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_work_uses_up_processor_time() {
        let time = Duration::from_millis(50);
        let mut waiting = TimeLimit::until(Instant::now() + time);
        let (before, mut working) = (processor_time(), TimeLimit::of_processor(time));
        std::thread::sleep(2 * time);
        assert!(waiting.is_over() && !working.is_over());
        while !working.is_over() {}
        assert!(processor_time() >= before + time);
    }
}

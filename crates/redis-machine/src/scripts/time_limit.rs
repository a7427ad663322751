//! When the scripts of an op have to stop.

use std::time::{Duration, Instant};

use crate::clock::ThreadClock;

/// A worker's limit counts the processor time of its thread, so a busy machine doesn't shorten it.
#[derive(Clone, Copy, Debug)]
pub(super) struct TimeLimit {
    /// The limit isn't reached before this time.
    earliest: Instant,
    /// The thread's clock, and its time at which the limit is reached; `None`: at `earliest`.
    processor: Option<(ThreadClock, Duration)>,
}

impl TimeLimit {
    /// So much time from now on: by this clock, or else by the wall.
    pub(super) fn of(time: Duration, clock: Option<ThreadClock>) -> TimeLimit {
        TimeLimit {
            earliest: Instant::now() + time,
            processor: clock.map(|clock| (clock, clock() + time)),
        }
    }

    /// It reads the thread's clock rarely, since that takes a system call.
    pub(super) fn is_over(&mut self) -> bool {
        let now = Instant::now();
        if now >= self.earliest
            && let Some((clock, end)) = self.processor
        {
            self.earliest = now + end.saturating_sub(clock());
        }
        now >= self.earliest
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    thread_local! {
        static WORKED: Cell<Duration> = const { Cell::new(Duration::from_secs(7)) };
    }

    #[test]
    fn only_work_uses_up_processor_time() {
        let time = Duration::from_millis(20);
        let mut waiting = TimeLimit::of(time, None);
        let mut working = TimeLimit::of(time, Some(|| WORKED.get()));
        std::thread::sleep(time);
        assert!(waiting.is_over() && !working.is_over());
        WORKED.set(WORKED.get() + time);
        std::thread::sleep(time);
        assert!(working.is_over());
    }
}

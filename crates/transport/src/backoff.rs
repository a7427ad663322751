//! The pause between failed connections.

use electrode_vr::Time;

use crate::MS;

/// The first pause. It doubles with each further failure, up to the second.
const PAUSE: [u64; 2] = [100 * MS, 10_000 * MS];

#[derive(Debug, Default)]
pub(crate) struct Backoff {
    pause: u64,
    retry_at: Time,
}

impl Backoff {
    /// A connection has ended. If it `has_worked`, earlier failures are forgotten.
    pub(crate) fn fail(&mut self, now: Time, has_worked: bool) {
        self.fail_for(now, has_worked, PAUSE[0]);
    }

    /// The same with another first pause.
    pub(crate) fn fail_for(&mut self, now: Time, has_worked: bool, first: u64) {
        let last = if has_worked { 0 } else { self.pause };
        self.pause = (2 * last).clamp(first, PAUSE[1]);
        self.retry_at = now.plus(self.pause);
    }

    pub(crate) fn end(&self) -> Time {
        self.retry_at
    }

    pub(crate) fn is_over(&self, now: Time) -> bool {
        self.retry_at <= now
    }
}

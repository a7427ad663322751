//! A wait without a timeout logs that its group doesn't reply.

use std::fmt::Display;
use std::time::{Duration, Instant};

/// The time until the first warning, and between further ones.
const FIRST: Duration = Duration::from_secs(10);
const FURTHER: Duration = Duration::from_secs(60);

/// The requests that have failed in a row.
#[derive(Debug, Default)]
pub(super) struct Outage {
    /// When the next warning is due.
    due: Option<Instant>,
}

impl Outage {
    pub(super) fn on_error(&mut self, waiter: impl Display, error: impl Display) {
        let now = Instant::now();
        if *self.due.get_or_insert(now + FIRST) <= now {
            tracing::warn!("{waiter} keeps waiting for its group: {error}. See `electrode status`");
            self.due = Some(now + FURTHER);
        }
    }

    pub(super) fn on_reply(&mut self) {
        self.due = None;
    }
}

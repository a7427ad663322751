//! This machine's clocks, for TIME, for statistics and for the limit of scripts.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Returns the processor time that the calling thread has used.
pub type ThreadClock = fn() -> Duration;

/// This machine's time since 1970.
#[must_use]
pub fn wall_time() -> Duration {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.unwrap_or_default()
}

/// The same as TIME answers it: the seconds, and the microseconds after them.
#[must_use]
pub fn time() -> [String; 2] {
    let now = wall_time();
    [now.as_secs().to_string(), now.subsec_micros().to_string()]
}

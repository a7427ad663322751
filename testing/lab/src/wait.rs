//! Waiting for events. A deadline only ends a test that has failed.

use std::thread;
use std::time::{Duration, Instant};

/// How much slower than a real machine this one is. An emulated one sets
/// `$ELECTRODE_TEST_SLOWNESS`.
///
/// # Panics
/// The variable is no number.
#[must_use]
pub fn slowness() -> u32 {
    let factor = std::env::var("ELECTRODE_TEST_SLOWNESS");
    factor.map_or(1, |factor| factor.parse().expect("a number"))
}

/// The deadline of any step of a test.
#[must_use]
pub fn patience() -> Duration {
    Duration::from_secs(120) * slowness()
}

/// Calls `look` until it returns a value.
///
/// # Panics
/// After [`patience`].
#[track_caller]
pub fn wait_for<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + patience();
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(Instant::now() < deadline, "timed out waiting for: {what}");
        thread::sleep(Duration::from_millis(20));
    }
}

/// Waits until the condition holds.
///
/// # Panics
/// After [`patience`].
#[track_caller]
pub fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    wait_for(what, || condition().then_some(()));
}

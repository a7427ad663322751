//! How many commands share an op. Nothing interrupts an op, and a command can take ten times as long in a large store
//! as in a small one. So the number follows the time that the last commands took.

use std::time::Duration;

use electrode_store::Kv;

/// The time that an op should take.
const TARGET: Duration = Duration::from_micros(1500);

/// An op that sets deadlines removes two expired keys for each, if there are so many. So it may take three times as long as the
/// one before. From so many milliseconds before a key expires, ops therefore aim at half the time.
const EXPIRY_AHEAD: u64 = 100;

/// The bounds of the number. The store ends an op after about four times the upper one.
const FEWEST: usize = 64;
const MOST: usize = 1024;

/// The time of fewer commands is mostly that of their ops.
const LEAST_TIMED: usize = FEWEST / 2;

/// The number of commands up to which requests are put together.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OpSize(usize);

impl Default for OpSize {
    fn default() -> OpSize {
        OpSize(MOST)
    }
}

impl OpSize {
    pub(crate) fn commands(self) -> usize {
        self.0
    }

    /// The ops of one step had so many commands, and took so long. The thread may have lost its processor meanwhile,
    /// so one step at most halves the number. It grows slowly, since only some ops remove expired keys.
    pub(crate) fn observe(&mut self, commands: usize, time: Duration, store: &Kv) {
        if commands >= LEAST_TIMED {
            let expires_soon = store.next_expiry().is_some_and(|ms| ms <= EXPIRY_AHEAD);
            let target = if expires_soon { TARGET / 2 } else { TARGET };
            let fitting = (target.as_nanos() * commands as u128).checked_div(time.as_nanos());
            let fitting = fitting.and_then(|it| usize::try_from(it).ok());
            let limited = fitting
                .unwrap_or(MOST)
                .clamp(self.0 / 2, self.0 + self.0 / 4);
            self.0 = limited.clamp(FEWEST, MOST);
        }
    }
}

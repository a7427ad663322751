//! Decides whether connections use the I/O threads. A command that changes threads waits for two more wake-ups, so that pays only
//! while several connections keep the replica's thread busy.

use electrode_vr::Time;

/// The time over which writes are counted, in nanoseconds.
const WINDOW: u64 = 20_000_000;

/// The load is heavy from so many writes in a window, which take about a sixth of it, until there are half as many.
const WRITES: u64 = 300;

/// It also needs so many connections in a window.
const CONNECTIONS: u64 = 6;

/// The load on the replica's thread.
#[derive(Debug, Default)]
pub(super) struct Load {
    pub(super) is_heavy: bool,
    /// For tests: each write counts as heavy, except those of every eighth window.
    is_forced: bool,
    /// The number of the present window, and its start.
    window: u64,
    start: Time,
    writes: u64,
    connections: u64,
}

impl Load {
    pub(super) fn new(is_forced: bool) -> Load {
        Load {
            is_heavy: is_forced,
            is_forced,
            ..Load::default()
        }
    }

    /// Counts a write to a connection, which keeps the window of its last one.
    pub(super) fn count(&mut self, last_window: &mut u64) {
        self.writes += 1;
        self.connections += u64::from(std::mem::replace(last_window, self.window) != self.window);
    }

    pub(super) fn advance(&mut self, now: Time) {
        let elapsed = now.0.saturating_sub(self.start.0);
        if elapsed < WINDOW {
            return;
        }
        let needed = if self.is_heavy { WRITES / 2 } else { WRITES };
        let is_heavy = self.writes * WINDOW / elapsed >= needed && self.connections >= CONNECTIONS;
        *self = Load {
            is_heavy: is_heavy || (self.is_forced && self.window % 8 != 7),
            is_forced: self.is_forced,
            window: self.window + 1,
            start: now,
            ..Load::default()
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_many_writes_to_several_connections_are_heavy() {
        let (mut load, mut now, mut last) = (Load::default(), Time(0), [u64::MAX; 50]);
        let mut is_heavy = |writes: u64, connections: u64, windows: u64| {
            (0..writes).for_each(|write| load.count(&mut last[(write % connections) as usize]));
            now = now.plus(windows * WINDOW);
            load.advance(now);
            load.is_heavy
        };
        assert!(!is_heavy(10 * WRITES, 1, 1), "one connection");
        assert!(!is_heavy(WRITES - 1, 50, 1));
        assert!(is_heavy(WRITES, 50, 1));
        assert!(is_heavy(WRITES / 2, 50, 1), "it doesn't flap");
        assert!(!is_heavy(WRITES, 50, 100), "a pause");
        assert!(!is_heavy(WRITES / 2, 50, 1));
    }
}

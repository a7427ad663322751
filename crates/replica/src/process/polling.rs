//! Decides whether the thread polls for a moment before it sleeps (docs/internals/reads.md, "Polling").

/// How long it polls, in nanoseconds: a client on the same host sends its next read within that time.
pub(super) const POLL: u64 = 60_000;

/// Most sleeps that follow an empty poll.
const LONGEST_PAUSE: u32 = 1024;

/// Polling follows reads under a lease, which cost less than waking the thread does.
#[derive(Debug, Default)]
pub(super) struct Polling {
    /// The number of such reads at the last sleep.
    reads: u64,
    /// So many sleeps follow the next empty poll, and so many are left after the last one.
    pause: u32,
    left: u32,
}

impl Polling {
    /// Whether to poll before this sleep, given the number of reads under a lease so far.
    pub(super) fn is_due(&mut self, reads: u64) -> bool {
        if std::mem::replace(&mut self.reads, reads) == reads {
            return false;
        }
        let is_paused = self.left > 0;
        self.left -= u32::from(is_paused);
        !is_paused
    }

    /// Polling goes on while two in three polls find something.
    pub(super) fn on_polled(&mut self, has_found: bool) {
        if has_found {
            self.pause /= 2;
        } else {
            self.left = self.pause;
            self.pause = (4 * self.pause).clamp(1, LONGEST_PAUSE);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of polls in 10,000 sleeps, each after a read.
    fn polls(polling: &mut Polling, finds: impl Fn(u64) -> bool) -> u64 {
        let mut polls = 0;
        for _ in 0..10_000 {
            if polling.is_due(polling.reads + 1) {
                polls += 1;
                polling.on_polled(finds(polls));
            }
        }
        polls
    }

    #[test]
    fn a_thread_polls_only_after_reads_and_while_that_finds_something() {
        let mut polling = Polling::default();
        assert!(!polling.is_due(0));
        assert_eq!(polls(&mut polling, |poll| poll % 10 != 0), 10_000);
        assert!(!polling.is_due(polling.reads));
        assert!(polls(&mut polling, |_| false) < 20);
        assert!(polls(&mut polling, |poll| poll % 2 == 0) < 40);
        assert!(polls(&mut polling, |_| true) >= 10_000 - u64::from(LONGEST_PAUSE));
    }
}

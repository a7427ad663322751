//! How long the ops of a primary take, from their place in the log until they are decided.

use std::collections::VecDeque;

use electrode_status::histogram::BOUNDS;
use electrode_vr::{OpNumber, Time};

/// Counts of ops by the time that they took.
#[derive(Debug, Default)]
pub(crate) struct CommitTimes {
    /// The last op of each turn that brought some, and when that was. They aren't decided yet.
    waiting: VecDeque<(OpNumber, Time)>,
    op: OpNumber,
    commit: OpNumber,
    counts: [u64; BOUNDS.len() + 1],
    /// All times together, in microseconds.
    sum: u64,
}

impl CommitTimes {
    /// Looks at the log after a turn. Only a primary knows when its ops came.
    pub(crate) fn look(&mut self, now: Time, leads: bool, op: OpNumber, commit: OpNumber) {
        if !leads {
            self.waiting.clear();
            (self.op, self.commit) = (op, commit);
            return;
        }
        if op > self.op {
            self.waiting.push_back((op, now));
            self.op = op;
        }
        while let Some((last, since)) = self.waiting.front().copied()
            && last <= commit
        {
            self.waiting.pop_front();
            let ops = last.0.saturating_sub(self.commit.0);
            self.commit = last;
            let took = now.0.saturating_sub(since.0) / 1000;
            self.counts[BOUNDS.partition_point(|bound| *bound < took)] += ops;
            self.sum = self.sum.saturating_add(ops.saturating_mul(took));
        }
    }

    /// The counts, the last of which has no bound, and the sum of all times in microseconds.
    pub(crate) fn report(&self) -> (Vec<u64>, u64) {
        (self.counts.to_vec(), self.sum)
    }
}

#[cfg(test)]
mod tests {
    use electrode_status::histogram::quantile;

    use super::*;

    #[test]
    fn each_op_counts_with_the_time_from_its_turn_to_its_commit() {
        let mut times = CommitTimes::default();
        let mut look = |us: u64, leads, op, commit| {
            times.look(Time(us * 1000), leads, OpNumber(op), OpNumber(commit));
        };
        // What a backup has isn't counted.
        look(0, false, 5, 4);
        look(10, true, 8, 5);
        look(70, true, 9, 5);
        look(160, true, 9, 8);
        look(3_000, true, 9, 9);
        look(4_000, true, 20, 9);
        look(5_000, false, 20, 20);
        look(6_000, true, 21, 21);
        let (counts, sum) = times.report();
        // Four ops, since the primary may have taken over one that wasn't decided.
        assert_eq!(counts[..7], [1, 0, 4, 0, 0, 0, 1]);
        assert_eq!(sum, 4 * 150 + 2_930);
        assert_eq!(quantile(&counts, 0.5), Some(150.0));
        assert_eq!(quantile(&[0; 15], 0.5), None);
    }
}

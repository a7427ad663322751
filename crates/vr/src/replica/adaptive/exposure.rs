//! For how long committed ops have been on no quorum's disks (docs/internals/adaptive.md, "Window of loss").

use alloc::collections::VecDeque;

use crate::ids::{OpNumber, Time};
use crate::rules::{Rule, kept};

/// Receipts commit nothing while an op that they have committed has waited for the disks for so many nanoseconds.
pub const LOSS_WINDOW_NS: u64 = 100_000_000;

/// Slow disks have to keep the window for so long before receipts count again. Each relapse doubles that, up to the second bound.
const PROBATION_NS: u64 = 250_000_000;
const LONGEST_PROBATION_NS: u64 = 4_000_000_000;

/// Disks that are slow again within so many times their last probation have relapsed.
const RELAPSE: u64 = 10;

/// Ops that are committed within so many nanoseconds share an entry, which bounds the number of entries.
const RESOLUTION_NS: u64 = 1_000_000;

/// The one op whose way to the disks is being timed.
#[derive(Clone, Copy, Debug, Hash)]
struct Timed {
    op: OpNumber,
    ordered: Time,
    has_receipts: bool,
}

/// A primary's account of the ops that a power cut of all machines would lose.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Exposure {
    /// Those ops in groups, oldest first: the last op of each, and when receipts committed its first.
    unsynced: VecDeque<(OpNumber, Time)>,
    timed: Option<Timed>,
    /// The nanoseconds that the receipts for the last timed op took. That part of a delay is the network's.
    receipts_ns: u64,
    /// Whether the disks have exceeded the window, and haven't passed their probation since.
    is_slow: bool,
    /// The length of the latest probation, and its earliest end.
    probation_ns: u64,
    probation_ends: Time,
}

impl Exposure {
    /// Whether the disks are too slow for receipts.
    pub(super) fn is_slow(&self) -> bool {
        self.is_slow
    }

    /// The primary has ordered this op.
    pub(super) fn on_op(&mut self, op: OpNumber, now: Time) {
        self.timed.get_or_insert(Timed {
            op,
            ordered: now,
            has_receipts: false,
        });
    }

    /// A quorum has the ops up to `synced` on disk, and receipts cover those up to `held`. Returns whether these receipts count.
    pub(super) fn admits(&mut self, synced: OpNumber, held: OpNumber, now: Time) -> bool {
        while self
            .unsynced
            .pop_front_if(|(op, _)| *op <= synced)
            .is_some()
        {}
        self.time_disks(synced, held, now);
        let oldest = self.unsynced.front();
        if oldest.is_some_and(|(_, since)| since.plus(LOSS_WINDOW_NS) <= now) {
            self.on_window_exceeded(now);
        }
        if self.is_slow {
            return false;
        }
        match self.unsynced.back_mut() {
            _ if held <= synced => {}
            Some((last, _)) if held <= *last => {}
            Some((last, since)) if now < since.plus(RESOLUTION_NS) => *last = held,
            _ => self.unsynced.push_back((held, now)),
        }
        true
    }

    fn time_disks(&mut self, synced: OpNumber, held: OpNumber, now: Time) {
        let Some(timed) = &mut self.timed else {
            return;
        };
        let took = now.0.saturating_sub(timed.ordered.0);
        if timed.op > synced {
            if timed.op <= held && !timed.has_receipts {
                timed.has_receipts = true;
                self.receipts_ns = took;
            }
            return;
        }
        self.timed = None;
        if !self.is_slow {
            return;
        }
        if took.saturating_sub(self.receipts_ns) >= LOSS_WINDOW_NS {
            self.probation_ends = now.plus(self.probation_ns);
        }
        self.is_slow = now < self.probation_ends;
    }

    fn on_window_exceeded(&mut self, now: Time) {
        if !self.is_slow {
            let has_relapsed = now < self.probation_ends.plus(RELAPSE * self.probation_ns);
            self.probation_ns = if has_relapsed {
                LONGEST_PROBATION_NS.min(2 * self.probation_ns)
            } else {
                PROBATION_NS
            };
        }
        self.is_slow = kept(Rule::LossWindowIsATime);
        self.probation_ends = now.plus(self.probation_ns);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    /// A primary that orders an op each millisecond.
    #[derive(Default)]
    struct Group {
        exposure: Exposure,
        ms: u64,
        synced: u64,
    }

    impl Group {
        /// Goes on for so many milliseconds with these delays. Returns in how many of them receipts counted.
        fn run(&mut self, for_ms: u64, link_ms: u64, sync_ms: u64) -> u64 {
            let mut counted = 0;
            for _ in 0..for_ms {
                self.ms += 1;
                let now = Time(self.ms * MS);
                self.exposure.on_op(OpNumber(self.ms), now);
                self.synced = self.synced.max(self.ms.saturating_sub(link_ms + sync_ms));
                let has_receipts = !self.exposure.is_slow();
                let held = self.ms.saturating_sub(link_ms) * u64::from(has_receipts);
                let admits = (self.exposure).admits(OpNumber(self.synced), OpNumber(held), now);
                counted += u64::from(admits);
                assert!(self.exposure.unsynced.len() as u64 <= LOSS_WINDOW_NS / RESOLUTION_NS);
            }
            counted
        }
    }

    #[test]
    fn disks_that_stay_too_slow_get_one_window_of_receipts_on_any_link() {
        for link_ms in [0, 300] {
            assert_eq!(Group::default().run(20_000, link_ms, 100), 20_000);
            assert_eq!(Group::default().run(20_000, link_ms, 101), link_ms + 100);
        }
    }

    #[test]
    fn one_slow_sync_costs_little_more_than_a_probation_on_any_link() {
        for link_ms in [0, 300] {
            let mut group = Group::default();
            group.run(1000, link_ms, 5);
            assert!(group.run(400, link_ms, 1000) < 100);
            let without = 2000 - group.run(2000, link_ms, 5);
            assert!((249..=260 + 2 * link_ms).contains(&without), "{without}");
        }
    }

    #[test]
    fn disks_that_barely_keep_the_window_get_their_receipts_back() {
        let mut group = Group::default();
        group.run(400, 0, 1000);
        group.run(1000, 0, 95);
        assert_eq!(group.run(1000, 0, 95), 1000);
    }

    #[test]
    fn each_relapse_doubles_the_probation_up_to_a_bound_and_a_quiet_time_resets_it() {
        let mut group = Group::default();
        for probation_ms in [250, 500, 1000, 2000, 4000, 4000] {
            group.run(200, 0, 1000);
            assert_eq!(group.exposure.probation_ns, probation_ms * MS);
            assert!(group.run(probation_ms + 100, 0, 5) > 0);
        }
        group.run(41_000, 0, 5);
        group.run(200, 0, 1000);
        assert_eq!(group.exposure.probation_ns, PROBATION_NS);
    }
}

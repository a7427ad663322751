//! Reads after READONLY: this replica answers them from its store as it is, without a read index
//! (docs/internals/redis-port.md, "Reads after READONLY").

use electrode_store::batch::ReadIndex;
use electrode_vr::Time;
use electrode_vr::rules::{Rule, kept};

use super::{MS, RedisServer};
use crate::request::{Recency, State};

/// An estimate of the group's elapsed clock, which decides whether a key has expired. The store has only
/// the time of the last op.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct GroupClock {
    /// The clock in the last read index, and when that arrived.
    known: Option<(u64, Time)>,
    /// The highest value that a read was given.
    highest: u64,
}

impl GroupClock {
    pub(super) fn learn(&mut self, index: ReadIndex, now: Time) {
        self.known = Some((index.elapsed, now));
        self.highest = self.highest.max(index.elapsed);
    }

    fn read(&mut self, now: Time) -> Option<u64> {
        let (elapsed, at) = self.known?;
        let estimate = elapsed.saturating_add(now.0.saturating_sub(at.0) / MS);
        self.highest = self.highest.max(estimate);
        Some(self.highest)
    }
}

impl RedisServer {
    /// Whether a connection's reads may go on without a read index.
    pub(super) fn may_read_lagging(&self, recency: Recency) -> bool {
        let lacks_own_write = recency.is_ahead && kept(Rule::LaggingReadSeesOwnWrite);
        // READONLY permits lag, and doesn't ask for it. Cluster clients send it by themselves.
        recency.allows_lag
            && !self.service.machine.has_backup_leases()
            && !lacks_own_write
            && !self.standing.is_catching_up
            && !self.service.is_out_of_service()
            && self.service.machine.store().changes() >= recency.changes
            && self.clock.known.is_some()
    }

    /// Lets such reads go on.
    pub(super) fn read_lagging(&mut self, id: u64) {
        let elapsed = self.clock.read(self.now()).expect("the clock is known");
        let index = self.service.machine.store().read_index(elapsed);
        self.set_state(id, State::Indexed(index));
        // Probes correct the clock.
        self.freshness.is_relied_on = true;
        self.wake(id);
    }
}

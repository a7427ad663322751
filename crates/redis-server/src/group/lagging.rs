//! Reads after READONLY: this replica answers them from its store as it is, without a read index
//! (docs/internals/redis-port.md, "Reads after READONLY").

use electrode_store::batch::ReadIndex;
use electrode_vr::Time;
use electrode_vr::rules::{Rule, kept};

use super::{MS, RedisServer};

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
    /// Lets a connection's reads go on at once, if it allows that. False: they need a read index.
    pub(super) fn read_lagging(&mut self, id: u64) -> bool {
        let (now, service) = (self.now(), &self.service);
        let Some(slot) = self.slots.get_mut(&id) else {
            return false;
        };
        let recency = slot.connection.recency;
        // READONLY permits lag, and doesn't ask for it. Cluster clients send it by themselves.
        if !recency.allows_lag
            || service.machine.has_backup_leases()
            || (recency.is_ahead && kept(Rule::LaggingReadSeesOwnWrite))
            || self.standing.is_catching_up
            || service.is_out_of_service()
            || service.machine.store().changes() < recency.changes
        {
            return false;
        }
        let Some(elapsed) = self.clock.read(now) else {
            return false;
        };
        slot.connection.request.index = Some(service.machine.store().read_index(elapsed));
        slot.is_asking = false;
        // Probes correct the clock.
        self.freshness.is_relied_on = true;
        self.wake(id);
        true
    }
}

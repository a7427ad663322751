//! Takes time out of a driver's state, for the exploration of all states of a small group
//! (`testing/sim/src/exhaustive`). There, between two turns, two drivers that differ only in when
//! things happened are the same.

use std::hash::{Hash, Hasher};

use electrode_vr::{Nonce, OpNumber, Time};

use super::copies::Copies;
use super::{Armed, Counts, Driver, HEARD};

impl Driver<'_> {
    /// Forgets when things happened, and how often, in the core
    /// ([`Replica::forget_time`](electrode_vr::Replica::forget_time)) and around it. Returns the
    /// present time.
    pub fn forget_time(&mut self, entropy: Nonce) -> Time {
        let present = self.core.forget_time(entropy);
        (self.now, self.last_stored) = (present, present);
        self.next_heard = present.plus(HEARD);
        (self.arms, self.counts) = (0, Counts::default());
        self.skipped_sleep = false;
        self.copies = Copies::default();
        if self.armed != Some(Armed::Primary) {
            // A primary's first message in its view has the commit number, and no slot is open
            // before.
            self.commit = OpNumber(0);
        }
        present
    }

    /// As [`Replica::begin_with_sessions`](electrode_vr::Replica::begin_with_sessions).
    pub fn begin_with_sessions(&mut self, count: u64) {
        self.core.begin_with_sessions(count);
    }

    /// As [`Replica::begin_with_read_probes`](electrode_vr::Replica::begin_with_read_probes).
    pub fn begin_with_read_probes(&mut self) {
        self.core.begin_with_read_probes();
    }

    /// As [`Replica::rename_questions`](electrode_vr::Replica::rename_questions).
    pub fn rename_questions(&mut self, recovery: Nonce, transfer: Nonce) {
        self.core.rename_questions(recovery, transfer);
    }

    /// A lower bound of the commit number. Quorum slots up to it are free.
    #[must_use]
    pub fn commit(&self) -> OpNumber {
        self.commit
    }
}

/// Hashes the state that there is between two turns when time is forgotten. No effect is waiting
/// then.
impl Hash for Driver<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (&self.core, self.armed, self.commit).hash(state);
        (&self.slots, self.ring_left).hash(state);
    }
}

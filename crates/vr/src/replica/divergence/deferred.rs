//! Samples of a state whose digest another thread computes ([`Pieces::deferred_length`]).
//!
//! Each one costs an encoding of the whole state, so a larger state gets fewer.

use core::hash::{Hash, Hasher};

use crate::any_machine::AnySnapshot;
use crate::ids::{Digest, OpNumber, Time};
use crate::pieces::{Needed, Pieces};

/// The bytes that are encoded for each period of the comparison, at most.
const BYTES_PER_PERIOD: u64 = 8 << 20;

/// The sample that is being computed, and the cost of the next one.
#[derive(Clone, Debug, Default)]
pub(super) struct DeferredSamples {
    pending: Option<(OpNumber, AnySnapshot)>,
    /// When the last one began.
    began: Time,
    /// The state's length as last known. It is 0 for a state that isn't deferred.
    length: u64,
}

impl Hash for DeferredSamples {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.pending_op(), self.began, self.length).hash(state);
    }
}

impl DeferredSamples {
    /// The periods from one sample to the next. It is a power of two, so replicas whose lengths differ still have
    /// samples in common.
    pub(super) fn stride(&self) -> u64 {
        self.length.div_ceil(BYTES_PER_PERIOD).next_power_of_two()
    }

    /// Whether an idle replica may take a sample outside the stride.
    pub(super) fn has_rested(&self, now: Time, period: u64) -> bool {
        self.began.plus(period.saturating_mul(self.stride() - 1)) <= now
    }

    pub(super) fn pending_op(&self) -> Option<OpNumber> {
        self.pending.as_ref().map(|(op, _)| *op)
    }

    /// Has the digest of this snapshot computed.
    pub(super) fn begin(&mut self, op: OpNumber, snapshot: AnySnapshot, now: Time) {
        self.length = snapshot.deferred_length().unwrap_or(0);
        self.began = now;
        snapshot.prepare(Needed::Digest);
        self.pending = Some((op, snapshot));
    }

    /// The sample, once it is computed.
    pub(super) fn take(&mut self) -> Option<(OpNumber, Digest)> {
        let is_done = |(_, snapshot): &mut (_, AnySnapshot)| snapshot.prepare(Needed::Digest);
        let (op, snapshot) = self.pending.take_if(is_done)?;
        self.length = snapshot.length();
        Some((op, snapshot.digest()))
    }

    /// The state was replaced.
    pub(super) fn abandon(&mut self) {
        self.pending = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_larger_state_is_sampled_less_often() {
        let of = |length| DeferredSamples {
            length,
            ..DeferredSamples::default()
        };
        let strides = [0, 8 << 20, 17 << 20, 1 << 30].map(|length| of(length).stride());
        assert_eq!(strides, [1, 1, 4, 128]);
        assert!(of(0).has_rested(Time(0), 10));
        assert!(!of(1 << 30).has_rested(Time(1269), 10));
        assert!(of(1 << 30).has_rested(Time(1270), 10));
    }
}

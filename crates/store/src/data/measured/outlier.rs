//! Decides whose memory counts, so that one voter can't empty a cache (docs/internals/redis-port.md, "An outlier").

use electrode_vr::MAX_REPLICAS;
use serde::{Deserialize, Serialize};

/// An *outlier* exceeds every other voter by one part in so many of the data, and by so many bytes.
const FAR: (u64, u64) = (16, 1 << 20);

/// What a primary adds to its record from level 7 on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lead {
    pub(crate) index: u8,
    /// The number of voters in a quorum.
    pub(crate) quorum: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Outlier {
    index: u8,
    /// Its bytes beyond the next voter's, or 0 if that gap is no longer far.
    gap: u64,
    /// The part of the gap that counted before it became an outlier. That still counts, so the data don't grow at its expense.
    accepted: u64,
}

/// The voters that respond, and the outlier among them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Voters {
    /// A bit for each index.
    responding: u16,
    quorum: u8,
    outlier: Option<Outlier>,
    /// The outlier's bytes that don't count, if there is no quorum without it. They refuse growth, but evict nothing.
    /// Fewer than [`FAR`] fit into the reserve, and must not make a full cache refuse writes.
    pub(super) needed: u64,
}

fn bit(index: u8) -> u16 {
    1_u16.unbounded_shl(index.into())
}

impl Voters {
    pub(super) fn follow(&mut self, lead: Lead, backups: u16) {
        (self.responding, self.quorum) = (backups | bit(lead.index), lead.quorum);
    }

    /// Whether [`Voters::follow`] would change nothing.
    pub(super) fn are(self, lead: Lead, backups: u16) -> bool {
        (self.responding, self.quorum) == (backups | bit(lead.index), lead.quorum)
    }

    /// Gives the voters that haven't responded the least surplus. One that returns must not pass for an equal of the outlier
    /// before it has reported.
    pub(super) fn assume_least(self, surpluses: &mut [i64; MAX_REPLICAS]) {
        let least = self.sizes(surpluses).min().unwrap_or_default().0;
        let absent = surpluses
            .iter_mut()
            .zip(0..)
            .filter(|(_, index)| self.responding & bit(*index) == 0);
        absent.for_each(|(surplus, _)| *surplus = least);
    }

    /// The surplus and the index of each.
    fn sizes(self, surpluses: &[i64; MAX_REPLICAS]) -> impl Iterator<Item = (i64, u8)> {
        let all = surpluses.iter().copied().zip(0..);
        all.filter(move |(_, index)| self.responding & bit(*index) != 0)
    }

    pub(super) fn add(&mut self, index: u8) {
        self.responding |= bit(index);
    }

    pub(super) fn gap_of(self, index: u8) -> u64 {
        (self.outlier.filter(|it| it.index == index)).map_or(0, |it| it.gap)
    }

    /// Returns the surplus that counts. `counted` did so far, and gave this footprint.
    pub(super) fn count(
        &mut self,
        surpluses: &[i64; MAX_REPLICAS],
        counted: i64,
        footprint: u64,
    ) -> i64 {
        let mut sizes: Vec<_> = self.sizes(surpluses).collect();
        sizes.sort_unstable();
        let (largest, index) = sizes.pop().unwrap_or_default();
        let next = sizes.last().map_or(largest, |(surplus, _)| *surplus);
        let (gap, bound) = (largest.abs_diff(next), (footprint / FAR.0).max(FAR.1));
        let is_far = gap > bound;
        let accepted = match self.outlier.filter(|it| it.index == index) {
            // Otherwise the last part of a gap would count, and evict keys, just before a reload removes it.
            Some(known) if is_far || gap > known.accepted => Some(known.accepted),
            _ => is_far.then(|| super::excess(counted, next)),
        };
        self.outlier = accepted.map(|accepted| Outlier {
            index,
            gap: u64::from(is_far) * gap,
            accepted,
        });
        let ignored = accepted.map_or(0, |accepted| gap.saturating_sub(accepted));
        self.needed = u64::from(ignored > bound && sizes.len() < self.quorum.into()) * ignored;
        // Sums with a footprint must not overflow, whatever a record says.
        self.needed = self.needed.min(u64::MAX / 8);
        largest.saturating_sub_unsigned(ignored)
    }
}

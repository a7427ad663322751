//! What the replicas have measured of their memory, as a part of the state (docs/internals/redis-port.md, "The memory limit").
//!
//! A *correction* is a replica's [allocated bytes](super::allocated) less the [estimate](super::footprint) at the same op.
//! It stays nearly right while other ops pass its record.

mod outlier;

use electrode_vr::MAX_REPLICAS;
use serde::{Deserialize, Serialize};

use crate::pipeline::{put, take};
pub(crate) use outlier::Lead;
use outlier::Voters;

/// A replica's measurement on its way through the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Record {
    Primary {
        correction: i64,
        /// The estimate in the state that was measured.
        estimate: u64,
        /// The other voters that respond, as a bit for each index. Only their surpluses stay.
        backups: u16,
    },
    Backup {
        index: u8,
        correction: i64,
        /// The primary's correction in the state that was measured.
        seen: i64,
    },
}

/// The result of all records so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Measured {
    /// The primary's correction, and the estimate for which it was measured.
    correction: i64,
    estimate: u64,
    /// The bytes that each backup has beyond the primary's; below level 7 none is negative. A late record would hold an
    /// absolute number up, and refuse writes for which there is room.
    surpluses: [i64; MAX_REPLICAS],
    /// The sum of the correction and the surplus that counts, since every write needs it.
    total: i64,
    /// From the first record of a primary at level 7 on. Without it the largest surplus counts.
    voters: Option<Voters>,
}

/// By how much one correction exceeds another.
fn excess(one: i64, other: i64) -> u64 {
    one.saturating_sub(other).max(0).cast_unsigned()
}

impl Measured {
    /// The format of level 6, which has unsigned surpluses. The voters follow if the estimate is that of level 7.
    pub(crate) fn encode(&self, has_one_estimate: bool) -> Vec<u8> {
        let surpluses = self.surpluses.map(i64::cast_unsigned);
        let bytes = put(
            &(self.correction, self.estimate, surpluses, self.total),
            Vec::new(),
        );
        match has_one_estimate {
            true => put(&self.voters, bytes),
            false => bytes,
        }
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<(Measured, bool)> {
        let ((correction, estimate, surpluses, total), rest) = take(bytes)?;
        let measured = Measured {
            correction,
            estimate,
            surpluses: <[u64; MAX_REPLICAS]>::map(surpluses, u64::cast_signed),
            total,
            voters: if rest.is_empty() { None } else { take(rest)?.0 },
        };
        Some((measured, !rest.is_empty()))
    }

    /// The same data are now estimated at so many bytes more.
    pub(crate) fn shift_estimate(&mut self, bytes: i64) {
        self.estimate = self.estimate.saturating_add_signed(bytes);
        self.correction = self.correction.saturating_sub(bytes);
        self.total = self.total.saturating_sub(bytes);
    }

    /// See [`Voters::needed`].
    #[inline]
    pub(crate) fn needed_surplus(&self) -> u64 {
        self.voters.as_ref().map_or(0, |voters| voters.needed)
    }

    /// The bytes that a voter has beyond every other, if it is far above them.
    pub(crate) fn gap_of(&self, index: u8) -> u64 {
        self.voters.map_or(0, |voters| voters.gap_of(index))
    }

    /// The bytes that count, when the estimate is this.
    #[inline]
    pub(crate) fn corrected(&self, estimate: u64) -> u64 {
        estimate.saturating_add_signed(self.total)
    }

    /// By how much this estimate is below the one that was measured. That matters only if the estimate was too high.
    #[inline]
    pub(crate) fn fall_to(&self, estimate: impl FnOnce() -> u64) -> u64 {
        if self.correction < 0 {
            self.estimate.saturating_sub(estimate())
        } else {
            0
        }
    }

    /// The most bytes that the largest replica may have, when the estimate had `fallen` by so many in between. The data
    /// that were removed may be just those that it overrated, and then they have freed no room for others.
    #[inline]
    pub(crate) fn at_most(&self, estimate: u64, fallen: u64) -> u64 {
        (estimate + self.doubt(fallen) + self.needed_surplus()).saturating_add_signed(self.total)
    }

    /// The part of the correction that may have gone with those data.
    pub(crate) fn doubt(&self, fallen: u64) -> u64 {
        fallen.min(excess(0, self.correction))
    }

    /// Takes a record, at this estimate. All replicas may report the same growth, in any order, and it must count once.
    pub(crate) fn take(&mut self, record: Record, lead: Option<Lead>, present: u64) {
        let counted = self.total.saturating_sub(self.correction);
        let counted = match record {
            Record::Primary {
                correction,
                estimate,
                backups,
            } => {
                self.voters
                    .inspect(|voters| voters.assume_least(&mut self.surpluses));
                // A new primary's surplus is no growth.
                let own = lead.map_or(0, |lead| self.surplus(lead.index));
                let change = correction
                    .saturating_sub(self.correction)
                    .saturating_sub(own);
                let follow = |surplus: i64| {
                    let surplus = surplus.saturating_sub(own);
                    surplus - change.clamp(surplus.min(0), surplus.max(0))
                };
                for (index, surplus) in self.surpluses.iter_mut().enumerate() {
                    *surplus = follow(*surplus) * i64::from(backups >> index & 1);
                }
                (self.correction, self.estimate) = (correction, estimate);
                if let Some(lead) = lead {
                    self.voters.get_or_insert_default().follow(lead, backups);
                }
                follow(counted)
            }
            Record::Backup {
                index,
                correction,
                seen,
            } => {
                let surplus = self.surplus_for(correction, seen);
                if let Some(known) = self.surpluses.get_mut(usize::from(index)) {
                    *known = surplus;
                    self.voters.iter_mut().for_each(|voters| voters.add(index));
                }
                counted
            }
        };
        let counted = match &mut self.voters {
            Some(voters) => voters.count(
                &self.surpluses,
                counted,
                present.saturating_add_signed(self.total),
            ),
            None => self.surpluses.into_iter().max().unwrap_or(0),
        };
        self.total = self.correction.saturating_add(counted);
    }

    fn surplus(&self, index: u8) -> i64 {
        self.surpluses.get(usize::from(index)).map_or(0, |it| *it)
    }

    /// The surplus of a backup that has measured a correction when the primary's was `seen`.
    fn surplus_for(&self, correction: i64, seen: i64) -> i64 {
        let above = excess(correction, seen.max(self.correction));
        let below = self
            .voters
            .map_or(0, |_| excess(seen.min(self.correction), correction));
        above.cast_signed() - below.cast_signed()
    }

    /// Whether the state needs a primary's record: its correction is off by more than so many bytes, a surplus has to go, or
    /// the voters differ in size and are other ones than the state knows.
    pub(crate) fn needs_primary(
        &self,
        correction: i64,
        (lead, backups): (Option<Lead>, u16),
        tolerance: u64,
    ) -> bool {
        let is_left_over = |index: usize| self.surpluses[index] != 0 && backups >> index & 1 == 0;
        let are_equal = self.surpluses == [0; MAX_REPLICAS];
        let is_known = |lead| {
            self.voters
                .is_some_and(|it| are_equal || it.are(lead, backups))
        };
        correction.abs_diff(self.correction) > tolerance
            || (0..MAX_REPLICAS).any(is_left_over)
            || !lead.is_none_or(is_known)
    }

    /// The record of a backup whose surplus is off by more than so many bytes.
    pub(crate) fn of_backup(&self, index: u8, correction: i64, tolerance: u64) -> Option<Record> {
        let known = *self.surpluses.get(usize::from(index))?;
        let is_off = self
            .surplus_for(correction, self.correction)
            .abs_diff(known)
            > tolerance;
        is_off.then_some(Record::Backup {
            index,
            correction,
            seen: self.correction,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKUPS: u16 = 0b110;

    fn primary(correction: i64) -> Record {
        Record::Primary {
            correction,
            estimate: 1000,
            backups: BACKUPS,
        }
    }

    fn after(mut measured: Measured, records: &[Record]) -> Measured {
        records
            .iter()
            .for_each(|record| measured.take(*record, None, 1000));
        measured
    }

    #[test]
    fn growth_that_all_replicas_report_counts_once_in_any_order() {
        let before = after(Measured::default(), &[primary(-50)]);
        let backup = before.of_backup(1, 330, 10).unwrap();
        for records in [[primary(300), backup], [backup, primary(300)]] {
            assert_eq!(after(before, &records).corrected(1000), 1330);
        }
    }

    #[test]
    fn a_late_record_adds_its_surplus_and_not_what_was_freed_since() {
        let before = after(Measured::default(), &[primary(500)]);
        let late = before.of_backup(2, 540, 10).unwrap();
        assert_eq!(after(before, &[primary(-200), late]).corrected(1000), 840);
    }

    #[test]
    fn the_surplus_of_a_backup_that_no_longer_responds_goes() {
        let mut measured = Measured::default();
        measured.take(measured.of_backup(2, 400, 10).unwrap(), None, 1000);
        assert!(!measured.needs_primary(10, (None, BACKUPS), 10));
        assert!(measured.needs_primary(0, (None, 0b010), 10));
        let record = Record::Primary {
            correction: 0,
            estimate: 1000,
            backups: 0b010,
        };
        measured.take(record, None, 1000);
        assert_eq!(measured.corrected(1000), 1000);
    }
}

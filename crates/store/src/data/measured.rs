//! What the replicas have measured of their memory, as a part of the state (docs/internals/redis-port.md, "The memory limit").
//!
//! A *correction* is a replica's [allocated bytes](super::allocated) less the [estimate](super::footprint) at the same op.
//! It stays nearly right while other ops pass its record.

use electrode_vr::MAX_REPLICAS;
use serde::{Deserialize, Serialize};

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
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Measured {
    /// The primary's correction, and the estimate for which it was measured.
    correction: i64,
    estimate: u64,
    /// The bytes that each backup has beyond the primary's. A late record would hold an absolute number up, and
    /// refuse writes for which there is room.
    surpluses: [u64; MAX_REPLICAS],
    /// The sum of the correction and the largest surplus, since every write needs it.
    total: i64,
}

/// By how much one correction exceeds another.
fn excess(one: i64, other: i64) -> u64 {
    one.saturating_sub(other).max(0).cast_unsigned()
}

impl Measured {
    /// The bytes of the largest replica, when the estimate is this.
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
        (estimate + self.doubt(fallen)).saturating_add_signed(self.total)
    }

    /// The part of the correction that may have gone with those data.
    pub(crate) fn doubt(&self, fallen: u64) -> u64 {
        fallen.min(excess(0, self.correction))
    }

    /// Takes a record. All replicas may report the same growth, in any order, and it must count once.
    pub(crate) fn take(&mut self, record: Record) {
        match record {
            Record::Primary {
                correction,
                estimate,
                backups,
            } => {
                self.estimate = estimate;
                let growth = excess(correction, self.correction);
                for (index, surplus) in self.surpluses.iter_mut().enumerate() {
                    let stays = backups >> index & 1 == 1;
                    *surplus = if stays {
                        surplus.saturating_sub(growth)
                    } else {
                        0
                    };
                }
                self.correction = correction;
            }
            Record::Backup {
                index,
                correction,
                seen,
            } => {
                if let Some(surplus) = self.surpluses.get_mut(usize::from(index)) {
                    *surplus = excess(correction, seen.max(self.correction));
                }
            }
        }
        let largest = self.surpluses.into_iter().max().unwrap_or(0);
        self.total = self.correction.saturating_add_unsigned(largest);
    }

    /// Whether the state needs a primary's record: its correction is off by more than so many bytes, or a surplus has to go.
    pub(crate) fn needs_primary(&self, correction: i64, backups: u16, tolerance: u64) -> bool {
        let is_left_over = |index: usize| self.surpluses[index] > 0 && backups >> index & 1 == 0;
        correction.abs_diff(self.correction) > tolerance || (0..MAX_REPLICAS).any(is_left_over)
    }

    /// The record of a backup whose surplus is off by more than so many bytes.
    pub(crate) fn of_backup(&self, index: u8, correction: i64, tolerance: u64) -> Option<Record> {
        let known = *self.surpluses.get(usize::from(index))?;
        let is_off = excess(correction, self.correction).abs_diff(known) > tolerance;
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
        records.iter().for_each(|record| measured.take(*record));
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
        measured.take(measured.of_backup(2, 400, 10).unwrap());
        assert!(!measured.needs_primary(10, BACKUPS, 10) && measured.needs_primary(0, 0b010, 10));
        measured.take(Record::Primary {
            correction: 0,
            estimate: 1000,
            backups: 0b010,
        });
        assert_eq!(measured.corrected(1000), 1000);
    }
}

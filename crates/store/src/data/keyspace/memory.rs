//! The memory of the keys as the memory limit counts it: the estimate's sum, and the measurements that correct it.

use super::{INTERNAL, Keyspace, OpLevel};
use crate::data::footprint::Estimate;
use crate::data::footprint::earlier::Earlier;
use crate::data::measured::Measured;
use crate::data::value::Value;
use crate::level;

/// The string in the internal database that has the [`Measured`], so checkpoints and the digest cover it.
const KEY: &[u8] = b"measured";

impl Keyspace {
    /// How the memory limit counts.
    #[inline]
    pub(crate) fn estimate(&self) -> Estimate {
        let earlier = || match (self.counts_packed, self.level.0 >= level::CHAINS) {
            (true, _) => Earlier::Packed,
            (false, true) => Earlier::WithGroups,
            (false, false) => Earlier::First,
        };
        Estimate((!self.has_one_estimate()).then(earlier))
    }

    /// Whether the earlier estimates are no longer needed.
    #[inline]
    pub(crate) fn has_one_estimate(&self) -> bool {
        self.estimate_level.0 >= level::SAFE_DEFAULTS
    }

    /// Changes to the estimate of level 7. A measured footprint stays as it is, so the change evicts and refuses nothing.
    #[cold]
    pub(super) fn begin_one_estimate(&mut self) {
        let before = self.estimated();
        self.estimate_level = OpLevel(level::SAFE_DEFAULTS);
        if let Some(mut measured) = self.measured {
            measured.shift_estimate(self.estimated().wrapping_sub(before).cast_signed());
            self.store_measured(measured);
        }
    }

    pub(crate) fn store_measured(&mut self, measured: Measured) {
        self.measured = Some(measured);
        let bytes = measured.encode(self.has_one_estimate());
        self.within(INTERNAL, |space| space.put_string(KEY, &bytes, 0));
    }

    /// Takes the measurements from a snapshot's state.
    pub(crate) fn load_measured(&mut self) -> Result<(), &'static str> {
        let Some(entry) = self.database(INTERNAL).stored(KEY) else {
            return Ok(());
        };
        let measured = (entry.value.text()).and_then(|text| Measured::decode(&text.bytes()));
        let (measured, has_one_estimate) =
            measured.ok_or("the measurements of memory are malformed")?;
        self.measured = Some(measured);
        if has_one_estimate {
            self.estimate_level = OpLevel(level::SAFE_DEFAULTS);
        }
        Ok(())
    }

    /// Gives a key's value another form. The state stays the same.
    pub(crate) fn exchange_form(&mut self, db: u8, key: &[u8], equal: Value) {
        self.databases.exchange(db, key, self.terms(), equal);
    }

    /// The bytes beyond the footprint at a voter that the quorum needs.
    #[inline]
    pub(crate) fn needed_surplus(&self) -> u64 {
        self.measured.as_ref().map_or(0, Measured::needed_surplus)
    }

    /// The bytes that count for the memory limit.
    pub(crate) fn footprint(&self) -> u64 {
        let estimate = self.estimated();
        (self.measured.as_ref()).map_or(estimate, |measured| measured.corrected(estimate))
    }

    /// The most that they may be until the next measurement. The ceiling applies to this.
    pub(crate) fn footprint_at_most(&self) -> u64 {
        let (estimate, fallen) = (self.estimated(), self.deepest_fall());
        (self.measured.as_ref()).map_or(estimate, |measured| measured.at_most(estimate, fallen))
    }

    #[inline]
    pub(crate) fn deepest_fall(&self) -> u64 {
        self.fallen.unwrap_or(0).max(self.fallen_in_op)
    }

    #[inline]
    fn present_fall(&self) -> Option<u64> {
        Some(self.measured.as_ref()?.fall_to(|| self.estimated()))
    }

    /// A command has ended, and may have removed data.
    #[inline]
    pub(crate) fn note_fall(&mut self) {
        self.fallen_in_op = self.fallen_in_op.max(self.present_fall().unwrap_or(0));
    }

    /// The same for an op.
    pub(crate) fn keep_fall(&mut self) {
        self.fallen = self.fallen.max(self.present_fall());
        self.fallen_in_op = 0;
    }

    /// The footprint from the content alone.
    pub(crate) fn estimated(&self) -> u64 {
        let public = self.databases().filter(|(db, _)| *db != INTERNAL);
        public
            .map(|(_, database)| database.footprint(self.estimate()))
            .sum()
    }
}

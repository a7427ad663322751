//! When a replica reports its memory, and the op that does it (docs/internals/redis-port.md, "The memory limit").

use crate::Kv;
use crate::batch::{Header, Kind, Marks, Results};
use crate::data::measured::{Lead, Measured, Record};
use crate::pipeline::{put, take};
use crate::settings::Settings;

/// The primary reports when the state is off by one part in so many of the data. A backup allows twice as much, so it
/// stays silent while it equals the primary.
const TOLERANCE: u64 = 256;

/// A small store may be off by so many bytes, if the limit is large.
const LEAST_TOLERANCE: u64 = 512 << 10;

/// The role of a replica that measures its memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Voter {
    /// The primary.
    Primary {
        /// Its index.
        index: u8,
        /// The number of voters in a quorum.
        quorum: u8,
        /// The other voters that respond, as a bit for each index.
        backups: u16,
    },
    /// A backup with this index.
    Backup(u8),
}

/// A replica's memory, which the state lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Measurement(Record, Option<Lead>);

impl Measurement {
    /// The op that makes it state, from [`level::MEASURED`](crate::level::MEASURED) on.
    #[must_use]
    pub fn op(self, seed: u64) -> Vec<u8> {
        // Backups compare their memory with it, so they should execute it soon.
        let (kind, marks) = (Kind::Memory, Marks::ADMIN | Marks::URGENT);
        let op = put(&self.0, Header { kind, marks, seed }.encode().to_vec());
        self.1.iter().fold(op, |op, lead| put(lead, op))
    }
}

impl Kv {
    /// What this replica has to report. A store that has never had a memory limit needs no reports.
    #[must_use]
    pub fn measurement(&self, voter: Voter) -> Option<Measurement> {
        let (measured, limit) = (self.space.measured.as_ref(), self.most_footprint());
        if measured.is_none() && limit.is_none() {
            return None;
        }
        let allocated = self.allocated_bytes();
        let estimate = self.space.estimated();
        let correction = allocated.wrapping_sub(estimate).cast_signed();
        let least = LEAST_TOLERANCE.min(limit.unwrap_or(u64::MAX) / TOLERANCE);
        let tolerance = least.max(allocated / TOLERANCE);
        match voter {
            Voter::Primary {
                index,
                quorum,
                backups,
            } => {
                let lead = self
                    .space
                    .has_one_estimate()
                    .then_some(Lead { index, quorum });
                let is_off = |known: &Measured| {
                    known.needs_primary(correction, (lead, backups), tolerance)
                        || known.doubt(self.space.fallen.unwrap_or(0)) > 4 * tolerance
                };
                let record = Record::Primary {
                    correction,
                    estimate,
                    backups,
                };
                measured
                    .is_none_or(is_off)
                    .then_some(Measurement(record, lead))
            }
            Voter::Backup(index) => {
                let record = measured?.of_backup(index, correction, 2 * tolerance)?;
                Some(Measurement(record, None))
            }
        }
    }

    /// The bytes that a voter has beyond every other, if it is far above them; otherwise 0. It should [reload](Kv::reload).
    #[must_use]
    pub fn surplus_of(&self, index: u8) -> u64 {
        self.space.measured.map_or(0, |it| it.gap_of(index))
    }

    /// Executes [`Kind::Memory`].
    pub(super) fn apply_measurement(&mut self, body: &[u8]) -> Vec<u8> {
        let (record, lead) = match take(body) {
            Some((record, [])) => (record, None),
            Some((record @ Record::Primary { .. }, rest))
                if self.space.has_one_estimate()
                    && let Some((lead, [])) = take(rest) =>
            {
                (record, Some(lead))
            }
            _ => return Results::refusal("ERR the measurement is malformed"),
        };
        let is_first = self.space.measured.is_none();
        let mut measured = self.space.measured.unwrap_or_default();
        if lead.is_none()
            && self.space.has_one_estimate()
            && matches!(record, Record::Primary { .. })
        {
            // It was measured before the group reached level 7, against another estimate.
            return Results::default().encode();
        }
        measured.take(record, lead, self.space.estimated());
        if matches!(record, Record::Primary { .. }) {
            self.space.fallen = Some(0);
        }
        self.space.store_measured(measured);
        if is_first {
            // Measured data get a larger share of the memory limit.
            self.settings = Settings::of(&self.space);
            self.follow_settings();
        }
        Results::default().encode()
    }
}

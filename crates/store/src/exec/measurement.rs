//! When a replica reports its memory, and the op that does it (docs/internals/redis-port.md, "The memory limit").

use crate::Kv;
use crate::batch::{Header, Kind, Marks, Results};
use crate::data::keyspace::INTERNAL;
use crate::data::measured::{Measured, Record};
use crate::pipeline::{put, take};
use crate::settings::Settings;

/// The string in the internal database that has the [`Measured`], so checkpoints and the digest cover it.
const KEY: &[u8] = b"measured";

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
        /// The other voters that respond, as a bit for each index.
        backups: u16,
    },
    /// A backup with this index.
    Backup(u8),
}

/// A replica's memory, which the state lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Measurement(Record);

impl Measurement {
    /// The op that makes it state, from [`level::MEASURED`](crate::level::MEASURED) on.
    #[must_use]
    pub fn op(self, seed: u64) -> Vec<u8> {
        // Backups compare their memory with it, so they should execute it soon.
        let (kind, marks) = (Kind::Memory, Marks::ADMIN | Marks::URGENT);
        put(&self.0, Header { kind, marks, seed }.encode().to_vec())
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
        let record = match voter {
            Voter::Primary { backups } => {
                let is_off = |known: &Measured| {
                    known.needs_primary(correction, backups, tolerance)
                        || known.doubt(self.space.fallen.unwrap_or(0)) > 4 * tolerance
                };
                measured.is_none_or(is_off).then_some(Record::Primary {
                    correction,
                    estimate,
                    backups,
                })
            }
            Voter::Backup(index) => measured?.of_backup(index, correction, 2 * tolerance),
        };
        record.map(Measurement)
    }

    /// Executes [`Kind::Memory`].
    pub(super) fn apply_measurement(&mut self, body: &[u8]) -> Vec<u8> {
        let Some((record, [])) = take(body) else {
            return Results::refusal("ERR the measurement is malformed");
        };
        let is_first = self.space.measured.is_none();
        let measured = self.space.measured.get_or_insert_default();
        measured.take(record);
        let bytes = put(measured, Vec::new());
        if matches!(record, Record::Primary { .. }) {
            self.space.fallen = Some(0);
        }
        (self.space).within(INTERNAL, |space| space.put_string(KEY, &bytes, 0));
        if is_first {
            // Measured data get a larger share of the memory limit.
            self.settings = Settings::of(&self.space);
            self.follow_settings();
        }
        Results::default().encode()
    }

    /// Takes the measurements from a snapshot's state.
    pub(super) fn load_measured(&mut self) -> Result<(), &'static str> {
        let Some(entry) = self.space.database(INTERNAL).stored(KEY) else {
            return Ok(());
        };
        let measured = entry
            .value
            .text()
            .and_then(|text| Some(take(&text.bytes())?.0));
        self.space.measured = Some(measured.ok_or("the measurements of memory are malformed")?);
        Ok(())
    }
}

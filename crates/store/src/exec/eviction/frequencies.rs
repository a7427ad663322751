//! How often keys are used, for the LFU policies. Like the times of use, this is no part of the state.
//!
//! A key has a counter of 8 bits that grows with about the square root of its uses, and falls by one each
//! minute. A replica reports a counter only when it has grown, so a hot key costs few reports. The others
//! keep the higher of the two values.

use electrode_vr::SplitMix64;

use super::ranks::Ranks;
use crate::Kv;
use crate::data::keyspace::Keyspace;
use crate::data::value::hash_pair;

/// The counter of a new key. It outlasts keys that nobody has used for some minutes.
const NEW: u8 = 5;

/// Each step above [`NEW`] takes so many more uses than the one before.
const STEEPNESS: u64 = 10;

const MINUTE: u64 = 60_000;

/// The bits of a report that are the counter. The others are of the key's hash.
const COUNTER: u64 = u8::MAX as u64;

/// The counters that one replica knows. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Frequencies {
    /// By the keys' hashes, the millisecond in which each counter reaches 0.
    pub(super) ends: Ranks,
    /// The number of uses, which seeds the chance of each.
    uses: u64,
}

fn name(db: u8, key: &[u8]) -> u64 {
    hash_pair(db.into(), key) & !COUNTER
}

impl Frequencies {
    /// A key's counter.
    pub(crate) fn of(&self, space: &Keyspace, db: u8, key: &[u8]) -> u8 {
        let end = self.ends.get(name(db, key)).unwrap_or(0);
        u8::try_from(end.saturating_sub(space.now()).div_ceil(MINUTE)).unwrap_or(u8::MAX)
    }

    /// A key was evicted.
    pub(super) fn forget(&mut self, db: u8, key: &[u8]) {
        if self.ends.len() > 0 {
            self.ends.remove(name(db, key));
        }
    }
}

impl Kv {
    /// A client of this replica sends a write that creates this key if it is missing. Returns what
    /// [`Kv::uses_op`] has to tell the others. Only an LFU policy needs to know.
    pub fn note_write(&mut self, db: u8, key: &[u8]) -> Option<u64> {
        if !self.counts_uses() {
            return None;
        }
        match self.space.database(db).entry(key, self.space.clocks()) {
            Some(_) => self.count_use(db, key),
            None => Some(self.raise_counter(name(db, key) | u64::from(NEW))),
        }
    }

    /// Counts a use of a key. Returns a report if its counter has grown.
    pub(super) fn count_use(&mut self, db: u8, key: &[u8]) -> Option<u64> {
        let frequencies = &mut self.uses.frequencies;
        let counter = frequencies.of(&self.space, db, key);
        frequencies.uses += 1;
        let odds = 1 + STEEPNESS * u64::from(counter.saturating_sub(NEW));
        let grows = SplitMix64(frequencies.uses).next().is_multiple_of(odds);
        let counter = counter.checked_add(1).filter(|_| grows)?;
        Some(self.raise_counter(name(db, key) | u64::from(counter)))
    }

    /// Takes a report, and returns it.
    pub(super) fn raise_counter(&mut self, report: u64) -> u64 {
        let (hash, keys) = (report & !COUNTER, self.len());
        let end = self.space.now().saturating_add((report & COUNTER) * MINUTE);
        let ends = &mut self.uses.frequencies.ends;
        if ends.get(hash).is_none_or(|known| known < end) {
            ends.set(hash, end, keys);
        }
        report
    }
}

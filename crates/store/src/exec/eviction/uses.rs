//! When keys were last used, counted in changes of the store. A key's version is the time of its last
//! write, so only reads are recorded here. Fronts report them through the log, so a new primary knows
//! them too. They are no part of the state: a restarted replica learns them again.

use super::Frequencies;
use super::ranks::Ranks;
use crate::Kv;
use crate::batch::{Header, Kind, Marks};
use crate::data::allocated::Allocated;
use crate::data::defrag::{Pass, Relocate};
use crate::data::keyspace::Entry;
use crate::data::value::hash_pair;

/// A read isn't recorded if the key was used within as many changes as one in so many keys. Such a key
/// is far from being evicted, so a hot key costs few reports.
const FRESH: usize = 16;

/// What one replica knows of reads and evictions. Any two are equal, and a clone knows nothing.
#[derive(Debug, Default)]
pub(crate) struct Uses {
    reads: Ranks,
    pub(crate) frequencies: Frequencies,
    pub(super) evicted: u64,
}

impl Clone for Uses {
    fn clone(&self) -> Uses {
        Uses::default()
    }
}

impl PartialEq for Uses {
    fn eq(&self, _: &Uses) -> bool {
        true
    }
}

impl Uses {
    /// When a key was last used, and whether that was a read, which comes after a write of the same time.
    pub(super) fn last(&self, db: u8, entry: &Entry<'_>) -> (u64, bool) {
        let read = self.reads.get(hash_pair(db.into(), &entry.key.whole()));
        (entry.version, false).max(read.map_or((0, false), |time| (time, true)))
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.reads.len() + self.frequencies.ends.len()
    }
}

impl Allocated for Uses {
    fn allocated(&self) -> usize {
        self.reads.allocated() + self.frequencies.ends.allocated()
    }
}

impl Relocate for Uses {
    fn relocate(&mut self, pass: &mut Pass) {
        pass.all(&mut [&mut self.reads, &mut self.frequencies.ends]);
    }
}

impl Kv {
    /// As [`Ranks::trim`], for as long as it takes to copy about so many bytes. The records of another policy go too.
    pub(crate) fn trim_uses(&mut self, bytes: usize) -> bool {
        const LEAF: usize = 4 << 10;
        let keys = |is_used: bool| if is_used { self.len() } else { 0 };
        let (read, counted) = (keys(self.policy().is_lru()), keys(self.counts_uses()));
        let leaves = 1 + bytes / LEAF;
        self.uses.reads.trim(read, leaves) && self.uses.frequencies.ends.trim(counted, leaves)
    }

    /// A client of this replica uses a key. Returns what [`Kv::uses_op`] has to tell the others.
    pub fn note_use(&mut self, db: u8, key: &[u8]) -> Option<u64> {
        let entry = self.space.database(db).entry(key, self.space.clocks())?;
        if self.counts_uses() {
            return self.count_use(db, key);
        }
        let (now, keys) = (self.changes(), self.len());
        let is_fresh = |time| now.saturating_sub(time) <= (keys / FRESH) as u64;
        if is_fresh(entry.version) || is_fresh(self.uses.last(db, &entry).0) {
            return None;
        }
        let hash = hash_pair(db.into(), key);
        self.uses.reads.set(hash, now, keys);
        Some(hash)
    }

    /// The op that tells all replicas of these uses.
    #[must_use]
    pub fn uses_op(seed: u64, uses: &[u64]) -> Vec<u8> {
        let (kind, marks) = (Kind::Uses, Marks::empty());
        let header = Header { kind, marks, seed }.encode().into_iter();
        let hashes = uses.iter().flat_map(|hash| hash.to_le_bytes());
        header.chain(hashes).collect()
    }

    /// Executes [`Kind::Uses`].
    pub(crate) fn apply_uses(&mut self, body: &[u8]) {
        if self.policy().is_lru() {
            let (now, keys) = (self.changes(), self.len());
            for hash in body.as_chunks().0 {
                self.uses.reads.set(u64::from_le_bytes(*hash), now, keys);
            }
        } else if self.counts_uses() {
            for report in body.as_chunks().0 {
                self.raise_counter(u64::from_le_bytes(*report));
            }
        }
    }
}

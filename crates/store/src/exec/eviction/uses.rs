//! When keys were last used, counted in changes of the store. A key's version is the time of its last
//! write, so only reads are recorded here. Fronts report them through the log, so a new primary knows
//! them too. They are no part of the state: a restarted replica learns them again.

use std::collections::BTreeMap;

use super::Frequencies;
use crate::Kv;
use crate::batch::{Header, Kind, Marks};
use crate::data::keyspace::Entry;
use crate::data::value::hash_pair;

/// A read isn't recorded if the key was used within as many changes as one in so many keys. Such a key
/// is far from being evicted, so a hot key costs few reports.
const FRESH: usize = 16;

/// The record that makes room for a new one is the oldest of so many.
const COMPARED: usize = 8;

/// What one replica knows of reads and evictions. Any two are equal, and a clone knows nothing.
#[derive(Debug, Default)]
pub(crate) struct Uses {
    /// By the keys' hashes. A hash table would stall the replica when it grows.
    reads: BTreeMap<u64, u64>,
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
        let read = self.reads.get(&hash_pair(db.into(), &entry.key.whole()));
        (entry.version, false).max(read.map_or((0, false), |time| (*time, true)))
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.reads.len()
    }
}

/// Records a key's rank in a store with so many keys. The records of removed keys fall behind, and make room.
pub(super) fn record(ranks: &mut BTreeMap<u64, u64>, hash: u64, rank: u64, keys: usize) {
    ranks.insert(hash, rank);
    // Two for one, so that the records follow a store that has shrunk.
    for _ in 0..2 {
        if ranks.len() <= keys + keys / 4 + COMPARED {
            break;
        }
        let next = ranks.range(hash..).chain(&*ranks).take(COMPARED);
        let lowest = next.min_by_key(|(_, rank)| **rank).map(|(hash, _)| *hash);
        ranks.remove(&lowest.expect("there are some"));
    }
}

impl Kv {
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
        record(&mut self.uses.reads, hash, now, keys);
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
                record(&mut self.uses.reads, u64::from_le_bytes(*hash), now, keys);
            }
        } else if self.counts_uses() {
            for report in body.as_chunks().0 {
                self.raise_counter(u64::from_le_bytes(*report));
            }
        }
    }
}

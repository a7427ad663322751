//! The keys that were created lately. An absent key has no version, so WATCH needs this to notice one
//! that was created and removed again. Each replica remembers by itself; it is no part of the state.

use std::collections::VecDeque;
use std::hash::BuildHasher;

use foldhash::fast::FixedState;
use triomphe::Arc;

/// Most creations that are remembered.
const CREATIONS: usize = 1 << 18;

/// Stands for a key here. A collision only aborts a transaction.
pub(crate) fn hash_of(db: u8, key: &[u8]) -> u32 {
    FixedState::with_seed(db.into()).hash_one(key) as u32
}

/// The last creations.
#[derive(Debug, Default)]
pub(crate) struct Created {
    /// Every creation after so many changes of the store is here.
    since: u64,
    /// The number of changes after the last one's unit.
    last: u64,
    /// For each one the low bits of that number, and its key.
    keys: Arc<VecDeque<(u32, u32)>>,
}

impl Clone for Created {
    fn clone(&self) -> Created {
        Created::default()
    }
}

impl PartialEq for Created {
    fn eq(&self, _: &Created) -> bool {
        true
    }
}

impl Created {
    /// A memory that begins after so many changes.
    pub(crate) fn since(changes: u64) -> Created {
        Created {
            since: changes,
            last: changes,
            keys: Arc::default(),
        }
    }

    /// The same memory. A clone has none, since snapshots are clones.
    pub(crate) fn share(&self) -> Created {
        Created {
            since: self.since,
            last: self.last,
            keys: Arc::clone(&self.keys),
        }
    }

    pub(crate) fn add(&mut self, changes: u64, key: u32) {
        while let Some(oldest) = self.keys.front().map(|it| self.changes_of(it.0))
            && (self.keys.len() == CREATIONS || changes - oldest > u32::MAX.into())
        {
            self.since = oldest;
            Arc::make_mut(&mut self.keys).pop_front();
        }
        Arc::make_mut(&mut self.keys).push_back((changes as u32, key));
        self.last = changes;
    }

    fn changes_of(&self, low: u32) -> u64 {
        self.last - u64::from((self.last as u32).wrapping_sub(low))
    }

    /// Adds what a copy of the store has done since it was made.
    pub(crate) fn append(&mut self, later: &Created) {
        (later.keys.iter()).for_each(|(low, key)| self.add(later.changes_of(*low), *key));
        self.since = self.since.max(later.since);
    }

    /// Whether this key may have been created after so many changes.
    pub(crate) fn may_have(&self, key: u32, after: u64) -> bool {
        let is_later = |it: &&(u32, u32)| self.changes_of(it.0) > after;
        let mut later = self.keys.iter().rev().take_while(is_later);
        after < self.since || later.any(|it| it.1 == key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn creations_keep_their_numbers_beyond_32_bits() {
        const WRAP: u64 = 1 << 32;
        let mut created = Created::default();
        for (changes, key) in [(5, 1), (WRAP - 1, 2), (WRAP + 9, 3)] {
            created.add(changes, key);
        }
        assert!(created.may_have(2, WRAP - 2) && !created.may_have(2, WRAP - 1));
        assert!(created.may_have(3, WRAP + 8) && !created.may_have(3, WRAP + 9));
        assert!(created.may_have(1, 4) && !created.may_have(1, 5));
    }
}

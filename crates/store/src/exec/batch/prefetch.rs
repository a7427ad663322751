//! Loads the keys of commands into the processor's cache before they run. In a large store a lookup is mostly
//! waiting for memory, and many keys can wait together. No result depends on this.

use crate::Kv;
use crate::batch::{Unit, Words};
use crate::commands::find;
use crate::data::keyspace::Keyspace;
use crate::data::tree::{SortKey, TOGETHER};

/// A database with fewer keys is in the cache anyway.
const CACHED_KEYS: usize = 4096;

/// Most keys that are loaded for a unit. Further ones would displace the first.
const MOST_KEYS: usize = 1024;

/// A command with more words may have many keys. Of the others only the first argument is loaded.
const FEW_WORDS: usize = 5;

/// Whether [`prefetch`] may find more than one key in a unit.
pub(super) fn may_have_many_keys(unit: &Unit<'_>) -> bool {
    // A command starts with the number of its words.
    let words = unit.commands.as_bytes().first();
    unit.commands.len() > 1 || words.is_some_and(|words| usize::from(*words) > FEW_WORDS)
}

/// Loads the keys of the first units, until there are enough to wait together. Returns the number of those units.
pub(super) fn prefetch<'a>(
    space: &Keyspace,
    units: impl Iterator<Item = Unit<'a>>,
    writes: bool,
) -> usize {
    let (mut keys, mut count, mut db) = ([SortKey::default(); TOGETHER], 0, 0);
    let (mut words, mut taken, mut all) = (Words::new(), 0, 0);
    let load = |db, keys: &[SortKey<'_>]| {
        if keys.len() > 1 {
            space.database(db).prefetch(keys, writes);
        }
    };
    for unit in units {
        taken += 1;
        if space.database(unit.db).entries().len() < CACHED_KEYS {
            break;
        }
        if unit.db != db {
            load(db, &keys[..count]);
            (db, count) = (unit.db, 0);
        }
        let mut list = unit.commands;
        while all < MOST_KEYS && list.next_into(&mut words) {
            let many = (words.len() > FEW_WORDS).then(|| Some(find(words[0])?.keys(&words)));
            let own = many.as_ref().and_then(Option::as_deref).or(words.get(1..2));
            for key in own.unwrap_or_default().iter().take(MOST_KEYS) {
                keys[count] = SortKey::of(key);
                (count, all) = ((count + 1) % TOGETHER, all + 1);
                if count == 0 {
                    load(db, &keys);
                }
            }
        }
        if all >= TOGETHER {
            break;
        }
    }
    load(db, &keys[..count]);
    taken
}

impl Kv {
    /// Prepares for [`Kv::read_unit`] with each of these units, which are too short to gain from that alone.
    pub fn prefetch<'a>(&self, mut units: impl Iterator<Item = Unit<'a>>) {
        while prefetch(&self.space, &mut units, false) > 0 {}
    }
}

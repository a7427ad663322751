//! Loads the keys of commands into the processor's cache before they run. In a large store a lookup is mostly
//! waiting for memory, and many keys can wait together. No result depends on this.

use crate::Kv;
use crate::batch::commands::take_words;
use crate::batch::{Unit, Words};
use crate::commands::find;
use crate::data::keyspace::{INTERNAL, Keyspace, Purpose};
use crate::data::tree::{SortKey, TOGETHER, Together};

/// Most keys that are loaded for a unit. Further ones would displace the first.
const MOST_KEYS: usize = 1024;

/// A command with more words may have many keys. Of the others only the first argument is loaded.
const FEW_WORDS: usize = 5;

const REMOVING: [&[u8]; 3] = [b"del", b"unlink", b"getdel"];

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
    mut purpose: Purpose,
) -> usize {
    let (mut keys, mut count, mut db) = ([SortKey::default(); TOGETHER], 0, 0);
    let (mut words, mut taken, mut all) = (Words::new(), 0, 0);
    let load = |db, keys: &[SortKey<'_>], purpose| space.database(db).prefetch(keys, purpose);
    for unit in units {
        taken += 1;
        if space.database(unit.db).is_cached() {
            break;
        }
        if unit.db != db {
            load(db, &keys[..count], purpose);
            (db, count) = (unit.db, 0);
        }
        let mut list = unit.commands;
        while all < MOST_KEYS && list.next_into(&mut words) {
            // The first key decides for those that are loaded with it.
            if count == 0 && purpose != Purpose::Read {
                let removes = REMOVING.iter().any(|it| it.eq_ignore_ascii_case(words[0]));
                purpose = if removes {
                    Purpose::Remove
                } else {
                    Purpose::Write
                };
            }
            let many = (words.len() > FEW_WORDS).then(|| Some(find(words[0])?.keys(&words)));
            let own = many.as_ref().and_then(Option::as_deref).or(words.get(1..2));
            for key in own.unwrap_or_default().iter().take(MOST_KEYS) {
                keys[count] = SortKey::of(key);
                (count, all) = ((count + 1) % TOGETHER, all + 1);
                if count == 0 {
                    load(db, &keys, purpose);
                }
            }
        }
        if all >= TOGETHER {
            break;
        }
    }
    load(db, &keys[..count], purpose);
    taken
}

/// Loads the first keys of a list of evictions.
pub(crate) fn prefetch_victims(space: &Keyspace, mut list: &[u8]) {
    let (mut keys, mut words, mut first) = (Together::new(), Words::new(), None);
    while keys.len() < TOGETHER
        && take_words(&mut list, &mut words).is_some()
        && let [&[db @ ..INTERNAL], key, _] = words[..]
        && *first.get_or_insert(db) == db
    {
        keys.push(SortKey::of(key));
    }
    (space.database(first.unwrap_or(0))).prefetch(&keys, Purpose::Remove);
}

impl Kv {
    /// Prepares for [`Kv::read_unit`] with each of these units, which are too short to gain from that alone.
    pub fn prefetch<'a>(&self, mut units: impl Iterator<Item = Unit<'a>>) {
        while prefetch(&self.space, &mut units, Purpose::Read) > 0 {}
    }
}

//! A key as its leaf stores it: the prefix that it shares with its neighbours, and the rest.

use std::ops::Deref;

use crate::data::element::IN_LEAF;

/// Only a key of up to [`IN_LEAF`] bytes has a prefix.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Key<'a> {
    pub(crate) prefix: &'a [u8],
    pub(crate) rest: &'a [u8],
}

impl<'a> Key<'a> {
    #[inline(always)]
    pub(crate) fn of(rest: &'a [u8]) -> Key<'a> {
        Key { prefix: &[], rest }
    }

    #[inline(always)]
    pub(crate) fn len(self) -> usize {
        self.prefix.len() + self.rest.len()
    }

    /// Its bytes in one piece.
    #[inline]
    pub(crate) fn whole(self) -> WholeKey<'a> {
        if self.prefix.is_empty() {
            return WholeKey::Borrowed(self.rest);
        }
        let mut bytes = [0; IN_LEAF];
        let (prefix, rest) = bytes[..self.len()].split_at_mut(self.prefix.len());
        prefix.copy_from_slice(self.prefix);
        rest.copy_from_slice(self.rest);
        WholeKey::Joined(self.len() as u8, bytes)
    }
}

impl PartialEq for Key<'_> {
    fn eq(&self, other: &Self) -> bool {
        *self.whole() == *other.whole()
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum WholeKey<'a> {
    Borrowed(&'a [u8]),
    Joined(u8, [u8; IN_LEAF]),
}

impl Deref for WholeKey<'_> {
    type Target = [u8];

    #[inline(always)]
    fn deref(&self) -> &[u8] {
        match self {
            WholeKey::Borrowed(bytes) => bytes,
            WholeKey::Joined(length, bytes) => &bytes[..usize::from(*length)],
        }
    }
}

impl AsRef<[u8]> for WholeKey<'_> {
    #[inline]
    fn as_ref(&self) -> &[u8] {
        self
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use electrode_vr::SplitMix64;

    use super::*;
    use crate::data::keyspace::{BulkAfter, Database, Entry, Terms};
    use crate::data::value::{STRING_IN_ROW, Value, ValueRef};

    const TERMS: Terms = Terms {
        bulk: BulkAfter(Some(0)),
        has_earlier: true,
    };

    /// The length of each key's value, and its deadline.
    type Model = BTreeMap<Vec<u8>, (usize, u64)>;

    /// Keys in families that share up to all that a row holds, and more. Many are the start of others.
    fn draw_key(random: &mut SplitMix64) -> Vec<u8> {
        let mut below = |end: usize| (random.next() % end as u64) as usize;
        let shared = [0, 1, 7, 8, 9, 40, IN_LEAF - 5, IN_LEAF - 1, IN_LEAF, 300][below(10)];
        let mut key = vec![[0, b'k', u8::MAX][below(3)]; shared];
        let more = below(7);
        key.extend((0..more).map(|_| [0, b'k', b'l', u8::MAX][below(4)]));
        key
    }

    fn row_of(entry: Entry<'_>) -> (Vec<u8>, (usize, u64)) {
        let length = entry.value.text().unwrap().len();
        (entry.key.whole().to_vec(), (length, entry.expires))
    }

    fn check(database: &Database, model: &Model) {
        assert!(database.entries().iter().map(row_of).eq(model.clone()));
        let mut fresh = Database::default();
        for entry in database.entries().iter() {
            let key = entry.key.whole();
            assert_eq!(database.stored(&key), Some(entry));
            fresh.insert(&fresh.place(&key).unwrap_err(), TERMS, entry);
        }
        assert!(fresh == *database, "digest, footprints or deadlines");
        assert_eq!(fresh.entries().bytes(), database.entries().bytes());
        assert_eq!(database.names().starting_at(0).count(), model.len());
    }

    #[test]
    fn keys_stay_whole_and_in_order_while_their_leaves_change_prefixes() {
        let (mut database, mut model) = (Database::default(), Model::new());
        let (mut random, mut shared_bytes) = (SplitMix64(1), 0);
        for percent in [100, 80, 0, 50, 3, 0, 100, 30] {
            let (before, model_before) = (database.clone(), model.clone());
            for _ in 0..6000 {
                let mut key = draw_key(&mut random);
                let below = model.range(..key.clone()).count();
                assert_eq!(database.positions_with(&key).start, below);
                let lengths = [0, 16, 16, STRING_IN_ROW, STRING_IN_ROW + 1];
                let (length, expires) = (lengths[random.next() as usize % 5], random.next() % 3);
                let (writes, value) = (random.next() % 100 < percent, vec![b'v'; length]);
                if let Some((next, _)) = model.range(key.clone()..).next().filter(|_| !writes) {
                    key = next.clone();
                }
                let entry = Entry::new(&key, ValueRef::of(&value), expires, 1);
                match (database.place(&key), writes) {
                    (Err(place), true) => database.insert(&place, TERMS, entry),
                    (Ok(place), true) if expires == 0 => {
                        database.overwrite(&place, TERMS, entry, |_| {});
                    }
                    (Ok(place), true) => database.update(&place, TERMS, &mut |old| {
                        (old.value, old.expires) = (Value::String(value[..].into()), expires);
                    }),
                    (Ok(place), false) => database.remove(&place, TERMS, &key),
                    (Err(_), false) => {}
                }
                match writes {
                    true => model.insert(key, (length, expires)),
                    false => model.remove(&key),
                };
            }
            check(&database, &model);
            check(&before, &model_before);
            let mut changed = BTreeSet::new();
            let note = |entry| assert!(changed.insert(row_of(entry).0));
            let (old, new) = (before.entries(), database.entries());
            assert!(old.compare(new, usize::MAX, |one, other| one == other, note));
            let keys = model.keys().chain(model_before.keys());
            let expected = keys.filter(|key| model.get(*key) != model_before.get(*key));
            assert_eq!(changed, expected.cloned().collect());
            shared_bytes += new.iter().map(|it| it.key.prefix.len()).sum::<usize>();
        }
        assert!(shared_bytes > 100_000, "{shared_bytes}");
    }
}

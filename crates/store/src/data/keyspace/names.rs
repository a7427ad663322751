//! A database's keys in the order of their hashes, for SCAN and RANDOMKEY.
//!
//! Those commands are rare, and every key pays for this index. So it stores no hashes: the keys of a
//! range of hashes share a bucket in no order, and readers sort it.
//!
//! In a cluster a hash begins with the key's slot, so the index also finds a slot's keys.

use std::cmp::Ordering;

use triomphe::Arc;

use super::front_coded::{FrontCoded, ShortKey};
use crate::data::tree::{
    Item, Key as _, SortKey, Together, Tree, TreePath, fit, insert_at, prefetch, prefetch_all,
    prefetch_bytes,
};
use crate::data::value::{SharedBytes, ShortBytes, hash_of};
use crate::slot::{SLOTS, slot_of};

/// A bucket with more keys is split.
const MOST: usize = 64;

/// The index, and whether it is in the order of the slots. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Names(Tree<Bucket>, bool);

/// The lowest hash of a slot's keys, in the order of the slots.
pub(crate) fn first_of_slot(slot: u16) -> u64 {
    u64::from(slot) << (u64::BITS - SLOTS.ilog2())
}

#[inline]
fn order_of(by_slots: bool, key: &[u8]) -> u64 {
    match by_slots {
        true => first_of_slot(slot_of(key)) | hash_of(key) >> SLOTS.ilog2(),
        false => hash_of(key),
    }
}

/// A key of the index.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Key<'a> {
    Short(ShortKey),
    Long(&'a [u8]),
}

impl AsRef<[u8]> for Key<'_> {
    fn as_ref(&self) -> &[u8] {
        match self {
            Key::Short(key) => key.as_ref(),
            Key::Long(key) => key,
        }
    }
}

type Hashed<'a> = (u64, Key<'a>);

fn by_hash(one: &Hashed<'_>, other: &Hashed<'_>) -> Ordering {
    (one.0.cmp(&other.0)).then_with(|| one.1.as_ref().cmp(other.1.as_ref()))
}

/// The keys from a hash up to the next bucket's. It is never empty.
#[derive(Clone, Debug, Default)]
struct Bucket {
    low: u64,
    /// Copies of keys that entries store in place.
    short: FrontCoded,
    /// The others, shared with their entries.
    long: Option<Arc<Vec<SharedBytes>>>,
}

impl Item for Bucket {
    type Key = u64;

    fn key(&self) -> &u64 {
        &self.low
    }

    /// Each key counts as one byte, so the tree finds a key by its position.
    fn bytes(&self) -> u64 {
        (self.short.len() + self.long().len()) as u64
    }
}

impl Bucket {
    fn long(&self) -> &[SharedBytes] {
        self.long.as_deref().map_or(&[], |long| long)
    }

    fn add(&mut self, key: &ShortBytes) {
        if !self.short.add(key) {
            let long = Arc::make_mut(self.long.get_or_insert_default());
            insert_at(long, long.len(), key.into());
        }
    }

    fn remove(&mut self, key: &[u8]) {
        if self.short.remove(key) {
            return;
        }
        let long = self.long.as_mut().expect("every key is in its bucket");
        // An entry shares its key with this index, so the address finds it without reading the others.
        let at = long.iter().position(|known| std::ptr::eq(&**known, key));
        let at = at.or_else(|| long.iter().position(|known| **known == *key));
        Arc::make_mut(long).swap_remove(at.expect("every key is in its bucket"));
    }

    /// Its keys with their hashes, in no order.
    fn hashed(&self, by_slots: bool) -> Vec<Hashed<'_>> {
        let long = self.long().iter().map(|key| Key::Long(key));
        let keys = self.short.iter().map(Key::Short).chain(long);
        let mut all = Vec::with_capacity(self.short.len() + self.long().len());
        all.extend(keys.map(|key| (order_of(by_slots, key.as_ref()), key)));
        all
    }

    /// Splits off the upper half of its keys, if their hashes differ from the others'.
    fn split(&mut self, by_slots: bool) -> Option<Bucket> {
        self.long().iter().for_each(|key| prefetch_bytes(key));
        let short: Vec<_> = self.short.iter().collect();
        let keys = (short.iter().map(AsRef::as_ref)).chain(self.long().iter().map(|key| &**key));
        let hashes: Vec<u64> = keys.map(|key| order_of(by_slots, key)).collect();
        let middle = *hashes.clone().select_nth_unstable(hashes.len() / 2).1;
        if hashes.iter().all(|hash| *hash >= middle) {
            return None;
        }
        let mut are_upper = hashes.iter().map(|hash| *hash >= middle);
        let mut is_upper = || are_upper.next() == Some(true);
        let short: (Vec<_>, _) = short.into_iter().partition(|_| is_upper());
        let long = self.long.take().map_or(Vec::new(), Arc::unwrap_or_clone);
        let long: (Vec<_>, _) = long.into_iter().partition(|_| is_upper());
        let half = |low, short: &[ShortKey], mut long: Vec<SharedBytes>| {
            fit(&mut long);
            Bucket {
                low,
                short: FrontCoded::of(short),
                long: (!long.is_empty()).then(|| Arc::new(long)),
            }
        };
        *self = half(self.low, &short.1, long.1);
        Some(half(middle, &short.0, long.0))
    }
}

impl Names {
    pub(super) fn new(by_slots: bool) -> Names {
        Names(Tree::default(), by_slots)
    }

    pub(super) fn is_by_slots(&self) -> bool {
        self.1
    }

    /// The hash by which a key is sorted.
    pub(crate) fn order_of(&self, key: &[u8]) -> u64 {
        order_of(self.1, key)
    }

    /// The number of keys with a lower hash.
    pub(super) fn count_before(&self, hash: u64) -> usize {
        let Some(at) = self.bucket_for(hash) else {
            return 0;
        };
        let keys = self.0.get(at).map_or(Vec::new(), |it| it.hashed(self.1));
        self.0.bytes_between(0..at) + keys.iter().filter(|key| key.0 < hash).count()
    }

    /// The position of the last bucket that doesn't start after a hash.
    fn bucket_for(&self, hash: u64) -> Option<usize> {
        Some(self.0.position(&self.0.floor(hash.sort_key())?))
    }

    fn place_for(&self, key: &[u8]) -> Option<TreePath> {
        self.0.floor(self.order_of(key).sort_key())
    }

    /// Loads into the processor's cache what it takes to add up to `TOGETHER` keys, or to remove them.
    pub(super) fn prefetch(&self, keys: &[SortKey<'_>], removes: bool) {
        let hashes = keys.iter().map(|key| self.order_of(key.bytes));
        let hashes: Together<_> = hashes.map(|hash| SortKey::new(hash, &[])).collect();
        let buckets = self.0.prefetch_floors(&hashes);
        let long = buckets.iter().filter_map(|it| it.long.as_deref());
        long.clone().for_each(prefetch);
        buckets.iter().for_each(|it| it.short.prefetch());
        match removes {
            true => long.for_each(|it| prefetch_all(it)),
            false => long.filter_map(|it| it.last()).for_each(prefetch),
        }
    }

    /// Adds a key that is new.
    pub(super) fn add(&mut self, key: &ShortBytes) {
        let new = match self.place_for(key) {
            Some(place) => self.0.update(&place, |bucket| {
                bucket.add(key);
                (bucket.bytes() > MOST as u64).then(|| bucket.split(self.1))?
            }),
            None => {
                let mut first = Bucket::default();
                first.add(key);
                Some(first)
            }
        };
        if let Some(new) = new {
            let place = self.0.find(new.low.sort_key());
            self.0
                .insert(&place.expect_err("its range had no bucket"), new);
        }
    }

    /// Removes a key that is there.
    pub(super) fn remove(&mut self, key: &[u8]) {
        let place = self.place_for(key).expect("every key has a bucket");
        let left = self.0.update(&place, |bucket| {
            bucket.remove(key);
            bucket.bytes()
        });
        if left == 0 {
            self.0.remove(&place);
        }
    }

    /// The key at a position.
    pub(crate) fn get(&self, position: usize) -> Option<Key<'_>> {
        let (mut buckets, skip) = self.0.range_from_byte(position as u64);
        let mut keys = buckets.next()?.hashed(self.1);
        let at = usize::try_from(skip).ok().filter(|at| *at < keys.len())?;
        Some(keys.select_nth_unstable_by(at, by_hash).1.1)
    }

    /// The keys from a hash on.
    pub(crate) fn starting_at(&self, start: u64) -> impl Iterator<Item = Key<'_>> {
        let first = self.0.place(self.bucket_for(start).unwrap_or(0));
        self.0.range(&first).flat_map(move |bucket| {
            let mut keys = bucket.hashed(self.1);
            keys.retain(|key| key.0 >= start);
            keys.sort_unstable_by(by_hash);
            keys.into_iter().map(|key| key.1)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use electrode_vr::SplitMix64;

    use super::*;

    #[test]
    fn keys_keep_the_order_of_their_hashes_while_they_come_and_go() {
        let (mut names, mut model, mut random) = (Names::default(), BTreeSet::new(), SplitMix64(1));
        // The index grows, becomes nearly empty, and grows again.
        for percent in [90, 1, 50, 0, 100] {
            for number in 0..3000 {
                let key = format!("{number}{}", "k".repeat(number % 30)).into_bytes();
                let key = if number == 0 { Vec::new() } else { key };
                let known = (hash_of(&key), key.clone());
                if random.next() % 100 < percent {
                    model.insert(known).then(|| names.add(&key.into()));
                } else if model.remove(&known) {
                    names.remove(&key);
                }
            }
            let own = |key: Key<'_>| key.as_ref().to_vec();
            let all = names.starting_at(0).map(own);
            assert!(all.eq(model.iter().map(|key| key.1.clone())));
            for (at, (hash, key)) in model.iter().enumerate().step_by(7) {
                assert_eq!(
                    [names.get(at), names.starting_at(*hash).next()].map(|it| own(it.unwrap())),
                    [&key[..]; 2]
                );
                assert_eq!(
                    names.starting_at(hash + 1).next().map(own),
                    names.get(at + 1).map(own)
                );
            }
            assert!(names.get(model.len()).is_none());
        }
    }
}

//! A database's keys in the order of their hashes, for SCAN and RANDOMKEY.
//!
//! Those commands are rare, and every key pays for this index. So it stores no keys. Each key has a *marker* of 8 bytes:
//! the upper half of its hash, its tag, and the ID of its leaf among the entries. A reader finds the key in that leaf
//! by its tag, and needs its hash only if several rows have that tag.
//!
//! In a cluster a hash begins with the key's slot, so the index also finds a slot's keys.

use super::entry::{EntryRow, Spill};
use super::key::WholeKey;
use super::leaves::Leaves;
use super::marker_tree::ID_BITS;
use super::markers::Markers;
use crate::data::allocated::Allocated;
use crate::data::defrag::{Pass, Relocate};
use crate::data::tree::{
    LeafId, Observer, Raw, Run, SortKey, TOGETHER, Together, Tree, TreePath, prefetch,
};
use crate::data::value::hash_of;
use crate::slot::{SLOTS, slot_of};

/// A marker has the remainder of its leaf's ID by this number. With more leaves, which takes about 400 million keys,
/// a reader looks into each leaf with that remainder.
const IDS: usize = if cfg!(test) { 512 } else { 1 << ID_BITS };

/// The lowest hash of a slot's keys, in the order of the slots.
pub(crate) fn first_of_slot(slot: u16) -> u64 {
    u64::from(slot) << (u64::BITS - SLOTS.ilog2())
}

/// The lowest number of a marker for this hash, or for this marker's.
#[inline]
fn lowest_for(hash: u64) -> u64 {
    hash >> 32 << u8::BITS
}

#[inline]
fn marker_of(number: u64, leaf: LeafId) -> u64 {
    (number << ID_BITS) | (u64::from(leaf) % IDS as u64)
}

/// The index. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct Index {
    markers: Markers,
    leaves: Leaves,
    by_slots: bool,
}

impl Allocated for Index {
    fn allocated(&self) -> usize {
        self.markers.allocated() + self.leaves.allocated()
    }
}

impl Relocate for Index {
    fn relocate(&mut self, pass: &mut Pass) {
        pass.all(&mut [&mut self.markers, &mut self.leaves]);
    }
}

impl Index {
    #[inline]
    fn order_of(&self, key: &[u8]) -> u64 {
        match self.by_slots {
            true => first_of_slot(slot_of(key)) | hash_of(key) >> SLOTS.ilog2(),
            false => hash_of(key),
        }
    }

    /// The number of a key's marker.
    #[inline]
    fn number_of(&self, key: &[u8], tag: Option<u8>) -> u64 {
        lowest_for(self.order_of(key)) | u64::from(tag.unwrap_or_else(|| SortKey::of(key).tag()))
    }

    fn numbers_in(&self, leaf: Run<'_, EntryRow>) -> impl Iterator<Item = u64> {
        let tags = leaf.page.tags().iter().enumerate();
        tags.map(move |(at, tag)| self.number_of(&EntryRow::key(leaf.raw(at)).whole(), Some(*tag)))
    }

    /// Puts the keys in the order of their slots, or in the usual one.
    pub(super) fn reorder(&mut self, by_slots: bool, entries: &Tree<EntryRow>) {
        self.by_slots = by_slots;
        let markers = entries.runs().flat_map(|leaf| {
            (self.numbers_in(leaf)).map(move |number| marker_of(number, leaf.id()))
        });
        self.markers = Markers::of(markers.collect());
    }

    pub(super) fn markers(&self) -> &Markers {
        &self.markers
    }

    pub(super) fn markers_mut(&mut self) -> &mut Markers {
        &mut self.markers
    }

    /// Whether the entries have ever had several leaves.
    pub(super) fn has_grown(&self) -> bool {
        self.leaves.end() > 1
    }

    /// Loads into the processor's cache what it takes to add up to [`TOGETHER`] keys, or to remove them.
    pub(super) fn prefetch<'k>(&self, keys: impl Iterator<Item = &'k SortKey<'k>>) {
        (self.markers).prefetch(keys.map(|key| self.number_of(key.bytes, None)), true);
    }

    /// Adds a key that the entries are about to get at this place.
    pub(super) fn add(&mut self, key: &[u8], place: &TreePath, entries: &Tree<EntryRow>) {
        let number = self.number_of(key, place.tag);
        (self.markers).insert(marker_of(number, entries.leaf_id(place)));
    }

    /// Removes a key that the entries are about to lose at this place.
    pub(super) fn remove(&mut self, key: &[u8], place: &TreePath, entries: &Tree<EntryRow>) {
        let marker = marker_of(self.number_of(key, None), entries.leaf_id(place));
        self.markers.sort().remove(marker);
    }

    /// The keys of a leaf get another ID.
    fn move_keys(&mut self, leaf: Run<'_, EntryRow>, id: LeafId) {
        let numbers: smallvec::SmallVec<_, 64> = self.numbers_in(leaf).collect();
        for numbers in numbers.chunks(TOGETHER) {
            self.markers.prefetch(numbers.iter().copied(), false);
            for number in numbers {
                (self.markers).replace(marker_of(*number, leaf.id()), marker_of(*number, id));
            }
        }
    }
}

/// Of two leaves, the one with more keys keeps its ID.
impl Observer<EntryRow> for Index {
    fn split(&mut self, halves: [Run<'_, EntryRow>; 2]) -> [LeafId; 2] {
        let (mut ids, larger) = ([0; 2], usize::from(halves[1].len() > halves[0].len()));
        ids[larger] = self.leaves.put(halves[larger], Some(halves[larger].id()));
        ids[1 - larger] = self.leaves.put(halves[1 - larger], None);
        self.move_keys(halves[1 - larger], ids[1 - larger]);
        ids
    }

    fn join(&mut self, mut leaves: [Run<'_, EntryRow>; 2]) -> LeafId {
        leaves.sort_unstable_by_key(Run::len);
        let [smaller, larger] = leaves;
        self.move_keys(smaller, larger.id());
        self.leaves.remove(smaller.id());
        larger.id()
    }

    fn remove(&mut self, id: LeafId) {
        self.leaves.remove(id);
    }
}

/// The index with its entries, for reading.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Names<'a> {
    pub(super) index: &'a Index,
    pub(super) entries: &'a Tree<EntryRow>,
}

/// A key's marker, and its row.
type Found<'a> = (u64, Raw<'a, Spill>);

impl<'a> Names<'a> {
    pub(crate) fn is_by_slots(self) -> bool {
        self.index.by_slots
    }

    /// The hash by which a key is sorted.
    pub(crate) fn order_of(self, key: &[u8]) -> u64 {
        self.index.order_of(key)
    }

    pub(crate) fn order_of_row(self, row: Raw<'_, Spill>) -> u64 {
        self.order_of(&EntryRow::key(row).whole())
    }

    /// The number of keys in lower slots.
    pub(super) fn count_before(self, slot: u16) -> usize {
        (self.index.markers.tree()).count_below(lowest_for(first_of_slot(slot)))
    }

    /// The key at a position.
    pub(crate) fn get(self, position: usize) -> Option<WholeKey<'a>> {
        let markers = self.index.markers.tree();
        let hash = markers.get(position)? >> 32 << 32;
        self.starting_at(hash)
            .nth(position - markers.count_below(lowest_for(hash)))
    }

    /// The keys from a hash on.
    pub(crate) fn starting_at(self, start: u64) -> impl Iterator<Item = WholeKey<'a>> {
        (self.rows_from(start, 1)).map(|raw| EntryRow::key(raw).whole())
    }

    /// The same as rows. They are searched several at a time, first as many as are `expected`.
    pub(crate) fn rows_from(
        self,
        start: u64,
        mut expected: usize,
    ) -> impl Iterator<Item = Raw<'a, Spill>> {
        let markers = self.index.markers.tree().starting_at(lowest_for(start));
        let (mut markers, mut taken) = (markers.peekable(), Together::new());
        let (mut found, mut next) = (Together::new(), 0);
        std::iter::from_fn(move || {
            while next == found.len() {
                let count = expected.clamp(1, TOGETHER);
                expected = if expected > count {
                    expected - count
                } else {
                    2 * count
                };
                taken.clear();
                taken.extend(markers.by_ref().take(count));
                // Only the keys tell the order of markers with the same half of a hash, so those stay together.
                let last = lowest_for(*taken.last()?);
                taken.extend(std::iter::from_fn(|| {
                    markers.next_if(|next| lowest_for(*next) == last)
                }));
                taken.dedup();
                self.find_marked(&taken, &mut found);
                let is_early = |(marker, raw): &&Found<'a>| {
                    *marker >> 32 << 32 < start && self.order_of_row(*raw) < start
                };
                next = found.iter().take_while(is_early).count();
            }
            next += 1;
            Some(found[next - 1].1)
        })
    }

    /// Replaces `found` by the rows of some different markers, in order.
    fn find_marked(self, markers: &[u64], found: &mut Together<Found<'a>>) {
        found.clear();
        let (mut leaves, end) = (Together::new(), self.index.leaves.end());
        for first in (0..end).step_by(IDS) {
            for markers in markers.chunks(TOGETHER) {
                let id = |marker: &u64| (first + *marker as usize % IDS) as LeafId;
                let ids: Together<_> = markers.iter().map(id).collect();
                self.index.leaves.find(&ids, self.entries, &mut leaves);
                for (marker, leaf) in markers.iter().zip(&leaves) {
                    if let Some(leaf) = leaf {
                        self.find_in_leaf(*marker, leaf, end <= IDS, found);
                    }
                }
            }
        }
        if end > IDS {
            found.sort_unstable_by_key(|(marker, _)| *marker);
        }
        for tied in found.chunk_by_mut(|one, other| lowest_for(one.0) == lowest_for(other.0)) {
            if tied.len() > 1 {
                tied.sort_by_cached_key(|(_, raw)| {
                    let key = EntryRow::key(*raw).whole();
                    (self.order_of(&key), key.to_vec())
                });
            }
        }
    }

    /// Adds a leaf's rows with this marker. With `has_one` it is known to have some.
    #[inline(always)]
    fn find_in_leaf(
        self,
        marker: u64,
        leaf: &Run<'a, EntryRow>,
        has_one: bool,
        found: &mut Together<Found<'a>>,
    ) {
        let tag = (marker >> ID_BITS) as u8;
        let (mut next, mut is_sure) = (leaf.page.next_with(tag, 0), has_one);
        while let Some(at) = next {
            next = leaf.page.next_with(tag, at + 1);
            is_sure &= next.is_none();
            let raw = leaf.raw(at);
            prefetch(&raw.bytes[0]);
            if is_sure || lowest_for(self.order_of_row(raw)) == lowest_for(marker) {
                found.push((marker, raw));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use electrode_vr::SplitMix64;

    use super::*;
    use crate::data::keyspace::Entry;
    use crate::data::keyspace::{BulkAfter, Database, Terms};
    use crate::data::value::{STRING_IN_ROW, ValueRef};

    /// Keys of one slot, each of which has the marker of another.
    fn colliding() -> Vec<Vec<u8>> {
        let (index, mut by_marker) = (
            Index {
                by_slots: true,
                ..Index::default()
            },
            BTreeMap::<_, Vec<_>>::new(),
        );
        for key in (0..150_000).map(|number| format!("{{tag}}{number}").into_bytes()) {
            by_marker
                .entry(index.number_of(&key, None))
                .or_default()
                .push(key);
        }
        let keys: Vec<_> = by_marker
            .into_values()
            .filter(|keys| keys.len() > 1)
            .flatten()
            .collect();
        assert!(keys.len() > 200);
        keys
    }

    #[test]
    fn keys_keep_the_order_of_their_hashes_while_they_come_and_go() {
        assert!(most_leaves_while_checking(3000) <= IDS);
    }

    #[test]
    fn keys_keep_that_order_with_more_leaves_than_markers_have_ids() {
        assert!(most_leaves_while_checking(24_000) > 2 * IDS);
    }

    fn most_leaves_while_checking(count: usize) -> usize {
        let plain = (0..count)
            .map(|number| format!("{}{number:04}", "k".repeat(number % 3 * 45)).into_bytes());
        let mut keys: Vec<_> = plain.chain([Vec::new()]).chain(colliding()).collect();
        keys[..count / 2].sort_by_key(|key| hash_of(key));
        let (mut database, mut model, mut random) =
            (Database::default(), BTreeSet::new(), SplitMix64(1));
        let mut most = 0;
        let terms = Terms {
            bulk: BulkAfter(None),
            has_earlier: true,
        };
        // The index grows, becomes nearly empty, and grows again.
        for (round, percent) in [90, 1, 50, 90, 10, 50, 0, 100].into_iter().enumerate() {
            if round == 3 {
                database.reorder(true);
            }
            // The next keys come as those of a snapshot do, but not in order.
            if database.entries().is_empty() {
                database.markers_mut().begin_loading();
            }
            let before = (database.clone(), model.len());
            for key in &keys {
                // A longer value splits its leaf too.
                let value = &[0; STRING_IN_ROW][..random.next() as usize % STRING_IN_ROW];
                let entry = Entry::new(key, ValueRef::of(value), 0, 1);
                match (database.place(key), random.next() % 100 < percent) {
                    (Err(place), true) => {
                        database.insert(&place, terms, entry);
                        assert!(model.insert(&key[..]));
                    }
                    (Ok(place), true) => database.overwrite(&place, terms, entry, |_| {}),
                    (Ok(place), false) => {
                        database.remove(&place, terms, key);
                        assert!(model.remove(&key[..]));
                    }
                    _ => {}
                }
            }
            // A clone shares the known routes, and its leaves have moved.
            assert_eq!(before.0.names().starting_at(0).count(), before.1);
            let names = database.names();
            most = most.max(names.index.leaves.end());
            let hashed: BTreeSet<_> = model
                .iter()
                .map(|key| (names.order_of(key), *key))
                .collect();
            let owned = |key: WholeKey<'_>| key.to_vec();
            assert!((names.starting_at(0).map(owned)).eq(hashed.iter().map(|(_, key)| *key)));
            for expected in [0, TOGETHER, TOGETHER + 1, usize::MAX] {
                let keys = names
                    .rows_from(0, expected)
                    .map(|it| EntryRow::key(it).whole());
                assert!(keys.map(owned).eq(hashed.iter().map(|(_, key)| *key)));
            }
            for (at, (hash, key)) in hashed.iter().enumerate().step_by(7) {
                assert_eq!(
                    [names.get(at), names.starting_at(*hash).next()].map(|it| owned(it.unwrap())),
                    [*key; 2]
                );
                assert_eq!(
                    names.starting_at(hash + 1).next().map(owned),
                    names.get(at + 1).map(owned)
                );
            }
            assert!(names.get(model.len()).is_none());
        }
        most
    }
}

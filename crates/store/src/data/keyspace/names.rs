//! A database's keys in the order of their hashes, for SCAN and RANDOMKEY.
//!
//! Those commands are rare, and every key pays for this index. So it stores no keys. The entries are divided into
//! numbered *sections* of neighbours, and each key has a *marker* of 8 bytes: the upper half of its hash, its tag, and
//! its section. A reader finds the key among the few rows of that section that have the tag.
//!
//! In a cluster a hash begins with the key's slot, so the index also finds a slot's keys.

use super::entry::{EntryRow, Spill};
use super::key::{Key, WholeKey};
use super::markers::{ID, Id, Markers};
use crate::data::allocated::Allocated;
use crate::data::defrag::{Pass, Relocate};
use crate::data::element::{Element, Writer, little_endian};
use crate::data::numbered::ByName;
use crate::data::tree::{
    Raw, Row, SortKey, TOGETHER, Tags, Together, Tree, TreePath, shortest_above,
};
use crate::data::value::{Bytes, hash_of};
use crate::slot::{SLOTS, slot_of};

/// A section with more keys is split, and one with fewer is joined with the one before.
const MOST: usize = 96;
const LEAST: usize = 12;

/// With so many sections no more are split, so a free ID is found quickly. That takes about a billion keys.
const MOST_SECTIONS: usize = 7 << (8 * ID - 3);

/// The section that starts at the empty key. It is never removed.
const FIRST: Id = [0; ID];

/// The lowest hash of a slot's keys, in the order of the slots.
pub(crate) fn first_of_slot(slot: u16) -> u64 {
    u64::from(slot) << (u64::BITS - SLOTS.ilog2())
}

/// The lowest number of a marker for this hash.
#[inline]
fn lowest_for(hash: u64) -> u64 {
    hash >> 32 << u8::BITS
}

#[derive(Clone, Copy, Debug)]
struct Section {
    id: Id,
    /// The number of its keys.
    count: usize,
}

impl Section {
    fn of(number: u64) -> Section {
        let [a, b, c, ..] = number.to_le_bytes();
        Section {
            id: [a, b, c],
            count: (number >> (8 * ID)) as usize,
        }
    }

    fn number(self) -> u64 {
        (self.count as u64) << (8 * ID) | little_endian(&self.id)
    }
}

/// A section's ID and its start. IDs come from hashes, so a tag finds the row without a binary search.
#[derive(Clone, Debug)]
struct Start;

impl Start {
    #[inline(always)]
    fn number_of(id: &[u8]) -> u64 {
        little_endian(id) << (u64::BITS as usize - 8 * ID)
    }
}

impl Row for Start {
    type View<'a> = (&'a [u8], Element<'a>);
    type Spill = Bytes;
    const TAGS: Tags = Tags::Ordered;

    #[inline]
    fn read(raw: Raw<'_, Bytes>) -> Self::View<'_> {
        (&raw.bytes[..ID], Start::name(raw))
    }

    fn write((id, start): Self::View<'_>, out: &mut Writer) -> Option<Bytes> {
        out.put(id);
        out.cell(start)
    }

    /// No snapshot has these.
    fn bytes(_: Raw<'_, Bytes>) -> u64 {
        0
    }

    #[inline(always)]
    fn number(raw: Raw<'_, Bytes>) -> u64 {
        Start::number_of(&raw.bytes[..ID])
    }

    #[inline(always)]
    fn name(raw: Raw<'_, Bytes>) -> Element<'_> {
        Element::read(&raw.bytes[ID..], raw.spill)
    }
}

/// The index. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct Index {
    markers: Markers,
    /// By their starts. Each has the keys from there up to the next one's start.
    sections: Tree<ByName>,
    /// Those starts by ID.
    starts: Tree<Start>,
    by_slots: bool,
}

impl Allocated for Index {
    fn allocated(&self) -> usize {
        self.markers.allocated() + self.sections.allocated() + self.starts.allocated()
    }
}

impl Relocate for Index {
    fn relocate(&mut self, pass: &mut Pass) {
        pass.all(&mut [&mut self.markers, &mut self.sections, &mut self.starts]);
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

    fn marker_of(&self, key: &[u8]) -> SortKey<'static> {
        SortKey::new(
            lowest_for(self.order_of(key)) | u64::from(SortKey::of(key).tag()),
            &[],
        )
    }

    /// Puts the keys in the order of their slots, or in the usual one.
    pub(super) fn reorder(&mut self, by_slots: bool, entries: &Tree<EntryRow>) {
        (self.markers, self.by_slots) = (Markers::default(), by_slots);
        let mut keys = entries.iter().map(|entry| entry.key);
        for section in self
            .sections
            .clone()
            .iter()
            .map(|(number, _)| Section::of(number))
        {
            self.mark_all(&mut keys.by_ref().take(section.count), None, section.id);
        }
    }

    pub(super) fn markers(&self) -> &Markers {
        &self.markers
    }

    pub(super) fn markers_mut(&mut self) -> &mut Markers {
        &mut self.markers
    }

    /// Loads into the processor's cache what it takes to add up to [`TOGETHER`] keys, or to remove them.
    pub(super) fn prefetch(&self, keys: &[SortKey<'_>], are_ascending: bool) {
        (self.markers).prefetch(keys.iter().map(|key| self.marker_of(key.bytes)));
        if !are_ascending {
            self.sections.prefetch_leaves(keys);
        }
    }

    fn mark_all(&mut self, keys: &mut dyn Iterator<Item = Key<'_>>, old: Option<Id>, new: Id) {
        let markers: Vec<_> = keys.map(|key| self.marker_of(&key.whole())).collect();
        for markers in markers.chunks(TOGETHER) {
            self.markers.prefetch(markers.iter().copied());
            markers
                .iter()
                .for_each(|marker| self.markers.mark(*marker, old, Some(new)));
        }
    }

    fn section_of(&self, key: &[u8]) -> (TreePath, Section) {
        if self.markers.is_loading() {
            let last = self.sections.place(self.sections.len() - 1);
            let (number, start) = self.sections.item(&last);
            if *start <= *key {
                return (last, Section::of(number));
            }
        }
        let place = self
            .sections
            .floor(SortKey::of(key))
            .expect("the first section is below all keys");
        (place, Section::of(self.sections.item(&place).0))
    }

    fn start_of(&self, id: Id) -> Option<&[u8]> {
        let (_, start) = self.starts.with_number(Start::number_of(&id))?;
        Some(start.text())
    }

    fn open(&mut self, start: &[u8], section: Section) {
        let name = Element::Text(start);
        let place = self
            .starts
            .find(SortKey::new(Start::number_of(&section.id), start))
            .expect_err("the ID is free");
        self.starts.insert(&place, (&section.id, name));
        let place = self
            .sections
            .find(SortKey::of(start))
            .expect_err("the start is within a section");
        self.sections.insert(&place, (section.number(), name));
    }

    /// Stores a section that has grown, and splits it if it is too large.
    fn grow(&mut self, place: &TreePath, section: Section, key: &[u8], entries: &Tree<EntryRow>) {
        if section.count <= MOST || self.starts.len() >= MOST_SECTIONS {
            return self.sections.set_number(place, section.number());
        }
        let first = entries.count_below(SortKey::of(&self.sections.item(place).1));
        let key_at = |at| {
            entries
                .get(first + at)
                .expect("the section has so many keys")
                .key
                .whole()
        };
        // Keys that ascend leave full sections behind.
        let kept = if *key_at(section.count - 1) == *key && first + section.count == entries.len() {
            section.count - 1
        } else {
            section.count / 2
        };
        self.sections.set_number(
            place,
            Section {
                count: kept,
                ..section
            }
            .number(),
        );
        let above = key_at(kept);
        let start = shortest_above(&key_at(kept - 1), &above);
        let mut ids = (hash_of(start) >> 1..).map(|number| Section::of(number).id);
        let id = ids
            .find(|id| self.start_of(*id).is_none())
            .expect("some are free");
        let count = section.count - kept;
        self.open(start, Section { id, count });
        let mut keys = entries
            .iter_from(first + kept)
            .take(count)
            .map(|entry| entry.key);
        self.mark_all(&mut keys, Some(section.id), id);
    }

    /// Adds a key that the entries have just got.
    pub(super) fn add(&mut self, key: &[u8], entries: &Tree<EntryRow>) {
        if self.sections.is_empty() {
            self.open(
                &[],
                Section {
                    id: FIRST,
                    count: 0,
                },
            );
        }
        let (place, mut section) = self.section_of(key);
        self.markers
            .mark(self.marker_of(key), None, Some(section.id));
        section.count += 1;
        self.grow(&place, section, key, entries);
    }

    /// Removes a key that the entries have just lost.
    pub(super) fn remove(&mut self, key: &[u8], entries: &Tree<EntryRow>) {
        let (place, mut section) = self.section_of(key);
        self.markers
            .mark(self.marker_of(key), Some(section.id), None);
        section.count -= 1;
        if section.count >= LEAST || section.id == FIRST {
            return self.sections.set_number(&place, section.number());
        }
        let start = self.sections.item(&place).1;
        let first = entries.count_below(SortKey::of(&start));
        let by_id = self
            .starts
            .find(SortKey::new(Start::number_of(&section.id), &start));
        self.starts
            .remove(&by_id.expect("every section has a start"));
        self.sections.remove(&place);
        let (place, mut before) = self.section_of(key);
        let mut keys = entries
            .iter_from(first)
            .take(section.count)
            .map(|entry| entry.key);
        self.mark_all(&mut keys, Some(section.id), before.id);
        before.count += section.count;
        self.grow(&place, before, key, entries);
    }
}

/// The index with its entries, for reading.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Names<'a> {
    pub(super) index: &'a Index,
    pub(super) entries: &'a Tree<EntryRow>,
}

impl<'a> Names<'a> {
    pub(crate) fn is_by_slots(self) -> bool {
        self.index.by_slots
    }

    /// The hash by which a key is sorted.
    pub(crate) fn order_of(self, key: &[u8]) -> u64 {
        self.index.order_of(key)
    }

    /// The place of the first marker with the upper half of this hash, or a higher one.
    fn place_for(self, hash: u64) -> TreePath {
        self.index
            .markers
            .tree()
            .place_after(|number| number < lowest_for(hash))
    }

    /// The number of keys in lower slots.
    pub(super) fn count_before(self, slot: u16) -> usize {
        self.index
            .markers
            .tree()
            .offset(&self.place_for(first_of_slot(slot))) as usize
    }

    /// The key at a position.
    pub(crate) fn get(self, position: usize) -> Option<WholeKey<'a>> {
        let markers = self.index.markers.tree();
        let hash = markers.range_from_byte(position as u64).0.next()?.0 >> u8::BITS << 32;
        self.starting_at(hash)
            .nth(position - markers.offset(&self.place_for(hash)) as usize)
    }

    /// The keys from a hash on.
    pub(crate) fn starting_at(self, start: u64) -> impl Iterator<Item = WholeKey<'a>> {
        (self.rows_from(start, 1)).map(|(_, raw)| EntryRow::key(raw).whole())
    }

    /// The same as rows behind their hashes. They are searched several at a time, first as many as are `expected`.
    pub(crate) fn rows_from(
        self,
        start: u64,
        mut expected: usize,
    ) -> impl Iterator<Item = Found<'a>> {
        let markers = self.index.markers.tree().range(&self.place_for(start));
        let (mut markers, mut taken) = (markers.peekable(), Together::<Marker>::new());
        let (mut found, mut next) = (Together::new(), 0);
        let all = std::iter::from_fn(move || {
            if next == found.len() {
                let count = expected.clamp(1, TOGETHER);
                expected = if expected > count {
                    expected - count
                } else {
                    2 * count
                };
                taken.clear();
                // Only the keys tell the order of markers with the same half of a hash, so those stay together.
                while let Some((number, ids)) = markers.next_if(|(next, _)| {
                    let is_tied = |last: &Marker| last.number >> u8::BITS == next >> u8::BITS;
                    taken.len() < count || taken.last().is_some_and(is_tied)
                }) {
                    for same in ids.chunk_by(Id::eq) {
                        taken.push(Marker {
                            number,
                            section: same[0],
                            keys: same.len(),
                        });
                    }
                }
                next = 0;
                self.find_marked(&mut taken, &mut found);
            }
            found.get(next).copied().inspect(|_| next += 1)
        });
        all.filter(move |(hash, _)| *hash >= start)
    }

    /// Replaces `found` by the rows of some markers, in order.
    fn find_marked(self, markers: &mut [Marker], found: &mut Together<Found<'a>>) {
        found.clear();
        for markers in markers.chunks_mut(TOGETHER) {
            let (mut starts, mut tags) = ([SortKey::default(); TOGETHER], [0; TOGETHER]);
            for ((marker, start), tag) in markers.iter().zip(&mut starts).zip(&mut tags) {
                let key = self.index.start_of(marker.section);
                (*start, *tag) = (
                    SortKey::of(key.expect("every marker has a section")),
                    marker.number as u8,
                );
            }
            let (starts, tags) = (&starts[..markers.len()], &tags[..markers.len()]);
            self.entries.visit_tagged(starts, tags, |at, raw| {
                let (marker, key) = (&mut markers[at], EntryRow::key(raw).whole());
                let hash = self.order_of(&key);
                if hash >> 32 == marker.number >> u8::BITS && *key >= *starts[at].bytes {
                    found.push((hash, raw));
                    marker.keys -= 1;
                }
                marker.keys == 0
            });
        }
        if !found.is_sorted_by(|(one, _), (other, _)| one < other) {
            let key = |raw| EntryRow::key(raw).whole();
            found.sort_unstable_by(|(one, first), (other, second)| {
                (one.cmp(other)).then_with(|| key(*first).cmp(&key(*second)))
            });
        }
    }
}

/// A key's hash, and its row.
type Found<'a> = (u64, Raw<'a, Spill>);

/// A marker, and the number of its section's keys that have it.
struct Marker {
    number: u64,
    section: Id,
    keys: usize,
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use electrode_vr::SplitMix64;

    use super::*;
    use crate::data::keyspace::Entry;
    use crate::data::keyspace::{BulkAfter, Database};
    use crate::data::value::ValueRef;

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
                .entry(index.marker_of(&key).number)
                .or_default()
                .push(key);
        }
        let keys: Vec<_> = by_marker
            .into_values()
            .filter(|keys| keys.len() > 1)
            .flatten()
            .collect();
        assert!(keys.len() > 2 * MOST);
        keys
    }

    #[test]
    fn keys_keep_the_order_of_their_hashes_while_they_come_and_go() {
        let plain = (0..3000)
            .map(|number| format!("{}{number:04}", "k".repeat(number % 3 * 45)).into_bytes());
        let keys: Vec<_> = plain.chain([Vec::new()]).chain(colliding()).collect();
        let (mut database, mut model, mut random) =
            (Database::default(), BTreeSet::new(), SplitMix64(1));
        // The index grows, becomes nearly empty, and grows again.
        for (round, percent) in [90, 1, 50, 90, 10, 50, 0, 100].into_iter().enumerate() {
            if round == 3 {
                database.reorder(true);
            }
            // The next keys come as those of a snapshot do, but not in order.
            if database.entries().is_empty() {
                database.markers_mut().begin_loading();
            }
            for key in &keys {
                match (database.place(key), random.next() % 100 < percent) {
                    (Err(place), true) => {
                        database.insert(
                            &place,
                            BulkAfter(None),
                            Entry::new(key, ValueRef::of(b""), 0, 1),
                        );
                        assert!(model.insert(&key[..]));
                    }
                    (Ok(place), false) => {
                        database.remove(&place, BulkAfter(None), key);
                        assert!(model.remove(&key[..]));
                    }
                    _ => {}
                }
            }
            let names = database.names();
            let hashed: BTreeSet<_> = model
                .iter()
                .map(|key| (names.order_of(key), *key))
                .collect();
            let owned = |key: WholeKey<'_>| key.to_vec();
            assert!((names.starting_at(0).map(owned)).eq(hashed.iter().map(|(_, key)| *key)));
            for expected in [0, TOGETHER, TOGETHER + 1, usize::MAX] {
                let keys = names
                    .rows_from(0, expected)
                    .map(|it| EntryRow::key(it.1).whole());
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
            assert!(names.index.sections.len() <= 2 + model.len() / LEAST);
        }
    }
}

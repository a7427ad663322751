//! One database: its keys in three orders, and their digest.

use super::entry::{BulkAfter, Entry, EntryRow, OwnedEntry, Spill};
use super::key::Key;
use super::markers::Markers;
use super::names::{Index, Names};
use crate::data::allocated::Allocated;
use crate::data::clocks::Clocks;
use crate::data::defrag::{Pass, Relocate};
use crate::data::element::{Element, Spills};
use crate::data::footprint::{Estimate, footprints};
use crate::data::schedule::Schedule;
use crate::data::tree::{
    Purpose, Range, Raw, Row as _, Seen, SortKey, TOGETHER, Together, Tree, TreePath,
};
use crate::data::value::{Value, ValueRef};
use crate::lazy_free::free;

/// A value with more elements than this is freed by another thread, and so is a database with
/// more bytes: that takes seconds for each gigabyte, and this thread may be a replica's.
const LARGE_VALUE: usize = 10_000;
const LARGE_DATABASE: u64 = 1 << 20;

/// The same for a removed value with more elements and more bytes than these. One op may remove thousands of them.
const REMOVED_VALUE: (usize, u64) = (64, 16 << 10);

/// A database with few keys and fewer bytes has no large collection.
const CACHED_BYTES: u64 = 256 << 10;

/// The keys of a database, expired ones included. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Database {
    /// By their bytes.
    entries: Tree<EntryRow>,
    /// By their hashes.
    names: Index,
    summary: Summary,
}

/// What follows from the entries' values and deadlines.
#[derive(Clone, Debug, Default, PartialEq)]
struct Summary {
    /// Those that expire, by the time when they do.
    due: Schedule,
    /// The hashes whose fields expire, by their first deadline on each clock.
    hashes_due: Schedule,
    /// The sum of the entries' digests.
    digest: u64,
    /// The sum of their footprints, by each [`Estimate`].
    footprints: [u64; 3],
}

/// An entry's deadline, and the first ones of its fields.
type Times = (u64, [u64; 2]);

impl Summary {
    /// Adds an entry to the sums once, or with -1 takes it out. Returns its times for [`Summary::schedule`].
    fn count(&mut self, entry: &Entry<'_>, bulk: BulkAfter, sign: i64) -> Times {
        let add = |sum: &mut u64, term: u64| {
            *sum = sum.wrapping_add(term.wrapping_mul(sign.cast_unsigned()))
        };
        add(&mut self.digest, entry.digest(bulk));
        for (sum, term) in self.footprints.iter_mut().zip(footprints(entry)) {
            add(sum, term);
        }
        (entry.expires, entry.first_of_fields())
    }

    #[inline]
    fn schedule(&mut self, key: Element<'_>, old: Times, new: Times) {
        if old.0 != new.0 {
            self.due.change(key, old.0, new.0);
        }
        for (old, new) in old.1.into_iter().zip(new.1).filter(|(old, new)| old != new) {
            self.hashes_due.change(key, old, new);
        }
    }
}

/// The names are left out: their sections depend on the order of the changes.
impl PartialEq for Database {
    fn eq(&self, other: &Database) -> bool {
        (&self.summary, &self.entries) == (&other.summary, &other.entries)
    }
}

impl Allocated for Database {
    fn allocated(&self) -> usize {
        let schedules = self.due().allocated() + self.hashes_due().allocated();
        self.entries.allocated() + self.names.allocated() + schedules
    }
}

impl Relocate for Database {
    fn relocate(&mut self, pass: &mut Pass) {
        let Summary {
            due, hashes_due, ..
        } = &mut self.summary;
        pass.all(&mut [&mut self.entries, &mut self.names, due, hashes_due]);
    }
}

impl Database {
    pub(crate) fn entries(&self) -> &Tree<EntryRow> {
        &self.entries
    }

    pub(crate) fn names(&self) -> Names<'_> {
        Names {
            index: &self.names,
            entries: &self.entries,
        }
    }

    pub(super) fn markers(&self) -> &Markers {
        self.names.markers()
    }

    pub(super) fn markers_mut(&mut self) -> &mut Markers {
        self.names.markers_mut()
    }

    /// A database without keys, whose names will have the same order.
    pub(super) fn emptied(&self) -> Database {
        let mut empty = Database::default();
        empty.reorder(self.names().is_by_slots());
        empty
    }

    /// Puts the names in the order of their slots, or in the usual one.
    pub(super) fn reorder(&mut self, by_slots: bool) {
        self.names.reorder(by_slots, &self.entries);
    }

    pub(super) fn digest(&self) -> u64 {
        self.summary.digest
    }

    pub(super) fn footprint(&self, estimate: Estimate) -> u64 {
        self.summary.footprints[estimate as usize]
    }

    /// Number of keys with a deadline.
    pub(crate) fn expiring(&self) -> usize {
        self.due().len()
    }

    /// The keys with a deadline, from a position among them on.
    pub(crate) fn expiring_keys(&self, position: usize) -> impl Iterator<Item = &[u8]> {
        self.due().names_from(position)
    }

    /// The positions of the entries whose keys have this prefix.
    pub(crate) fn positions_with(&self, prefix: &[u8]) -> std::ops::Range<usize> {
        let below = |key: &[u8]| self.entries.count_below(SortKey::of(key));
        below(prefix)..after_prefix(prefix).map_or(self.entries.len(), |end| below(&end))
    }

    /// The keys that expire.
    pub(super) fn due(&self) -> &Schedule {
        &self.summary.due
    }

    /// The hashes whose fields expire.
    pub(super) fn hashes_due(&self) -> &Schedule {
        &self.summary.hashes_due
    }

    pub(super) fn place(&self, key: &[u8]) -> Result<TreePath, TreePath> {
        self.entries.find(SortKey::of(key))
    }

    /// A key that exists at this time.
    #[inline]
    pub(crate) fn entry(&self, key: &[u8], time: Clocks) -> Option<Entry<'_>> {
        let entry = self.stored(key)?;
        (!entry.has_expired(time)).then_some(entry)
    }

    /// A key, also if it has expired.
    #[inline]
    pub(crate) fn stored(&self, key: &[u8]) -> Option<Entry<'_>> {
        self.entries.lookup(SortKey::of(key))
    }

    /// Loads up to [`TOGETHER`] keys and the start of their values into the processor's cache, and what else
    /// they are about to need. Returns the entries, of which a few may be those of other keys.
    pub(crate) fn prefetch(&self, keys: &[SortKey<'_>], purpose: Purpose) -> Seen<'_, EntryRow> {
        if keys.len() < 2 || self.is_cached() {
            return [None; TOGETHER];
        }
        if keys.iter().all(|key| *key == keys[0]) {
            // Commands for one collection only need its row.
            let row = self.entries.prefetch(&keys[..1], Purpose::Read)[0];
            return std::array::from_fn(|at| row.filter(|_| at < keys.len()));
        }
        let seen = self.entries.prefetch(keys, purpose);
        if purpose == Purpose::Remove {
            self.names.prefetch(keys, false);
            self.prefetch_deadlines(seen.iter().flatten().copied());
        } else if purpose == Purpose::Write && seen[..keys.len()].iter().any(Option::is_none) {
            let missing = keys.iter().zip(&seen).filter(|(_, row)| row.is_none());
            self.names.prefetch(
                &missing.map(|(key, _)| *key).collect::<Together<_>>(),
                false,
            );
        }
        seen
    }

    /// Prepares for a change of the deadlines of up to [`TOGETHER`] entries.
    pub(crate) fn prefetch_deadlines<'a>(&self, rows: impl Iterator<Item = Raw<'a, Spill>>) {
        let expiring = rows.map(EntryRow::read).filter(|it| it.expires != 0);
        let keys: Together<_> = expiring.map(|it| (it.expires, it.key.whole())).collect();
        let keys = keys
            .iter()
            .map(|(expires, key)| SortKey::new(*expires, key));
        self.due().prefetch(keys);
    }

    /// Whether it is so small that it is in the processor's cache anyway.
    pub(crate) fn is_cached(&self) -> bool {
        self.entries.is_cached() && self.entries.bytes() < CACHED_BYTES
    }

    /// Prepares for the removal of the keys that expire first: of [`TOGETHER`] at most, and of no more than `most`.
    pub(super) fn prefetch_due(&self, time: Clocks, most: usize) {
        if !self.is_cached() {
            let keys = self.due().passed(time).take(most.min(TOGETHER));
            let keys: Together<_> = keys.map(SortKey::of).collect();

            self.prefetch(&keys, Purpose::Remove);
        }
    }

    /// Prepares for [`TOGETHER`] new keys that come in order. Only their names go to places far apart.
    pub(crate) fn prefetch_ascending(&self, keys: &[SortKey<'_>]) {
        self.names.prefetch(keys, true);
    }

    /// The keys from one on, in the order of their bytes.
    pub(crate) fn range(&self, start: &[u8], inclusive: bool) -> Range<'_, EntryRow> {
        match self.place(start) {
            Ok(place) if !inclusive => self.entries.range(&place.at(place.row() + 1)),
            Ok(place) | Err(place) => self.entries.range(&place),
        }
    }

    /// Adds an entry at the place where its key is missing.
    pub(super) fn insert(&mut self, place: &TreePath, bulk: BulkAfter, entry: Entry<'_>) {
        let (key, long_key) = (entry.key.whole(), entry.spilled_key());
        let entry = Entry {
            key: Key::of(&key),
            long_key: long_key.as_ref(),
            ..entry
        };
        let times = self.summary.count(&entry, bulk, 1);
        self.summary
            .schedule(entry.name(&key), Times::default(), times);
        self.entries.insert(place, entry);
        self.names.add(&key, &self.entries);
    }

    /// Replaces an entry by one with the same key. `inspect` gets the old one.
    #[inline]
    pub(super) fn overwrite(
        &mut self,
        place: &TreePath,
        bulk: BulkAfter,
        entry: Entry<'_>,
        inspect: impl FnOnce(&Entry<'_>),
    ) {
        self.entries.update(place, |raw, spill, out| {
            let old = Entry {
                key: entry.key,
                ..EntryRow::read(raw.with(spill.as_ref()))
            };
            inspect(&old);
            let entry = Entry {
                long_key: old.long_key,
                ..entry
            };
            if let (ValueRef::String(known, None), ValueRef::String(new, None)) =
                (old.value, entry.value)
                && (known.len(), old.expires) == (new.len(), entry.expires)
                && spill.is_none()
            {
                // Only the digest changes.
                let change = entry.digest(bulk).wrapping_sub(old.digest(bulk));
                self.summary.digest = self.summary.digest.wrapping_add(change);
                let sizes = [old.bytes(), entry.bytes()];
                *spill = EntryRow::write(entry, out);
                return sizes;
            }
            let (before, after) = (
                self.summary.count(&old, bulk, -1),
                self.summary.count(&entry, bulk, 1),
            );
            self.summary
                .schedule(entry.name(&entry.key.whole()), before, after);
            let (sizes, new) = ([old.bytes(), entry.bytes()], EntryRow::write(entry, out));
            if let Some(old) = std::mem::replace(spill, new) {
                forget(old.into_value());
            }
            sizes
        });
    }

    /// Changes an entry.
    pub(super) fn update(
        &mut self,
        place: &TreePath,
        bulk: BulkAfter,
        change: &mut dyn FnMut(&mut OwnedEntry<()>),
    ) {
        self.entries.update(place, |raw, spill, out| {
            let (long_key, mut rest) = EntryRow::take(raw, spill.take());
            let key = EntryRow::short_key(raw).or(long_key.as_deref().map(Key::of));
            let key = key.expect("a row has its key, or has spilled it").whole();
            let old = EntryRow::join(&key, long_key.as_ref(), &rest);
            let (before, old_bytes) = (self.summary.count(&old, bulk, -1), old.bytes());
            change(&mut rest);
            let entry = EntryRow::join(&key, long_key.as_ref(), &rest);
            let after = self.summary.count(&entry, bulk, 1);
            self.summary.schedule(entry.name(&key), before, after);
            let sizes = [old_bytes, entry.bytes()];
            let value = EntryRow::write_bytes(&entry, out).then_some(rest.value);
            *spill = Spills::of(long_key.map(Value::String), value);
            sizes
        });
    }

    /// Removes the entry of this key.
    pub(super) fn remove(&mut self, place: &TreePath, bulk: BulkAfter, key: &[u8]) {
        let times = self.summary.count(&self.entries.item(place), bulk, -1);
        self.summary
            .schedule(Element::Text(key), times, Times::default());
        if let Some(spill) = self.entries.remove(place) {
            forget(spill.into_value());
        }
        self.names.remove(key, &self.entries);
    }

    /// Frees this clone. A large database is freed by another thread, unless most of it is shared.
    pub(super) fn discard(self) {
        if self.entries.bytes() > LARGE_DATABASE && self.entries.has_own_nodes() {
            free(self);
        }
    }
}

/// The lowest bytes above all keys with this prefix, if there are any.
fn after_prefix(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte != u8::MAX)?;
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    Some(end)
}

/// Frees a value that was removed or overwritten.
pub(super) fn forget(value: Value) {
    if value.len() > REMOVED_VALUE.0 && value.view().bytes() > REMOVED_VALUE.1 {
        free(value);
    }
}

/// Frees an earlier version of a value, which usually shares most of its leaves with the present one.
pub(super) fn forget_version(value: Value) {
    if value.len() > LARGE_VALUE {
        free(value);
    }
}

//! One database: its keys in two orders, their deadlines, and their digest.

use super::entry::{BulkAfter, Entry, EntryRow, OwnedEntry};
use super::key::Key;
use super::markers::Markers;
use super::names::{Index, Names};
use crate::data::allocated::Allocated;
use crate::data::clocks::{Clocks, LAST_DEADLINES, clock_of};
use crate::data::defrag::{Pass, Relocate};
use crate::data::element::{Element, Spills};
use crate::data::footprint::{self, Estimate, earlier};
use crate::data::schedule::Schedule;
use crate::data::tree::{
    Expiring, Purpose, Range, Row as _, Seen, SortKey, TOGETHER, Together, Tree, TreePath,
};
use crate::data::value::{Bytes, Value, ValueRef};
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
    /// The entries' own summary of their deadlines, since each op reads it.
    expiring: Expiring,
    /// Whether a change has removed its first deadline, so that it has to be read again.
    is_outdated: bool,
    /// The hashes whose fields expire, by their first deadline on each clock.
    hashes_due: Schedule,
    /// The sum of the entries' digests.
    digest: u64,
    /// The sum of their footprints.
    footprint: u64,
    earlier: earlier::Sums,
}

/// How a database adds up its entries.
#[derive(Clone, Copy, Debug)]
pub(super) struct Terms {
    pub(super) bulk: BulkAfter,
    /// Whether the earlier estimates are needed.
    pub(super) has_earlier: bool,
}

/// An entry's deadline, and the first ones of its fields.
type Times = (u64, [u64; 2]);

impl Summary {
    /// Adds an entry to the sums once, or with -1 takes it out. Returns its times for [`Summary::schedule`].
    fn count(&mut self, entry: &Entry<'_>, terms: Terms, sign: i64) -> Times {
        let add = |sum: &mut u64, term: u64| {
            *sum = sum.wrapping_add(term.wrapping_mul(sign.cast_unsigned()))
        };
        add(&mut self.digest, entry.digest(terms.bulk));
        add(&mut self.footprint, footprint::of_entry(entry));
        if terms.has_earlier {
            for (sum, term) in self.earlier.0.iter_mut().zip(earlier::footprints(entry)) {
                add(sum, term);
            }
        }
        (entry.expires, entry.first_of_fields())
    }

    #[inline]
    fn schedule(&mut self, key: Element<'_>, old: Times, new: Times) {
        if old.0 != new.0 {
            match self.expiring.after([old.0, new.0]) {
                Some(expiring) => self.expiring = expiring,
                None => self.is_outdated = true,
            }
        }
        for (old, new) in old.1.into_iter().zip(new.1).filter(|(old, new)| old != new) {
            self.hashes_due.change(key, old, new);
        }
    }

    /// Ends a change of these entries.
    #[inline]
    fn finish(&mut self, entries: &Tree<EntryRow>) {
        if std::mem::take(&mut self.is_outdated) {
            self.expiring = entries.expiring();
        }
    }
}

/// The names are left out: their leaves depend on the order of the changes.
impl PartialEq for Database {
    fn eq(&self, other: &Database) -> bool {
        (&self.summary, &self.entries) == (&other.summary, &other.entries)
    }
}

impl Allocated for Database {
    fn allocated(&self) -> usize {
        self.entries.allocated() + self.names.allocated() + self.hashes_due().allocated()
    }
}

impl Relocate for Database {
    fn relocate(&mut self, pass: &mut Pass) {
        let hashes_due = &mut self.summary.hashes_due;
        pass.all(&mut [&mut self.entries, &mut self.names, hashes_due]);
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
        (estimate.0).map_or(self.summary.footprint, |it| {
            self.summary.earlier.0[it as usize]
        })
    }

    /// Number of keys with a deadline.
    pub(crate) fn expiring(&self) -> usize {
        self.summary.expiring.count
    }

    /// Those keys in the order of their deadlines, and then of their bytes. Those on the wall clock come first.
    pub(crate) fn by_deadline(&self) -> impl Iterator<Item = Entry<'_>> {
        (self.first_deadlines()).flat_map(|first| {
            self.entries
                .by_deadline(first, LAST_DEADLINES[clock_of(first)])
        })
    }

    /// The first deadline of its keys on each clock that has one.
    #[inline]
    pub(super) fn first_deadlines(&self) -> impl Iterator<Item = u64> {
        let first = self.summary.expiring.first;
        first.into_iter().filter(|deadline| *deadline != 0)
    }

    /// Whether a key or a field has a deadline.
    #[inline]
    pub(super) fn has_deadlines(&self) -> bool {
        self.expiring() > 0 || self.hashes_due().first().next().is_some()
    }

    /// Whether a key has expired by this time.
    #[inline]
    pub(super) fn has_passed(&self, time: Clocks) -> bool {
        self.first_deadlines().any(|first| time.has_passed(first))
    }

    /// The first keys of [`Database::by_deadline`] that have expired by this time on one clock: [`TOGETHER`] at most, and no
    /// more than `most`. It prepares for their removal.
    pub(super) fn passed(&self, time: Clocks, most: usize) -> Together<Bytes> {
        let Some(first) = self.first_deadlines().find(|first| time.has_passed(*first)) else {
            return Together::new();
        };
        let entries = self.entries.by_deadline(first, time.now_for(first) - 1);
        let keys: Together<_> = (entries.take(most.min(TOGETHER)))
            .map(|entry| entry.name(&entry.key.whole()).to_bytes())
            .collect();
        let sorted: Together<_> = keys.iter().map(|key| SortKey::of(key)).collect();
        self.prefetch(&sorted, Purpose::Remove);
        drop(sorted);
        keys
    }

    /// The positions of the entries whose keys have this prefix.
    pub(crate) fn positions_with(&self, prefix: &[u8]) -> std::ops::Range<usize> {
        let below = |key: &[u8]| self.entries.count_below(SortKey::of(key));
        below(prefix)..after_prefix(prefix).map_or(self.entries.len(), |end| below(&end))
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
            self.names.prefetch(keys.iter());
        } else if purpose == Purpose::Write && seen[..keys.len()].iter().any(Option::is_none) {
            let missing = keys.iter().zip(&seen).filter(|(_, row)| row.is_none());
            self.names.prefetch(missing.map(|(key, _)| key));
        }
        seen
    }

    /// Whether it is so small that it is in the processor's cache anyway.
    pub(crate) fn is_cached(&self) -> bool {
        self.entries.is_cached() && self.entries.bytes() < CACHED_BYTES
    }

    /// Prepares for [`TOGETHER`] new keys that come in order. Only their names go to places far apart.
    pub(crate) fn prefetch_ascending(&self, keys: &[SortKey<'_>]) {
        self.names.prefetch(keys.iter());
    }

    /// The keys from one on, in the order of their bytes.
    pub(crate) fn range(&self, start: &[u8], inclusive: bool) -> Range<'_, EntryRow> {
        match self.place(start) {
            Ok(place) if !inclusive => self.entries.range(&place.at(place.row() + 1)),
            Ok(place) | Err(place) => self.entries.range(&place),
        }
    }

    /// Adds an entry at the place where its key is missing.
    pub(super) fn insert(&mut self, place: &TreePath, terms: Terms, entry: Entry<'_>) {
        let (key, long_key) = (entry.key.whole(), entry.spilled_key());
        let entry = Entry {
            key: Key::of(&key),
            long_key: long_key.as_ref(),
            ..entry
        };
        let times = self.summary.count(&entry, terms, 1);
        self.summary
            .schedule(entry.name(&key), Times::default(), times);
        self.names.add(&key, place, &self.entries);
        (self.entries).insert_observed(place, Some(&mut self.names), entry);
    }

    /// Replaces an entry by one with the same key. `inspect` gets the old one.
    #[inline]
    pub(super) fn overwrite(
        &mut self,
        place: &TreePath,
        terms: Terms,
        entry: Entry<'_>,
        inspect: impl FnOnce(&Entry<'_>),
    ) {
        (self.entries).update_observed(place, Some(&mut self.names), |raw, spill, out| {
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
                let change = entry
                    .digest(terms.bulk)
                    .wrapping_sub(old.digest(terms.bulk));
                self.summary.digest = self.summary.digest.wrapping_add(change);
                let sizes = [old.bytes(), entry.bytes()];
                *spill = EntryRow::write(entry, out);
                return sizes;
            }
            let (before, after) = (
                self.summary.count(&old, terms, -1),
                self.summary.count(&entry, terms, 1),
            );
            self.summary
                .schedule(entry.name(&entry.key.whole()), before, after);
            let (sizes, new) = ([old.bytes(), entry.bytes()], EntryRow::write(entry, out));
            if let Some(old) = std::mem::replace(spill, new) {
                forget(old.into_value());
            }
            sizes
        });
        self.summary.finish(&self.entries);
    }

    /// Changes an entry.
    pub(super) fn update(
        &mut self,
        place: &TreePath,
        terms: Terms,
        change: &mut dyn FnMut(&mut OwnedEntry<()>),
    ) {
        (self.entries).update_observed(place, Some(&mut self.names), |raw, spill, out| {
            let (long_key, mut rest) = EntryRow::take(raw, spill.take());
            let key = EntryRow::short_key(raw).or(long_key.as_deref().map(Key::of));
            let key = key.expect("a row has its key, or has spilled it").whole();
            let old = EntryRow::join(&key, long_key.as_ref(), &rest);
            let (before, old_bytes) = (self.summary.count(&old, terms, -1), old.bytes());
            change(&mut rest);
            let entry = EntryRow::join(&key, long_key.as_ref(), &rest);
            let after = self.summary.count(&entry, terms, 1);
            self.summary.schedule(entry.name(&key), before, after);
            let sizes = [old_bytes, entry.bytes()];
            let value = EntryRow::write_bytes(&entry, out).then_some(rest.value);
            *spill = Spills::of(long_key.map(Value::String), value);
            sizes
        });
        self.summary.finish(&self.entries);
    }

    /// Removes the entry of this key.
    pub(super) fn remove(&mut self, place: &TreePath, terms: Terms, key: &[u8]) {
        let times = self.summary.count(&self.entries.item(place), terms, -1);
        self.summary
            .schedule(Element::Text(key), times, Times::default());
        self.names.remove(key, place, &self.entries);
        if let Some(spill) = self.entries.remove_observed(place, Some(&mut self.names)) {
            forget(spill.into_value());
        }
        self.summary.finish(&self.entries);
        if self.entries.is_empty() && self.names.has_grown() {
            *self = self.emptied();
        }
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

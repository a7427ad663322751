//! One database: its keys in three orders, and their digest.

use std::cmp::Ordering;
use std::hash::Hasher;
use std::sync::LazyLock;
use std::sync::mpsc::{Sender, channel};

use siphasher::sip::SipHasher13;
use twox_hash::XxHash3_64;

use super::names::Names;
use crate::data::clocks::{Clocks, clock_of};
use crate::data::footprint::{footprint, of_groups};
use crate::data::schedule::Schedule;
use crate::data::tree::{Item, Range, SortKey, TOGETHER, Together, Tree, TreePath, prefetch_bytes};
use crate::data::value::{ShortBytes, Value};

/// A value with more elements than this is freed by another thread, and so is a database with
/// more bytes: that takes seconds for each gigabyte, and this thread may be a replica's.
const LARGE_VALUE: usize = 10_000;
const LARGE_DATABASE: u64 = 1 << 20;

/// A database with few keys and fewer bytes has no large collection.
const CACHED_BYTES: u64 = 256 << 10;

/// What is about to happen to keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Read,
    Write,
    Remove,
}

/// The version after which an entry's digest is XXH3; `None` below feature level 3. Older entries keep
/// SipHash, so reaching that level hashes nothing again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct BulkAfter(pub(crate) Option<u64>);

/// The keys of a database, expired ones included. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Database {
    /// By their bytes.
    entries: Tree<Entry>,
    /// By their hashes.
    names: Names,
    /// Those that expire, by the time when they do.
    due: Schedule,
    /// The hashes whose fields expire, by their first deadline on each clock.
    hashes_due: Schedule,
    /// The sum of the entries' digests.
    digest: u64,
    /// The sum of their footprints, and of what those leave out.
    footprint: u64,
    of_groups: u64,
}

/// The names are left out: their buckets depend on the order of the changes.
impl PartialEq for Database {
    fn eq(&self, other: &Database) -> bool {
        (self.digest, &self.entries, &self.due) == (other.digest, &other.entries, &other.due)
            && self.hashes_due == other.hashes_due
    }
}

/// A key and what belongs to it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Entry {
    pub(crate) key: ShortBytes,
    pub(crate) value: Value,
    /// Its deadline ([`crate::data::clocks`]); 0: it doesn't expire.
    pub(crate) expires: u64,
    /// Another after each change, also if the key was removed in between.
    pub(crate) version: u64,
}

const _: () = assert!(size_of::<Entry>() == 64, "every key has one");

impl Item for Entry {
    type Key = ShortBytes;

    fn key(&self) -> &ShortBytes {
        &self.key
    }

    fn bytes(&self) -> u64 {
        crate::exec::snapshot::entry_bytes(self)
    }

    #[inline(always)]
    fn prefetch(&self) {
        self.value.prefetch();
    }
}

impl Entry {
    pub(crate) fn new(key: ShortBytes, value: Value, expires: u64, version: u64) -> Entry {
        Entry {
            key,
            value,
            expires,
            version,
        }
    }

    /// Whether it has expired by this time, or all of its fields have.
    #[inline]
    pub(crate) fn has_expired(&self, time: Clocks) -> bool {
        time.has_passed(self.expires)
            || (self.value.deadlines())
                .is_some_and(|it| it.schedule().count_passed(time) == self.value.len())
    }

    /// Whether one of its fields has expired by this time.
    pub(super) fn has_field_due(&self, time: Clocks) -> bool {
        (self.value.deadlines()).is_some_and(|it| it.schedule().first_passed(time).is_some())
    }

    /// The first deadline of its fields on each clock, or 0.
    #[inline]
    fn first_of_fields(&self) -> [u64; 2] {
        let mut first = [0; 2];
        if let Some(deadlines) = self.value.deadlines() {
            for due in deadlines.schedule().first() {
                first[clock_of(due.expires)] = due.expires;
            }
        }
        first
    }

    /// The hash of all its parts. The key comes last, so that no two entries are hashed as the same bytes.
    pub(crate) fn digest(&self, bulk: BulkAfter) -> u64 {
        let kind = self.value.type_name().as_bytes();
        if bulk.0.is_some_and(|after| self.version > after) {
            let content = match &self.value {
                Value::String(bytes) => bytes.checksum(),
                value => value.digest(),
            };
            let numbers = [
                XxHash3_64::oneshot(kind),
                content,
                self.expires,
                self.version,
            ];
            let seed = XxHash3_64::oneshot(numbers.map(u64::to_le_bytes).as_flattened());
            return XxHash3_64::oneshot_with_seed(seed, &self.key);
        }
        let mut hasher = SipHasher13::new();
        hasher.write(kind);
        for number in [self.value.digest(), self.expires, self.version] {
            hasher.write_u64(number);
        }
        hasher.write(&self.key);
        hasher.finish()
    }
}

impl Database {
    pub(crate) fn entries(&self) -> &Tree<Entry> {
        &self.entries
    }

    pub(crate) fn names(&self) -> &Names {
        &self.names
    }

    /// A database without keys, whose names will have the same order.
    pub(super) fn emptied(&self) -> Database {
        Database {
            names: Names::new(self.names.is_by_slots()),
            ..Database::default()
        }
    }

    /// Puts the names in the order of their slots, or in the usual one.
    pub(super) fn reorder(&mut self, by_slots: bool) {
        self.names = Names::new(by_slots);
        self.entries.iter().for_each(|it| self.names.add(&it.key));
    }

    pub(super) fn digest(&self) -> u64 {
        self.digest
    }

    pub(super) fn footprint(&self, with_groups: bool) -> u64 {
        self.footprint + if with_groups { self.of_groups } else { 0 }
    }

    /// Number of keys with a deadline.
    pub(crate) fn expiring(&self) -> usize {
        self.due.len()
    }

    /// The key at a position among those with a deadline.
    pub(crate) fn expiring_key(&self, position: usize) -> Option<&[u8]> {
        self.due.get(position).map(|due| &*due.name)
    }

    /// The positions of the entries whose keys have this prefix.
    pub(crate) fn positions_with(&self, prefix: &[u8]) -> std::ops::Range<usize> {
        let below = |key: &[u8]| {
            let (Ok(place) | Err(place)) = self.place(key);
            self.entries.position(&place)
        };
        below(prefix)..after_prefix(prefix).map_or(self.entries.len(), |end| below(&end))
    }

    /// The keys that expire.
    pub(super) fn due(&self) -> &Schedule {
        &self.due
    }

    /// The hashes whose fields expire.
    pub(super) fn hashes_due(&self) -> &Schedule {
        &self.hashes_due
    }

    pub(super) fn place(&self, key: &[u8]) -> Result<TreePath, TreePath> {
        self.entries.find(SortKey::of(key))
    }

    /// A key that exists at this time.
    pub(crate) fn entry(&self, key: &[u8], time: Clocks) -> Option<&Entry> {
        let entry = self.stored(key)?;
        (!entry.has_expired(time)).then_some(entry)
    }

    /// A key, also if it has expired.
    #[inline]
    pub(crate) fn stored(&self, key: &[u8]) -> Option<&Entry> {
        self.entries.lookup(SortKey::of(key))
    }

    /// Loads up to [`TOGETHER`] keys and the start of their values into the processor's cache, and what else
    /// they are about to need. Returns the entries, of which a few may be those of other keys.
    pub(crate) fn prefetch(
        &self,
        keys: &[SortKey<'_>],
        purpose: Purpose,
    ) -> [Option<&Entry>; TOGETHER] {
        if keys.len() < 2 || self.is_cached() {
            return [None; TOGETHER];
        }
        let seen = self.entries.prefetch(keys, purpose == Purpose::Write);
        match purpose {
            Purpose::Remove => self.names.prefetch(keys, true),
            _ if seen.missing.is_empty() => {}
            _ => self.names.prefetch(&seen.missing, false),
        }
        if purpose == Purpose::Remove {
            self.prefetch_deadlines(seen.items.iter().flatten().copied());
        }
        seen.items
    }

    /// Prepares for a change of the deadlines of up to [`TOGETHER`] entries.
    pub(crate) fn prefetch_deadlines<'a>(&self, entries: impl Iterator<Item = &'a Entry> + Clone) {
        (self.due).prefetch(entries.map(|it| SortKey::new(it.expires, &it.key)));
    }

    /// Whether it is so small that it is in the processor's cache anyway.
    pub(crate) fn is_cached(&self) -> bool {
        self.entries.is_cached() && self.entries.bytes() < CACHED_BYTES
    }

    /// Prepares for the removal of the keys that expire first: of [`TOGETHER`] at most, and of no more than `most`.
    pub(super) fn prefetch_due(&self, time: Clocks, most: usize) {
        if !self.is_cached() {
            let keys = self.due.passed(time).take(most.min(TOGETHER));
            let keys: Together<_> = keys.map(|key| SortKey::of(key)).collect();
            keys.iter().for_each(|key| prefetch_bytes(key.bytes));
            self.prefetch(&keys, Purpose::Remove);
        }
    }

    /// Prepares for [`TOGETHER`] new keys that come in order. Only their names go to places far apart.
    pub(crate) fn prefetch_ascending(&self, keys: &[SortKey<'_>]) {
        self.names.prefetch(keys, false);
    }

    /// The keys from one on, in the order of their bytes.
    pub(crate) fn range(&self, start: &[u8], inclusive: bool) -> Range<'_, Entry> {
        let before = self.entries.find_by(|known| match (**known).cmp(start) {
            Ordering::Equal if inclusive => Ordering::Greater,
            Ordering::Equal => Ordering::Less,
            other => other,
        });
        let (Ok(place) | Err(place)) = before;
        self.entries.range(&place)
    }

    /// Adds an entry at the place where its key is missing.
    pub(super) fn insert(&mut self, place: &TreePath, bulk: BulkAfter, entry: Entry) {
        self.digest = self.digest.wrapping_add(entry.digest(bulk));
        self.footprint += footprint(&entry);
        self.of_groups += of_groups(&entry);
        self.due.change(&entry.key, 0, entry.expires);
        self.schedule_fields(&entry.key, [0; 2], entry.first_of_fields());
        self.names.add(&entry.key);
        self.entries.insert(place, entry);
    }

    /// Changes an entry.
    pub(super) fn update<R>(
        &mut self,
        place: &TreePath,
        bulk: BulkAfter,
        change: impl FnOnce(&mut Entry) -> R,
    ) -> R {
        let mut moved = None;
        let result = self.entries.update(place, |entry| {
            let old = (entry.expires, entry.first_of_fields());
            self.digest = self.digest.wrapping_sub(entry.digest(bulk));
            self.footprint -= footprint(entry);
            self.of_groups -= of_groups(entry);
            let result = change(entry);
            self.digest = self.digest.wrapping_add(entry.digest(bulk));
            self.footprint += footprint(entry);
            self.of_groups += of_groups(entry);
            let new = (entry.expires, entry.first_of_fields());
            if new != old {
                moved = Some((entry.key.clone(), old, new));
            }
            result
        });
        if let Some((key, old, new)) = moved {
            self.due.change(&key, old.0, new.0);
            self.schedule_fields(&key, old.1, new.1);
        }
        result
    }

    pub(super) fn remove(&mut self, place: &TreePath, bulk: BulkAfter) -> Entry {
        let entry = self.entries.remove(place);
        self.names.remove(&entry.key);
        self.due.change(&entry.key, entry.expires, 0);
        self.schedule_fields(&entry.key, entry.first_of_fields(), [0; 2]);
        self.digest = self.digest.wrapping_sub(entry.digest(bulk));
        self.footprint -= footprint(&entry);
        self.of_groups -= of_groups(&entry);
        entry
    }

    /// Schedules a hash by other first deadlines of its fields.
    fn schedule_fields(&mut self, key: &ShortBytes, old: [u64; 2], new: [u64; 2]) {
        for (old, new) in old.into_iter().zip(new).filter(|(old, new)| old != new) {
            self.hashes_due.change(key, old, new);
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

/// Frees a value that was taken out.
pub(super) fn forget(value: Value) {
    if value.len() > LARGE_VALUE {
        free(value);
    }
}

/// Frees it on another thread; if there can be none, here.
fn free(large: impl Send + 'static) {
    type Large = Box<dyn Send>;
    static THREAD: LazyLock<Option<Sender<Large>>> = LazyLock::new(|| {
        let (sender, receiver) = channel::<Large>();
        let thread = std::thread::Builder::new().name("free".into());
        let thread = thread.spawn(move || receiver.into_iter().for_each(drop));
        thread.ok().map(|_| sender)
    });
    if let Some(thread) = &*THREAD {
        // The thread never ends.
        let _ = thread.send(Box::new(large));
    }
}

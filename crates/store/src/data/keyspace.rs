//! The databases, and what every change of a key brings along: a new version, an event, and a line
//! in the history.

mod copies;
mod database;
mod databases;
#[cfg(test)]
mod deadline_tests;
mod entry;
mod expiry;
mod fields;
mod journal;
mod key;
mod leaves;
mod marker_tree;
mod markers;
mod memory;
mod names;
mod savepoint;
mod slots;
mod time;

use std::sync::atomic::{AtomicU8, Ordering};

use electrode_vr::Context;

use super::allocated::Allocated;
use super::clocks::Clocks;
use super::defrag::{Pass, Relocate};
use super::history::Recent;
use super::measured::Measured;
use super::tree::{Row as _, SortKey, TOGETHER, Together, Tree, TreePath};
use super::value::{
    Bytes, Chunked, Kind, STRING_IN_ROW, SharedOp, Text, Value, ValueRef, hash_pair,
};
use crate::commands::Failure;
use crate::watch::Events;

pub(crate) use database::Database;
use database::{Terms, forget};
use databases::Databases;
pub(crate) use entry::{BulkAfter, Entry, EntryRow, OwnedEntry};
use expiry::Added;
pub(crate) use fields::FIELDS_EXPIRED;
pub(crate) use journal::Step;
use names::Names;
pub(crate) use names::first_of_slot;
use slots::Slots;

/// The database in which the store's front keeps its own keys. Clients' databases have the numbers
/// below it. It causes no events, and doesn't count for the quota.
pub(crate) const INTERNAL: u8 = 16;

/// So many keys of one command are enough to wait for memory together. [`Keyspace::for_each_entry`] needs no prefetch for them.
pub(crate) const MANY_KEYS: usize = 16;

/// All keys. Clones share them. Methods that take a key use the selected database.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Keyspace {
    databases: Databases,
    selected: Selected,
    /// Number of changes of any key in any database; the next version.
    changes: u64,
    /// The last op's time.
    clocks: Clocks,
    highest_time: time::HighestTime,
    pub(crate) bulk: BulkAfter,
    added: Added,
    pub(crate) level: OpLevel,
    /// Whether an op of level 5 has changed the [estimate](Keyspace::estimate) for good.
    pub(crate) counts_packed: bool,
    /// Level 7, once an op or the measurements have shown it. A snapshot has no flag for it, since 0.6.0's `export` would
    /// refuse that.
    estimate_level: OpLevel,
    /// The measurements in the internal database, which correct the estimate from level 6 on.
    pub(crate) measured: Option<Measured>,
    /// The most by which the estimate has been below that of the primary's last measurement, at the end of an op. `None`
    /// before the first measurement.
    pub(crate) fallen: Option<u64>,
    /// The same at the end of the present op's commands. It is no state, since a script's effects have other commands.
    fallen_in_op: u64,
    /// Whether the internal database has an importer's position.
    pub(crate) is_following: bool,
    pub(crate) read_only: ReadOnly,
    slots: Slots,
    /// What the present op has done, for those who watch.
    pub(crate) events: Events,
    /// What it has changed in database 0, for those who ask later.
    pub(crate) recent: Recent,
    pub(crate) op: SharedOp,
    pub(crate) copies: copies::Copies,
    /// Its references are the clones.
    clones: triomphe::Arc<()>,
}

/// The number of the selected database. It is no part of the state: any two are equal.
#[derive(Debug, Default)]
struct Selected(AtomicU8);

impl Clone for Selected {
    fn clone(&self) -> Selected {
        Selected(self.0.load(Ordering::Relaxed).into())
    }
}

impl PartialEq for Selected {
    fn eq(&self, _: &Selected) -> bool {
        true
    }
}

/// The feature level of the present op. Each op sets it, so any two are equal.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OpLevel(pub(crate) u32);

impl PartialEq for OpLevel {
    fn eq(&self, _: &OpLevel) -> bool {
        true
    }
}

/// The setting `read-only`. It follows from the settings and the op's level, so any two are equal.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ReadOnly {
    pub(crate) is_set: bool,
    /// Whether the present op obeys it. A cluster's catalog can bring it to a group of an earlier level.
    pub(crate) applies: bool,
}

impl PartialEq for ReadOnly {
    fn eq(&self, _: &ReadOnly) -> bool {
        true
    }
}

/// The events of an entry that has expired by this time; none if it hasn't.
#[inline]
fn events_of_expiry(entry: &Entry<'_>, time: Clocks) -> &'static [&'static str] {
    if !entry.has_expired(time) {
        &[]
    } else if time.has_passed(entry.expires) {
        &["expired"]
    } else {
        &[FIELDS_EXPIRED, "del"]
    }
}

/// The digest of the databases that have keys, from the number and the digest of each.
pub(crate) fn digest_of_databases(digests: impl Iterator<Item = (u8, u64)>) -> u64 {
    let terms = digests.map(|(db, digest)| match db {
        0 => digest,
        _ => hash_pair(digest, &[db]),
    });
    terms.fold(0, u64::wrapping_add)
}

fn expiring_fields(value: ValueRef<'_>) -> usize {
    value.deadlines().map_or(0, |it| it.by_field().len())
}

/// Clients' keys count, as they do for the quota.
impl Allocated for Keyspace {
    fn allocated(&self) -> usize {
        let public = self.databases().filter(|(db, _)| *db != INTERNAL);
        public.map(|(_, database)| database.allocated()).sum()
    }
}

impl Relocate for Keyspace {
    fn relocate(&mut self, pass: &mut Pass) {
        self.databases.relocate(pass);
    }
}

impl Keyspace {
    /// An op begins in database 0: time goes on, and some keys and fields that have expired are removed.
    pub(crate) fn begin(&mut self, context: &Context) {
        self.clocks = self.clocks.at_op(context);
        self.highest_time = time::HighestTime(context.time.0);
        if self.changes < context.floor {
            // The group was restored. The old one may have issued the next versions already.
            self.changes = context.floor;
            self.recent.cleared(self.changes);
        }
        if context.level >= crate::level::SETTINGS {
            self.bulk.0.get_or_insert(self.changes);
        }
        self.counts_packed |= context.level >= crate::level::FINGERPRINTS;
        self.added = Added::default();
        self.read_only.applies = self.read_only.is_set && context.level >= crate::level::MEASURED;
        if !self.has_one_estimate() && context.level >= crate::level::SAFE_DEFAULTS {
            self.begin_one_estimate();
        }
        self.level = OpLevel(context.level);
        if context.restore_floor != 0 && self.table().is_some() {
            self.check_restored(context.restore_floor);
        }
        if context.downtime_ms > 0 {
            self.count_downtime(context.downtime_ms);
        }
        self.sweep();
        self.follow_correction(context);
    }

    /// Starts or ends the commands of an importer.
    pub(crate) fn set_importing(&mut self, is_importing: bool) {
        self.clocks.is_importing = is_importing;
    }

    /// The error if the present command may not change clients' keys.
    #[inline]
    pub(crate) fn write_refusal(&self) -> Option<&'static str> {
        match self.read_only.applies {
            true => Some(crate::settings::WRITES_REFUSED),
            false => {
                (self.is_following && !self.clocks.is_importing).then_some(crate::follow::READ_ONLY)
            }
        }
    }

    /// Selects a database, up to [`INTERNAL`]. A clone starts with the same one, and then has its own
    /// selection: threads that select need a clone each.
    pub(crate) fn select(&self, db: u8) {
        assert!(db <= INTERNAL, "there is no database {db}");
        self.selected.0.store(db, Ordering::Relaxed);
    }

    pub(crate) fn selected(&self) -> u8 {
        self.selected.0.load(Ordering::Relaxed)
    }

    /// Does something in another database.
    pub(crate) fn within<R>(&mut self, db: u8, work: impl FnOnce(&mut Keyspace) -> R) -> R {
        let before = self.selected();
        self.select(db);
        let result = work(self);
        self.select(before);
        result
    }

    /// A database, whichever is selected.
    pub(crate) fn database(&self, db: u8) -> &Database {
        self.databases.get(db)
    }

    /// The databases that have keys, [`INTERNAL`] included, with their numbers.
    pub(crate) fn databases(&self) -> impl Iterator<Item = (u8, &Database)> {
        self.databases.iter()
    }

    fn current(&self) -> &Database {
        self.databases.get(self.selected())
    }

    /// The bytes that count for the quota: those of clients' keys in a snapshot.
    pub(crate) fn used_bytes(&self) -> u64 {
        let public = self.databases().filter(|(db, _)| *db != INTERNAL);
        public.map(|(_, database)| database.entries().bytes()).sum()
    }

    #[inline(always)]
    fn terms(&self) -> Terms {
        Terms {
            bulk: self.bulk,
            has_earlier: !self.has_one_estimate(),
        }
    }

    pub(crate) fn has_clones(&self) -> bool {
        !self.clones.is_unique()
    }

    /// It counts as a clone for as long as this exists.
    pub(crate) fn clone_token(&self) -> triomphe::Arc<()> {
        self.clones.clone()
    }

    /// The last op's time, in milliseconds since 1970.
    pub(crate) fn now(&self) -> u64 {
        self.clocks.wall
    }

    /// The last op's time on both clocks.
    pub(crate) fn clocks(&self) -> Clocks {
        self.clocks
    }

    /// Whether a key or a field of any database has a deadline.
    pub(crate) fn has_deadlines(&self) -> bool {
        self.databases()
            .any(|(_, database)| database.has_deadlines())
    }

    /// The milliseconds from a time until the first key or field of any database has expired; 0 if one has.
    pub(crate) fn next_deadline_in(&self, time: Clocks) -> Option<u64> {
        let left = |deadline| match time.has_passed(deadline) {
            true => 0,
            false => time.left(deadline) + 1,
        };
        let databases = self
            .databases()
            .filter(|(_, database)| database.has_deadlines());
        let deadlines = databases.flat_map(|(_, database)| {
            let of_fields = database.hashes_due().first().map(|(expires, _)| expires);
            database.first_deadlines().chain(of_fields)
        });
        deadlines.map(left).min()
    }

    /// Number of keys. Keys that have expired count until they are removed.
    pub(crate) fn len(&self) -> usize {
        self.entries().len()
            - if self.selected() == 0 {
                self.hidden_keys()
            } else {
                0
            }
    }

    pub(crate) fn entries(&self) -> &Tree<EntryRow> {
        self.current().entries()
    }

    /// The keys by their hashes. Some may have expired.
    pub(crate) fn names(&self) -> Names<'_> {
        self.current().names()
    }

    /// What differs if the states do: a digest of all databases, the number of changes, and the time.
    pub(crate) fn state(&self) -> (u64, u64, Clocks) {
        let digests = self.databases().map(|(db, it)| (db, it.digest()));
        (digest_of_databases(digests), self.changes, self.clocks)
    }

    /// Number of changes so far, which is the version of the key that changed last.
    pub(crate) fn changes(&self) -> u64 {
        self.changes
    }

    /// A key that exists.
    pub(crate) fn entry(&self, key: &[u8]) -> Option<Entry<'_>> {
        let entry = self.current().entry(key, self.clocks)?;
        (!self.is_hidden(self.selected(), key)).then_some(entry)
    }

    /// Gives `visit` the same for each of these keys, in their order. Returns the number of those that exist.
    pub(crate) fn for_each_entry(
        &self,
        keys: &[&[u8]],
        mut visit: impl FnMut(Option<Entry<'_>>) -> Result<(), Failure>,
    ) -> Result<usize, Failure> {
        let mut found = 0;
        let mut visit = |entry: Option<Entry<'_>>| {
            found += usize::from(entry.is_some());
            visit(entry)
        };
        if keys.len() < MANY_KEYS {
            keys.iter().try_for_each(|key| visit(self.entry(key)))?;
            return Ok(found);
        }
        for keys in keys.chunks(keys.len().div_ceil(keys.len().div_ceil(TOGETHER))) {
            let sorted: Together<_> = keys.iter().map(|key| SortKey::of(key)).collect();
            for (key, row) in keys.iter().zip(self.entries().lookup_together(&sorted)) {
                visit(row.map(EntryRow::read).filter(|entry| {
                    !entry.has_expired(self.clocks) && !self.is_hidden(self.selected(), key)
                }))?;
            }
        }
        Ok(found)
    }

    /// The value of a key, if it exists and has this type.
    pub(crate) fn read<T: Kind>(&self, key: &[u8]) -> Result<Option<T::Ref<'_>>, Failure> {
        match self.entry(key) {
            None => Ok(None),
            Some(entry) => T::of(entry.value).map(Some).ok_or(Failure::WRONG_TYPE),
        }
    }

    /// A key's string, if it exists and has this type.
    #[inline]
    pub(crate) fn text(&self, key: &[u8]) -> Result<Option<Text<'_>>, Failure> {
        let text = self
            .entry(key)
            .map(|entry| entry.value.text().ok_or(Failure::WRONG_TYPE));
        text.transpose()
    }

    /// A key's version; 0 if it doesn't exist.
    pub(crate) fn version(&self, key: &[u8]) -> u64 {
        self.entry(key).map_or(0, |entry| entry.version)
    }

    /// Whether a key has this version still. A field that has expired is a change, also before its removal.
    pub(crate) fn is_unchanged(&self, key: &[u8], version: u64) -> bool {
        self.version(key) == version && !self.has_expired_fields(key)
    }

    /// Whether a key exists as of the last op, but it or one of its fields has expired by a later time.
    pub(crate) fn expires_before(&self, key: &[u8], time: Clocks) -> bool {
        let entry = self.entry(key);
        entry.is_some_and(|entry| time.has_passed(entry.expires) || entry.has_field_due(time))
    }

    /// Whether a key or a field of any database expires before a time.
    pub(crate) fn any_expires_before(&self, time: Clocks) -> bool {
        self.next_deadline_in(time) == Some(0)
    }

    /// The keys from one on, in the order of their bytes.
    pub(crate) fn range(&self, start: &[u8], inclusive: bool) -> impl Iterator<Item = Entry<'_>> {
        let entries = self.current().range(start, inclusive);
        entries.filter(|it| !it.has_expired(self.clocks) && !self.hides(self.selected(), it.key))
    }

    /// Number of keys with this prefix, counted as [`Keyspace::len`] does.
    pub(crate) fn count_prefix(&self, prefix: &[u8]) -> usize {
        let count = self.current().positions_with(prefix).len();
        if self.hidden_keys() == 0 {
            return count;
        }
        let entries = self.current().range(prefix, true).take(count);
        entries
            .filter(|it| !self.hides(self.selected(), it.key))
            .count()
    }

    /// Reports a change of a key, as the present command's event or as another one.
    pub(crate) fn notify(&mut self, event: Option<&'static str>, key: &[u8]) {
        let db = self.selected();
        if db != INTERNAL && !self.is_hidden(db, key) {
            self.events.changed(db, event, key);
        }
    }

    /// Makes changes without their events, which the caller reports in another order.
    pub(crate) fn quietly<R>(&mut self, work: impl FnOnce(&mut Keyspace) -> R) -> R {
        self.events.muted = true;
        let result = work(self);
        self.events.muted = false;
        result
    }

    /// Sets a key's value and when it expires (0: never).
    pub(crate) fn put(&mut self, key: &[u8], value: Value, expires: u64) {
        self.added.fields += expiring_fields(value.view());
        self.put_at(&self.current().place(key), key, value.view(), expires);
    }

    /// The same for a string. Freeing a long old one would wait for memory, so it is overwritten if it can be.
    pub(crate) fn put_string(&mut self, key: &[u8], bytes: &[u8], expires: u64) {
        let place = self.current().place(key);
        if bytes.len() <= STRING_IN_ROW {
            return self.put_at(&place, key, ValueRef::of(bytes), expires);
        }
        let (place, shared) = match (place, self.op.share(bytes)) {
            (Ok(place), None) => return self.assign_at(&place, key, bytes, expires),
            other => other,
        };
        let value = Value::String(shared.unwrap_or_else(|| bytes.into()));
        self.put_at(&place, key, value.view(), expires);
    }

    fn assign_at(&mut self, place: &TreePath, key: &[u8], bytes: &[u8], expires: u64) {
        self.changes += 1;
        let (db, version) = (self.selected(), self.changes);
        let ended = self.databases.update(db, place, self.terms(), |entry| {
            let ended = events_of_expiry(
                &Entry::new(key, entry.value.view(), entry.expires, entry.version),
                self.clocks,
            );
            match &mut entry.value {
                Value::String(own) => own.assign(bytes),
                other => forget(std::mem::replace(other, Value::String(bytes.into()))),
            }
            (entry.expires, entry.version) = (expires, version);
            self.recent.changed(db, version, key, entry.value.view());
            ended
        });
        self.report_put(key, expires, Some(ended));
    }

    /// Replaces a string with what `make` makes of it, with one look-up. The key keeps its deadline.
    pub(crate) fn update_string<R>(
        &mut self,
        key: &[u8],
        make: impl FnOnce(Option<Text<'_>>) -> Result<(Bytes, R), Failure>,
    ) -> Result<R, Failure> {
        let place = self.current().place(key);
        let entry = place.ok().map(|place| self.entries().item(&place));
        let entry = entry.filter(|entry| !entry.has_expired(self.clocks));
        let (new, result) = match entry.map(|entry| entry.value) {
            None => make(None)?,
            Some(old) => make(Some(old.text().ok_or(Failure::WRONG_TYPE)?))?,
        };
        let expires = entry.map_or(0, |entry| entry.expires);
        self.put_at(&place, key, Value::String(new).view(), expires);
        Ok(result)
    }

    /// Changes an existing string that is held in chunks.
    pub(crate) fn change_chunks(&mut self, key: &[u8], change: impl FnOnce(&mut Chunked)) {
        let place = self.current().place(key).expect("the key exists");
        self.changes += 1;
        let (db, version) = (self.selected(), self.changes);
        self.databases.update(db, &place, self.terms(), |entry| {
            let Value::Chunked(chunked) = &mut entry.value else {
                unreachable!("the form was checked");
            };
            change(chunked);
            entry.version = version;
            self.recent.changed(db, version, key, entry.value.view());
        });
        self.notify(None, key);
    }

    fn put_at(
        &mut self,
        place: &Result<TreePath, TreePath>,
        key: &[u8],
        value: ValueRef<'_>,
        expires: u64,
    ) {
        self.changes += 1;
        let (db, version, mut replaced) = (self.selected(), self.changes, None);
        self.recent.changed(db, version, key, value);
        let entry = Entry::new(key, value, expires, version);
        self.databases.put(db, place, self.terms(), entry, |old| {
            replaced = Some(events_of_expiry(old, self.clocks))
        });
        self.report_put(key, expires, replaced);
    }

    /// `replaced`: the key had an entry, with these events of its expiry.
    fn report_put(&mut self, key: &[u8], expires: u64, replaced: Option<&[&'static str]>) {
        let db = self.selected();
        self.added.keys += usize::from(expires != 0);
        for event in replaced.unwrap_or_default() {
            self.notify(Some(event), key);
        }
        if replaced.is_none_or(|ended| !ended.is_empty()) {
            self.events.created(db, key);
            self.notify(Some("new"), key);
        }
        self.notify(None, key);
    }

    /// Adds an entry to a database as it is; false if there is one with the same key.
    pub(crate) fn add(&mut self, db: u8, entry: Entry<'_>) -> bool {
        let place = self.databases.get(db).place(&entry.key.whole());
        if self.databases.get(db).entries().is_empty() {
            self.sort_in_background();
            self.databases.markers_mut(db).begin_loading();
        }
        if place.is_err() {
            self.databases.put(db, &place, self.terms(), entry, |_| {});
        }
        place.is_err()
    }

    /// Has other threads do the long work of [`Keyspace::end_loading`]. Returns whether that is done.
    pub(crate) fn sort_in_background(&self) -> bool {
        let sorts = |(_, it): &(u8, &Database)| !it.markers().sort_in_background();
        self.databases().filter(sorts).count() == 0
    }

    /// The databases have all their entries of a snapshot. Without this, the first command that needs the index for SCAN completes it.
    pub(crate) fn end_loading(&mut self) {
        let numbers: Vec<_> = self.databases().map(|(db, _)| db).collect();
        for db in numbers {
            self.databases.markers_mut(db).sort();
        }
    }

    /// Sets the number of changes and the time.
    pub(crate) fn set_clocks(&mut self, changes: u64, clocks: Clocks) {
        (self.changes, self.clocks) = (changes, clocks);
    }

    /// Changes a value of this type; a missing one begins empty, and one that has become empty is
    /// removed. If `change` returns an error, it must not have changed anything.
    pub(crate) fn change<T: Kind, R>(
        &mut self,
        key: &[u8],
        change: impl FnOnce(&mut T) -> R,
    ) -> Result<R, Failure> {
        self.maybe_change(key, |value| (change(value), true))
    }

    /// The same for a change that returns the number of elements that it has changed, which may be none.
    pub(crate) fn change_some<T: Kind>(
        &mut self,
        key: &[u8],
        change: impl FnOnce(&mut T) -> usize,
    ) -> Result<usize, Failure> {
        self.maybe_change(key, |value| {
            let count = change(value);
            (count, count > 0)
        })
    }

    /// The same for a change that also returns whether it has edited the value. From level 7 on, that raises the key's
    /// version. Earlier levels compare only the digests, and a client can choose elements that leave a digest as it is.
    pub(crate) fn maybe_change<T: Kind, R>(
        &mut self,
        key: &[u8],
        change: impl FnOnce(&mut T) -> (R, bool),
    ) -> Result<R, Failure> {
        let Ok(place) = self.current().place(key) else {
            return Ok(self.create(key, change).0);
        };
        let entry = self.entries().item(&place);
        if entry.has_expired(self.clocks) {
            self.remove_expired(&place, key);
            return Ok(self.create(key, change).0);
        }
        if T::of(entry.value).is_none() {
            return Err(Failure::WRONG_TYPE);
        }
        let (content, fields) = (entry.value.digest(), expiring_fields(entry.value));
        let (db, version) = (self.selected(), self.changes + 1);
        let is_hidden = self.is_hidden(db, key);
        let counts_edits = self.level.0 >= crate::level::SAFE_DEFAULTS;
        let (result, has_changed, is_empty) =
            self.databases.update(db, &place, self.terms(), |entry| {
                let value = T::of_mut(&mut entry.value).expect("the type was checked");
                let (result, is_edited) = change(value);
                let value = entry.value.view();
                self.added.fields += expiring_fields(value).saturating_sub(fields);
                debug_assert!(
                    is_edited || value.digest() == content,
                    "an edit wasn't reported"
                );
                let has_changed = is_edited && counts_edits || value.digest() != content;
                if has_changed {
                    entry.version = version;
                }
                if has_changed && !is_hidden {
                    self.recent.changed(db, version, key, value);
                }
                (result, has_changed, value.len() == 0)
            });
        if has_changed {
            self.changes = version;
        }
        if has_changed || self.events.reports_always() {
            self.notify(None, key);
        }
        if is_empty {
            // The change may have split its leaf.
            let place = self.current().place(key).expect("the key exists");
            self.remove_at(&place, key, "del");
        }
        Ok(result)
    }

    /// Changes an existing value in a way that no watcher cares about: it keeps its version, and there is
    /// no event.
    pub(crate) fn annotate<T: Kind>(&mut self, key: &[u8], change: impl FnOnce(&mut T)) {
        let Ok(place) = self.current().place(key) else {
            return;
        };
        self.changes += 1;
        self.databases
            .update(self.selected(), &place, self.terms(), |entry| {
                T::of_mut(&mut entry.value).map(change);
            });
    }

    fn create<T: Kind, R>(&mut self, key: &[u8], change: impl FnOnce(&mut T) -> R) -> R {
        let mut value = T::default();
        let result = change(&mut value);
        let value = value.into_value();
        if value.len() > 0 {
            self.put(key, value, 0);
        }
        result
    }

    /// Sets when an existing key expires (0: never).
    pub(crate) fn expire(&mut self, key: &[u8], expires: u64) {
        let Ok(place) = self.current().place(key) else {
            return;
        };
        self.changes += 1;
        self.added.keys += usize::from(expires != 0);
        let (db, version) = (self.selected(), self.changes);
        self.databases.update(db, &place, self.terms(), |entry| {
            entry.expires = expires;
            entry.version = version;
        });
        self.notify(Some(if expires == 0 { "persist" } else { "expire" }), key);
    }

    /// Removes a key; false if it doesn't exist.
    pub(crate) fn remove(&mut self, key: &[u8]) -> bool {
        let Ok(place) = self.current().place(key) else {
            return false;
        };
        let entry = self.entries().item(&place);
        let exists = !entry.has_expired(self.clocks);
        if exists {
            self.remove_at(&place, key, "del");
        }
        exists
    }

    /// Evicts a key if it has this version. False: it hasn't, or it has expired, and was removed as that.
    pub(crate) fn evict(&mut self, key: &[u8], version: u64) -> bool {
        let Ok(place) = self.current().place(key) else {
            return false;
        };
        let entry = self.entries().item(&place);
        let exists = !entry.has_expired(self.clocks);
        let is_same = entry.version == version && !self.is_arriving(key);
        if is_same && exists {
            self.remove_at(&place, key, "evicted");
        } else if is_same {
            self.remove_expired(&place, key);
        }
        is_same && exists
    }

    /// Removes a key because the command takes all its elements.
    pub(crate) fn remove_emptied(&mut self, key: &[u8]) {
        self.notify(None, key);
        self.remove(key);
    }

    /// Removes an entry that has expired.
    fn remove_expired(&mut self, place: &TreePath, key: &[u8]) {
        let entry = self.entries().item(place);
        let events = events_of_expiry(&entry, self.clocks);
        let (last, first) = events.split_last().expect("it has expired");
        first.iter().for_each(|event| self.notify(Some(event), key));
        self.remove_at(place, key, last);
    }

    /// Removes an entry, also if it has expired.
    fn remove_at(&mut self, place: &TreePath, key: &[u8], event: &'static str) {
        self.changes += 1;
        let db = self.selected();
        self.databases.remove(db, place, self.terms(), key);
        self.notify(Some(event), key);
        if !self.is_hidden(db, key) {
            self.recent.removed(db, self.changes, key);
        }
    }

    /// Removes every key of the selected database.
    pub(crate) fn clear(&mut self) {
        let db = self.selected();
        self.empty(db);
        if db != INTERNAL {
            self.events.flushed(Some(db));
        }
    }

    /// Removes every key of clients' databases.
    pub(crate) fn clear_all(&mut self) {
        (0..INTERNAL).for_each(|db| self.empty(db));
        self.events.flushed(None);
    }

    fn empty(&mut self, db: u8) {
        if !self.database(db).entries().is_empty() {
            self.changes += 1;
            let empty = self.database(db).emptied();
            self.replace(db, empty).discard();
        }
        if db == 0 && self.table().is_some() {
            self.fail_import();
        }
    }

    /// Swaps the keys of two of the clients' databases. Each key keeps its version.
    pub(crate) fn swap(&mut self, one: u8, other: u8) {
        let is_empty = |db| self.database(db).entries().is_empty();
        if one == other || is_empty(one) && is_empty(other) {
            return;
        }
        self.changes += 1;
        if one == 0 || other == 0 {
            self.recent.cleared(self.changes);
        }
        self.databases.swap(one, other);
        self.events.flushed(Some(one));
        self.events.flushed(Some(other));
        if self.level.0 >= crate::level::SAFE_DEFAULTS {
            for db in [one, other] {
                self.within(INTERNAL, |space| space.put_string(&swap_mark(db), b"", 0));
            }
        }
    }

    /// The version that the selected database's last swap has given to all of its keys, for WATCH. Their own
    /// versions don't show a swap that was undone, and an absent key has none.
    pub(crate) fn swap_version(&self) -> u64 {
        let mark = self.database(INTERNAL).stored(&swap_mark(self.selected()));
        mark.map_or(0, |entry| entry.version)
    }

    fn replace(&mut self, db: u8, database: Database) -> Database {
        if db == 0 {
            self.recent.cleared(self.changes);
        }
        self.databases.replace(db, database)
    }

    /// Frees this clone. A large store is freed by another thread, unless most of it is shared.
    pub(crate) fn discard(self) {
        self.databases.discard();
    }
}

/// The internal key that a swap of this database sets.
fn swap_mark(db: u8) -> [u8; 5] {
    [b's', b'w', b'a', b'p', db]
}

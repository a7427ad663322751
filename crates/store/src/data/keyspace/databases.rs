//! All databases, and the undo log of a transaction. Every change of a key passes here.

use std::sync::{Arc, LazyLock};

use super::INTERNAL;
use super::database::{Database, Terms, forget_version};
use super::entry::{Entry, OwnedEntry};
use super::journal::{Journal, Step};
use super::markers::Markers;
use crate::data::defrag::{Pass, Relocate};
use crate::data::tree::TreePath;
use crate::data::value::{Hash, Kind as _, ShortBytes, Value, ValueRef};

/// After so many keys an undo log takes a snapshot instead. A collection that the log shares is copied in part
/// at each change, and the log would keep every copy.
const UNDONE_KEYS: usize = 256;

/// Clones share the keys.
#[derive(Clone, Debug, Default)]
pub(super) struct Databases {
    first: Database,
    /// From database 1 on; `None` until one of them is written.
    others: Option<Arc<[Database; INTERNAL as usize]>>,
    /// A bit for each database that may have keys.
    written: u32,
    undo: UndoLog,
    pub(super) journal: Journal,
}

/// What leads back to the start of a transaction. A clone has none.
#[derive(Debug, Default)]
struct UndoLog {
    /// While it records: the store's number of changes at the start.
    since: Option<u64>,
    /// Keys with their databases and their earlier entries, in the order of the changes.
    keys: Vec<(u8, ShortBytes, Option<OwnedEntry>)>,
    /// The databases after those changes. No later change is recorded.
    snapshot: Option<Box<Databases>>,
}

impl Clone for UndoLog {
    fn clone(&self) -> UndoLog {
        UndoLog::default()
    }
}

impl PartialEq for Databases {
    fn eq(&self, other: &Databases) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Relocate for Databases {
    fn relocate(&mut self, pass: &mut Pass) {
        let others = self
            .others
            .as_mut()
            .and_then(Arc::get_mut)
            .map_or(&mut [][..], |others| others);
        pass.each(1 + others.len(), &mut |pass, db| match db {
            0 => self.first.relocate(pass),
            _ => others[db - 1].relocate(pass),
        });
    }
}

impl Databases {
    #[inline]
    pub(super) fn get(&self, db: u8) -> &Database {
        static EMPTY: LazyLock<Database> = LazyLock::new(Database::default);
        match (db, &self.others) {
            (0, _) => &self.first,
            (_, Some(others)) => &others[usize::from(db) - 1],
            (_, None) => &EMPTY,
        }
    }

    #[inline(always)]
    fn get_mut(&mut self, db: u8) -> &mut Database {
        self.written |= 1 << db;
        match db {
            0 => &mut self.first,
            _ => self.other_mut(db),
        }
    }

    /// Apart, since the 16 databases that it may copy make a large stack frame.
    #[inline(never)]
    fn other_mut(&mut self, db: u8) -> &mut Database {
        &mut Arc::make_mut(self.others.get_or_insert_default())[usize::from(db) - 1]
    }

    pub(super) fn markers_mut(&mut self, db: u8) -> &mut Markers {
        self.get_mut(db).markers_mut()
    }

    /// Those that have keys.
    #[inline]
    pub(super) fn iter(&self) -> impl Iterator<Item = (u8, &Database)> {
        let mut left = self.written;
        let numbers = std::iter::from_fn(move || {
            let db = (left != 0).then(|| left.trailing_zeros().to_le_bytes()[0])?;
            left &= left - 1;
            Some(db)
        });
        (numbers.map(|db| (db, self.get(db))))
            .filter(|(_, database)| !database.entries().is_empty())
    }

    /// As [`Database::overwrite`] for a key that was found, and as [`Database::insert`] for another.
    #[inline]
    pub(super) fn put(
        &mut self,
        db: u8,
        place: &Result<TreePath, TreePath>,
        terms: Terms,
        entry: Entry<'_>,
        inspect: impl FnOnce(&Entry<'_>),
    ) {
        // Callers borrow the settings and users in the internal database as text.
        let text = Hash::of(entry.value)
            .filter(|_| db == INTERNAL)
            .map(|hash| hash.with_text());
        let entry = Entry {
            value: text
                .as_ref()
                .map_or(entry.value, |hash| ValueRef::Hash(hash.view())),
            ..entry
        };
        match place {
            Ok(place) => {
                self.record_at(db, place);
                self.get_mut(db).overwrite(place, terms, entry, inspect);
            }
            Err(place) => {
                if self.undo.since.is_some() {
                    self.record(db, (*entry.key.whole()).into(), None);
                }
                if self.journal.0.is_some() {
                    self.note_key(db, (*entry.key.whole()).into(), None);
                }
                self.get_mut(db).insert(place, terms, entry);
            }
        }
    }

    /// As [`Database::update`].
    #[inline]
    pub(super) fn update<R>(
        &mut self,
        db: u8,
        place: &TreePath,
        terms: Terms,
        change: impl FnOnce(&mut OwnedEntry<()>) -> R,
    ) -> R {
        self.record_at(db, place);
        let (mut change, mut result) = (Some(change), None);
        self.get_mut(db).update(place, terms, &mut |entry| {
            result = change.take().map(|change| change(entry))
        });
        result.expect("the entry was changed")
    }

    /// As [`Database::remove`].
    pub(super) fn remove(&mut self, db: u8, place: &TreePath, terms: Terms, key: &[u8]) {
        self.record_at(db, place);
        self.get_mut(db).remove(place, terms, key);
    }

    /// Replaces a key's value by an equal one. That is no change, so nothing records it.
    pub(super) fn exchange(&mut self, db: u8, key: &[u8], terms: Terms, mut value: Value) {
        let database = self.get_mut(db);
        let place = database.place(key).expect("the key exists");
        database.update(&place, terms, &mut |entry| {
            std::mem::swap(&mut entry.value, &mut value)
        });
    }

    /// Replaces a whole database, and returns the old one.
    pub(super) fn replace(&mut self, db: u8, database: Database) -> Database {
        self.record_all();
        let pair = |it: &Databases| Box::new([it.get(db).clone(), database.clone()]);
        self.note(|it| Some(Step::Database(db, pair(it))));
        std::mem::replace(self.get_mut(db), database)
    }

    pub(super) fn swap(&mut self, one: u8, other: u8) {
        self.record_all();
        self.note(|_| Some(Step::Swap(one, other)));
        let moved = std::mem::take(self.get_mut(one));
        *self.get_mut(one) = std::mem::replace(self.get_mut(other), moved);
    }

    /// As [`Database::reorder`], for database 0.
    pub(super) fn reorder(&mut self, by_slots: bool) {
        self.record_all();
        self.first.reorder(by_slots);
    }

    #[inline]
    fn record_at(&mut self, db: u8, place: &TreePath) {
        if self.journal.0.is_some() {
            self.note_at(db, place);
        }
        if let Some(since) = self.undo.since {
            let entry = self.get(db).entries().item(place);
            // A later version was made by this transaction, so the key is in the log.
            if entry.version <= since {
                let entry = entry.owned();
                self.record(db, entry.key.clone(), Some(entry));
            }
        }
    }

    fn record(&mut self, db: u8, key: ShortBytes, earlier: Option<OwnedEntry>) {
        match self.undo.keys.len() < UNDONE_KEYS {
            true => self.undo.keys.push((db, key, earlier)),
            false => self.record_all(),
        }
    }

    fn record_all(&mut self) {
        if self.undo.since.take().is_some() {
            self.undo.snapshot = Some(Box::new(self.clone()));
        }
    }

    /// Records what undoes the changes after so many.
    pub(super) fn begin_undo(&mut self, changes: u64) {
        self.undo.since = Some(changes);
    }

    /// Keeps those changes.
    pub(super) fn commit(&mut self) {
        self.undo.since = None;
        self.undo
            .snapshot
            .take()
            .into_iter()
            .for_each(|it| it.discard());
        let earlier = self.undo.keys.drain(..).filter_map(|(_, _, entry)| entry);
        earlier.for_each(|entry| forget_version(entry.value));
    }

    /// Undoes them.
    pub(super) fn roll_back(&mut self, terms: Terms) {
        let UndoLog { keys, snapshot, .. } = std::mem::take(&mut self.undo);
        let undone = snapshot.map(|snapshot| std::mem::replace(self, *snapshot));
        for (db, key, earlier) in keys.into_iter().rev() {
            let database = self.get_mut(db);
            if let Ok(place) = database.place(&key) {
                database.remove(&place, terms, &key);
            }
            if let (Some(entry), Err(place)) = (earlier, database.place(&key)) {
                database.insert(&place, terms, entry.view());
            }
        }
        // Without a snapshot, the journal still has these keys' earlier entries.
        if let Some(mut undone) = undone {
            self.inherit(&mut undone);
            undone.discard();
        }
    }

    /// Frees this clone. A large database is freed by another thread, unless most of it is shared.
    pub(super) fn discard(self) {
        self.first.discard();
        let others = self.others.and_then(Arc::into_inner);
        others.into_iter().flatten().for_each(Database::discard);
    }
}

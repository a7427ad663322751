//! The keys and their values, with what belongs to each: when it expires, and a version that
//! changes with it.

use std::cmp::Ordering;
use std::hash::Hasher;
use std::sync::LazyLock;
use std::sync::mpsc::{Sender, channel};

use electrode_vr::Context;
use siphasher::sip::SipHasher13;

use super::clocks::{Clocks, clock_of};
use super::commands::Failure;
use super::history::Recent;
use super::tree::{Item, Range, Tree, TreePath};
use super::value::{Kind, Name, ShortBytes, Value, find};
use crate::watch::Events;

/// Most keys that an op removes because they have expired. The rest is absent for every reader, and
/// removed by the next ops.
const SWEPT_PER_OP: usize = 32;

/// A value with more elements than this is freed by another thread, and so is a store with
/// more bytes: that takes seconds for each gigabyte, and this thread may be a replica's.
const LARGE_VALUE: usize = 10_000;
const LARGE_STORE: u64 = 1 << 20;

/// All keys. Clones share them.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Keyspace {
    /// By their bytes.
    entries: Tree<Entry>,
    /// By their hashes.
    names: Tree<Name>,
    /// Those that expire, by the time when they do: a tree for each clock.
    due: [Tree<Due>; 2],
    /// The sum of the entries' digests.
    digest: u64,
    /// Number of changes of any key; the next version.
    changes: u64,
    /// The last op's time.
    clocks: Clocks,
    /// What the present op has done, for those who watch.
    pub(super) events: Events,
    /// What it has changed, for those who ask later.
    pub(super) recent: Recent,
}

/// A key and what belongs to it.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Entry {
    pub(super) key: ShortBytes,
    pub(super) value: Value,
    /// Its deadline ([`super::clocks`]); 0: it doesn't expire.
    pub(super) expires: u64,
    /// Another after each change, also if the key was removed in between.
    pub(super) version: u64,
    /// The hash of all this, so that removing the entry needn't read the value.
    digest: u64,
}

impl Item for Entry {
    type Key = ShortBytes;

    fn key(&self) -> &ShortBytes {
        &self.key
    }

    fn bytes(&self) -> u64 {
        super::snapshot::entry_bytes(self)
    }
}

impl Entry {
    pub(super) fn new(key: ShortBytes, value: Value, expires: u64, version: u64) -> Entry {
        let mut entry = Entry {
            key,
            value,
            expires,
            version,
            digest: 0,
        };
        entry.digest = entry.hash();
        entry
    }

    /// Hashes the key last, so that no two entries are hashed as the same bytes.
    fn hash(&self) -> u64 {
        let mut hasher = SipHasher13::new();
        hasher.write(self.value.type_name().as_bytes());
        for number in [self.value.digest(), self.expires, self.version] {
            hasher.write_u64(number);
        }
        hasher.write(&self.key);
        hasher.finish()
    }
}

/// A key that expires.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Due {
    expires: u64,
    key: ShortBytes,
}

impl Item for Due {
    type Key = Due;

    fn key(&self) -> &Due {
        self
    }

    /// The snapshot has it with the key.
    fn bytes(&self) -> u64 {
        0
    }
}

impl Keyspace {
    /// An op begins: time goes on, and some of the keys that have expired are removed.
    pub(super) fn begin(&mut self, context: &Context) {
        self.clocks = self.clocks.at_op(context);
        if self.changes < context.floor {
            // The group was restored. The old one may have issued the next versions already.
            self.changes = context.floor;
            self.recent.cleared(self.changes);
        }
        for _ in 0..SWEPT_PER_OP {
            let Some(due) = self.first_due(self.clocks) else {
                return;
            };
            let key = due.key.clone();
            self.remove_entry(&key, "expired");
        }
    }

    /// The last op's time, in milliseconds since 1970.
    pub(super) fn now(&self) -> u64 {
        self.clocks.wall
    }

    /// The last op's time on both clocks.
    pub(super) fn clocks(&self) -> Clocks {
        self.clocks
    }

    /// A key that has expired by this time, and hasn't been removed.
    fn first_due(&self, time: Clocks) -> Option<&Due> {
        let mut first = self.due.iter().filter_map(|due| due.get(0));
        first.find(|due| time.has_passed(due.expires))
    }

    /// Whether any key has a deadline.
    pub(super) fn has_deadlines(&self) -> bool {
        self.due.iter().any(|due| due.len() > 0)
    }

    /// Number of keys. Keys that have expired count until they are removed.
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn entries(&self) -> &Tree<Entry> {
        &self.entries
    }

    /// The keys by their hashes. Some may have expired.
    pub(super) fn names(&self) -> &Tree<Name> {
        &self.names
    }

    /// What differs if the states do: a digest, the number of changes, and the time.
    pub(super) fn state(&self) -> (u64, u64, Clocks) {
        (self.digest, self.changes, self.clocks)
    }

    /// Number of changes so far, which is the version of the key that changed last.
    pub(super) fn changes(&self) -> u64 {
        self.changes
    }

    fn is_live(&self, entry: &Entry) -> bool {
        !self.clocks.has_passed(entry.expires)
    }

    fn place(&self, key: &[u8]) -> Result<TreePath, TreePath> {
        self.entries.find(|known| (**known).cmp(key))
    }

    /// A key that exists.
    pub(super) fn entry(&self, key: &[u8]) -> Option<&Entry> {
        let entry = self.entries.item(&self.place(key).ok()?)?;
        self.is_live(entry).then_some(entry)
    }

    /// The value of a key, if it exists and has this type.
    pub(super) fn read<T: Kind>(&self, key: &[u8]) -> Result<Option<&T>, Failure> {
        match self.entry(key) {
            None => Ok(None),
            Some(entry) => T::of(&entry.value).map(Some).ok_or(Failure::WRONG_TYPE),
        }
    }

    /// A key's version; 0 if it doesn't exist.
    pub(super) fn version(&self, key: &[u8]) -> u64 {
        self.entry(key).map_or(0, |entry| entry.version)
    }

    /// Whether a key exists as of the last op, but not at a later time.
    pub(super) fn expires_before(&self, key: &[u8], time: Clocks) -> bool {
        let entry = self.entry(key);
        entry.is_some_and(|entry| time.has_passed(entry.expires))
    }

    /// Whether any key expires before a time.
    pub(super) fn any_expires_before(&self, time: Clocks) -> bool {
        self.first_due(time).is_some()
    }

    /// The keys from one on, in the order of their bytes.
    pub(super) fn range(&self, start: &[u8], inclusive: bool) -> impl Iterator<Item = &Entry> {
        let before = self.entries.find(|known| match (**known).cmp(start) {
            Ordering::Equal if inclusive => Ordering::Greater,
            Ordering::Equal => Ordering::Less,
            other => other,
        });
        let (Ok(place) | Err(place)) = before;
        let entries: Range<'_, Entry> = self.entries.range(&place);
        entries.filter(|entry| self.is_live(entry))
    }

    /// Number of keys with this prefix, counted as [`Keyspace::len`] does.
    pub(super) fn count_prefix(&self, prefix: &[u8]) -> usize {
        let below = |key: &[u8]| {
            let (Ok(place) | Err(place)) = self.place(key);
            self.entries.position(&place)
        };
        after_prefix(prefix).map_or(self.len(), |end| below(&end)) - below(prefix)
    }

    /// Sets a key's value and when it expires (0: never).
    pub(super) fn put(&mut self, key: &[u8], value: Value, expires: u64) {
        self.changes += 1;
        self.events.changed(key);
        let version = self.changes;
        match self.place(key) {
            Ok(place) => {
                let recent = &mut self.recent;
                let (old, digest) = self.entries.update(&place, |entry| {
                    let key = entry.key.clone();
                    recent.changed(version, &key, &value);
                    let old = std::mem::replace(entry, Entry::new(key, value, expires, version));
                    (old, entry.digest)
                });
                self.digest = self.digest.wrapping_add(digest);
                self.schedule(&old.key, old.expires, expires);
                self.forget(old);
            }
            Err(_) => {
                let name = Name::new(key);
                self.recent.changed(version, &name.bytes, &value);
                let entry = Entry::new(name.bytes.clone(), value, expires, version);
                self.insert(name, entry);
            }
        }
    }

    /// Adds an entry as it is; false if there is one with the same key.
    pub(super) fn add(&mut self, entry: Entry) -> bool {
        let is_new = self.place(&entry.key).is_err();
        if is_new {
            let name = Name::new(&entry.key);
            self.insert(name, entry);
        }
        is_new
    }

    /// Sets the number of changes and the time.
    pub(super) fn set_clocks(&mut self, changes: u64, clocks: Clocks) {
        (self.changes, self.clocks) = (changes, clocks);
    }

    fn insert(&mut self, name: Name, entry: Entry) {
        self.digest = self.digest.wrapping_add(entry.digest);
        self.schedule(&entry.key, 0, entry.expires);
        let place = self.place(&entry.key);
        self.entries.insert(&place.expect_err("it is new"), entry);
        let place = find(&self.names, &name.bytes);
        self.names.insert(&place.expect_err("it is new"), name);
    }

    /// Changes a value of this type; a missing one begins empty, and one that has become empty is
    /// removed. If `change` returns an error, it must not have changed anything.
    pub(super) fn change<T: Kind, R>(
        &mut self,
        key: &[u8],
        change: impl FnOnce(&mut T) -> R,
    ) -> Result<R, Failure> {
        let Ok(place) = self.place(key) else {
            return Ok(self.create(key, change));
        };
        let entry = self.entries.item(&place).expect("it was found");
        if !self.is_live(entry) {
            self.remove_entry(key, "expired");
            return Ok(self.create(key, change));
        }
        if T::of(&entry.value).is_none() {
            return Err(Failure::WRONG_TYPE);
        }
        let version = self.changes + 1;
        let recent = &mut self.recent;
        let (result, old, new, is_empty) = self.entries.update(&place, |entry| {
            let (old, content) = (entry.digest, entry.value.digest());
            let value = T::of_mut(&mut entry.value).expect("the type was checked");
            let result = change(value);
            if entry.value.digest() != content {
                entry.version = version;
                entry.digest = entry.hash();
                recent.changed(version, &entry.key, &entry.value);
            }
            (result, old, entry.digest, entry.value.len() == 0)
        });
        if old != new {
            self.changes = version;
            self.digest = self.digest.wrapping_sub(old).wrapping_add(new);
            self.events.changed(key);
        }
        if is_empty {
            self.remove_entry(key, "del");
        }
        Ok(result)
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
    pub(super) fn expire(&mut self, key: &[u8], expires: u64) {
        let Ok(place) = self.place(key) else {
            return;
        };
        self.changes += 1;
        if expires == 0 {
            self.events.changed_by("persist", key);
        }
        let version = self.changes;
        let (old, digest) = self.entries.update(&place, |entry| {
            let old = (entry.expires, entry.digest);
            (entry.expires, entry.version) = (expires, version);
            entry.digest = entry.hash();
            (old, entry.digest)
        });
        self.digest = self.digest.wrapping_sub(old.1).wrapping_add(digest);
        self.schedule(key, old.0, expires);
    }

    /// Removes a key; false if it doesn't exist.
    pub(super) fn remove(&mut self, key: &[u8]) -> bool {
        let exists = self.entry(key).is_some();
        if exists {
            self.remove_entry(key, "del");
        }
        exists
    }

    /// Removes an entry that there is, also if it has expired.
    fn remove_entry(&mut self, key: &[u8], event: &'static str) {
        self.changes += 1;
        self.events.changed_by(event, key);
        let place = self.place(key).expect("it is there");
        let entry = self.entries.remove(&place);
        let place = find(&self.names, key).expect("every key has its name");
        self.names.remove(&place);
        self.schedule(&entry.key, entry.expires, 0);
        self.recent.removed(self.changes, &entry.key);
        self.forget(entry);
    }

    /// A key expires at another time, or never (0).
    fn schedule(&mut self, key: &[u8], old: u64, new: u64) {
        let order = |expires| move |due: &Due| (due.expires, &*due.key).cmp(&(expires, key));
        if old != 0 {
            let tree = &mut self.due[clock_of(old)];
            let place = tree.find(order(old));
            tree.remove(&place.expect("it was to expire"));
        }
        if new != 0 {
            if new != old {
                self.events.changed_by("expire", key);
            }
            let tree = &mut self.due[clock_of(new)];
            let place = tree.find(order(new));
            let (expires, key) = (new, key.into());
            let due = Due { expires, key };
            tree.insert(&place.expect_err("a key expires once"), due);
        }
    }

    /// Frees an entry that was taken out.
    fn forget(&mut self, entry: Entry) {
        self.digest = self.digest.wrapping_sub(entry.digest);
        if entry.value.len() > LARGE_VALUE {
            free(entry);
        }
    }

    /// Removes every key.
    pub(super) fn clear(&mut self) {
        if self.len() > 0 {
            let (changes, clocks) = (self.changes + 1, self.clocks);
            let events = std::mem::take(&mut self.events);
            let recent = std::mem::take(&mut self.recent);
            std::mem::take(self).discard();
            (self.events, self.recent) = (events, recent);
            self.set_clocks(changes, clocks);
            self.recent.cleared(changes);
        }
    }

    /// Frees this clone. A large store is freed by another thread, unless most of it is shared.
    pub(super) fn discard(self) {
        if self.entries.bytes() > LARGE_STORE {
            let own = (self.entries.into_own(), self.names.into_own());
            if own.0.is_some() {
                free(own);
            }
        }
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

/// The lowest bytes above all keys with this prefix, if there are any.
fn after_prefix(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte != u8::MAX)?;
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    Some(end)
}

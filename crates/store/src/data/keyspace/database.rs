//! One database: its keys in three orders, and their digest.

use std::cmp::Ordering;
use std::hash::Hasher;
use std::sync::LazyLock;
use std::sync::mpsc::{Sender, channel};

use siphasher::sip::SipHasher13;

use super::names::Names;
use crate::data::clocks::{Clocks, clock_of};
use crate::data::tree::{Item, Range, Tree, TreePath};
use crate::data::value::{Probe, ShortBytes, Value};

/// A value with more elements than this is freed by another thread, and so is a database with
/// more bytes: that takes seconds for each gigabyte, and this thread may be a replica's.
const LARGE_VALUE: usize = 10_000;
const LARGE_DATABASE: u64 = 1 << 20;

/// The keys of a database, expired ones included. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Database {
    /// By their bytes.
    entries: Tree<Entry>,
    /// By their hashes.
    names: Names,
    /// Those that expire, by the time when they do: a tree for each clock.
    due: [Tree<Due>; 2],
    /// The sum of the entries' digests.
    digest: u64,
}

/// The names are left out: their buckets depend on the order of the changes.
impl PartialEq for Database {
    fn eq(&self, other: &Database) -> bool {
        (self.digest, &self.entries, &self.due) == (other.digest, &other.entries, &other.due)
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
    /// The hash of all this, so that removing the entry needn't read the value.
    digest: u64,
}

impl Item for Entry {
    type Key = ShortBytes;

    fn key(&self) -> &ShortBytes {
        &self.key
    }

    fn bytes(&self) -> u64 {
        crate::exec::snapshot::entry_bytes(self)
    }
}

impl Entry {
    pub(crate) fn new(key: ShortBytes, value: Value, expires: u64, version: u64) -> Entry {
        let mut entry = Entry {
            key,
            value,
            expires,
            version,
            digest: 0,
        };
        entry.stamp(version);
        entry
    }

    /// Completes a change. Hashes the key last, so that no two entries are hashed as the same bytes.
    pub(super) fn stamp(&mut self, version: u64) {
        self.version = version;
        let mut hasher = SipHasher13::new();
        hasher.write(self.value.type_name().as_bytes());
        for number in [self.value.digest(), self.expires, version] {
            hasher.write_u64(number);
        }
        hasher.write(&self.key);
        self.digest = hasher.finish();
    }
}

/// A key that expires.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Due {
    pub(super) expires: u64,
    pub(super) key: ShortBytes,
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

impl Database {
    pub(crate) fn entries(&self) -> &Tree<Entry> {
        &self.entries
    }

    pub(super) fn names(&self) -> &Names {
        &self.names
    }

    pub(super) fn digest(&self) -> u64 {
        self.digest
    }

    /// Number of keys with a deadline.
    pub(crate) fn expiring(&self) -> usize {
        self.due.iter().map(Tree::len).sum()
    }

    /// The key at a position among those with a deadline.
    pub(crate) fn expiring_key(&self, position: usize) -> Option<&[u8]> {
        let due = match position.checked_sub(self.due[0].len()) {
            None => self.due[0].get(position),
            Some(position) => self.due[1].get(position),
        };
        due.map(|due| &*due.key)
    }

    /// The positions of the entries whose keys have this prefix.
    pub(crate) fn positions_with(&self, prefix: &[u8]) -> std::ops::Range<usize> {
        let below = |key: &[u8]| {
            let (Ok(place) | Err(place)) = self.place(key);
            self.entries.position(&place)
        };
        below(prefix)..after_prefix(prefix).map_or(self.entries.len(), |end| below(&end))
    }

    /// The key that expires first on each clock.
    pub(super) fn next_due(&self) -> impl Iterator<Item = &Due> {
        self.due.iter().filter_map(|due| due.get(0))
    }

    pub(super) fn place(&self, key: &[u8]) -> Result<TreePath, TreePath> {
        let probe = Probe::new(key);
        self.entries.find(|known| probe.order_of(known))
    }

    /// A key that exists at this time.
    pub(crate) fn entry(&self, key: &[u8], time: Clocks) -> Option<&Entry> {
        let entry = self.stored(key)?;
        (!time.has_passed(entry.expires)).then_some(entry)
    }

    /// A key, also if it has expired.
    #[inline]
    pub(crate) fn stored(&self, key: &[u8]) -> Option<&Entry> {
        let probe = Probe::new(key);
        self.entries.lookup(|known| probe.order_of(known))
    }

    /// The keys from one on, in the order of their bytes.
    pub(super) fn range(&self, start: &[u8], inclusive: bool) -> Range<'_, Entry> {
        let before = self.entries.find(|known| match (**known).cmp(start) {
            Ordering::Equal if inclusive => Ordering::Greater,
            Ordering::Equal => Ordering::Less,
            other => other,
        });
        let (Ok(place) | Err(place)) = before;
        self.entries.range(&place)
    }

    /// Adds an entry at the place where its key is missing.
    pub(super) fn insert(&mut self, place: &TreePath, entry: Entry) {
        self.digest = self.digest.wrapping_add(entry.digest);
        self.schedule(&entry.key, 0, entry.expires);
        self.names.add(&entry.key);
        self.entries.insert(place, entry);
    }

    /// Changes an entry. If `change` changes anything, it ends with [`Entry::stamp`].
    pub(super) fn update<R>(
        &mut self,
        place: &TreePath,
        change: impl FnOnce(&mut Entry) -> R,
    ) -> R {
        let mut moved = None;
        let result = self.entries.update(place, |entry| {
            let (digest, expires) = (entry.digest, entry.expires);
            let result = change(entry);
            self.digest = self.digest.wrapping_sub(digest).wrapping_add(entry.digest);
            if entry.expires != expires {
                moved = Some((entry.key.clone(), expires, entry.expires));
            }
            result
        });
        if let Some((key, old, new)) = moved {
            self.schedule(&key, old, new);
        }
        result
    }

    pub(super) fn remove(&mut self, place: &TreePath) -> Entry {
        let entry = self.entries.remove(place);
        self.names.remove(&entry.key);
        self.schedule(&entry.key, entry.expires, 0);
        self.digest = self.digest.wrapping_sub(entry.digest);
        entry
    }

    /// A key expires at another time, or never (0).
    fn schedule(&mut self, key: &ShortBytes, old: u64, new: u64) {
        let order = |expires| move |due: &Due| (due.expires, &due.key).cmp(&(expires, key));
        if old != 0 {
            let tree = &mut self.due[clock_of(old)];
            let place = tree.find(order(old));
            tree.remove(&place.expect("it was to expire"));
        }
        if new != 0 {
            let tree = &mut self.due[clock_of(new)];
            let place = tree.find(order(new));
            let (expires, key) = (new, key.clone());
            let due = Due { expires, key };
            tree.insert(&place.expect_err("a key expires once"), due);
        }
    }

    /// Frees this clone. A large database is freed by another thread, unless most of it is shared.
    pub(super) fn discard(self) {
        if self.entries.bytes() > LARGE_DATABASE {
            let own = (self.entries.into_own(), self.names, self.due);
            if own.0.is_some() {
                free(own);
            }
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

//! Loads the keys of commands into the processor's cache before they run. In a large store a lookup is mostly
//! waiting for memory, and many keys can wait together. No result depends on this.

use crate::Kv;
use crate::batch::commands::take_words;
use crate::batch::{CommandList, Unit, Words};
use crate::commands::{Access, find};
use crate::data::keyspace::{EntryRow, INTERNAL, Keyspace, MANY_KEYS};
use crate::data::tree::{Purpose, Row as _, SortKey, TOGETHER, Together};
use crate::data::value::ValueRef;

/// Most keys that are loaded for a unit. Further ones would displace the first.
const MOST_KEYS: usize = 1024;

/// So many commands of a unit are loaded at a time. A new key needs three leaves, so more wouldn't stay in the cache.
const COMMANDS: usize = TOGETHER;

/// Fewer are loaded if they have so many words, each of which may be a key.
const WORDS: usize = FEW_WORDS * COMMANDS;

/// Counts the commands that are loaded together.
#[derive(Default)]
pub(super) struct Window {
    commands: usize,
    words: usize,
}

impl Window {
    /// Takes a command of so many words. If that is the window's last, the next window begins.
    #[inline]
    pub(super) fn ends_with(&mut self, words: usize) -> bool {
        (self.commands, self.words) = (self.commands + 1, self.words + words);
        let ends = self.commands == COMMANDS || self.words >= WORDS;
        if ends {
            *self = Window::default();
        }
        ends
    }
}

/// A command with more words may have many keys. Of the others only the first argument is loaded.
const FEW_WORDS: usize = 5;

/// The common commands that remove a key.
const REMOVING: [&str; 3] = ["del", "unlink", "getdel"];

/// The commands that use [`Keyspace::for_each_entry`].
const LOADING: [&str; 3] = ["mget", "exists", "touch"];

fn is_among(name: &[u8], names: &[&str]) -> bool {
    (names.iter()).any(|it| it.as_bytes().eq_ignore_ascii_case(name))
}

/// Whether [`prefetch`] may find more than one key in a unit.
pub(super) fn may_have_many_keys(unit: &Unit<'_>) -> bool {
    // A command starts with the number of its words.
    let words = unit.commands.as_bytes().first();
    unit.commands.len() > 1 || words.is_some_and(|words| usize::from(*words) > FEW_WORDS)
}

/// Keys of one database that are loaded together.
struct Batch<'s, 'a> {
    space: &'s Keyspace,
    db: u8,
    purpose: Purpose,
    keys: Together<SortKey<'a>>,
    /// For each key the argument behind it, and the last one. Most commands name a field or a member there.
    elements: Together<[&'a [u8]; 2]>,
}

impl Batch<'_, '_> {
    fn load(&mut self) {
        let database = self.space.database(self.db);
        let entries = database.prefetch(&self.keys, self.purpose);
        let entries = &entries[..self.keys.len()];
        let mut elements = &self.elements[..];
        for run in entries.chunk_by(|a, b| {
            a.zip(*b)
                .is_some_and(|(a, b)| std::ptr::eq(a.bytes, b.bytes))
        }) {
            let own = elements.split_off(..run.len()).unwrap_or_default();
            if let [Some(row), _, ..] = run {
                let value = EntryRow::read(*row).value;
                let at = usize::from(matches!(value, ValueRef::Sorted(_)));
                value.prefetch_elements(own.iter().map(|it| it[at]), self.purpose);
            }
        }
        self.keys.clear();
        self.elements.clear();
    }
}

/// Loads the keys of the first units, until there are enough to wait together. Returns the number of those units.
pub(super) fn prefetch<'a>(
    space: &Keyspace,
    units: impl Iterator<Item = Unit<'a>>,
    purpose: Purpose,
) -> usize {
    let mut batch = Batch {
        space,
        db: 0,
        purpose,
        keys: Together::new(),
        elements: Together::new(),
    };
    let (mut words, mut taken, mut all) = (Words::new(), 0, 0);
    for unit in units {
        taken += 1;
        if space.database(unit.db).is_cached() {
            break;
        }
        if unit.db != batch.db {
            batch.load();
            batch.db = unit.db;
        }
        let (mut list, mut window) = (unit.commands, Window::default());
        while all < MOST_KEYS && list.next_into(&mut words) {
            // The first key decides for those that are loaded with it.
            if batch.keys.is_empty() && purpose != Purpose::Read {
                let removes = is_among(words[0], &REMOVING);
                batch.purpose = if removes { Purpose::Remove } else { purpose };
            }
            let many = (words.len() > FEW_WORDS).then(|| {
                match words.len() > MANY_KEYS && is_among(words[0], &LOADING) {
                    true => Some(Default::default()),
                    false => Some(find(words[0])?.keys(&words)),
                }
            });
            let own = many.as_ref().and_then(Option::as_deref).or(words.get(1..2));
            let elements = [words.get(2), words.last()].map(|it| it.copied().unwrap_or_default());
            for key in own.unwrap_or_default().iter().take(MOST_KEYS) {
                batch.keys.push(SortKey::of(key));
                batch.elements.push(elements);
                all += 1;
                if batch.keys.len() == TOGETHER {
                    batch.load();
                }
            }
            if window.ends_with(words.len()) {
                break;
            }
        }
        if all >= TOGETHER {
            break;
        }
    }
    batch.load();
    taken
}

/// Loads the keys of the next commands, in the middle of a unit.
pub(super) fn prefetch_rest(space: &Access<'_>, commands: CommandList<'_>) {
    let purpose = match space {
        Access::Read(_) => Purpose::Read,
        Access::Write(_) => Purpose::Write,
    };
    let rest = Unit {
        db: space.look().selected(),
        commands,
        ..Unit::default()
    };
    prefetch(space.look(), std::iter::once(rest), purpose);
}

/// Loads the first keys of a list of evictions.
pub(crate) fn prefetch_victims(space: &Keyspace, mut list: &[u8]) {
    let (mut keys, mut words, mut first) = (Together::new(), Words::new(), None);
    while keys.len() < TOGETHER
        && take_words(&mut list, &mut words).is_some()
        && let [&[db @ ..INTERNAL], key, _] = words[..]
        && *first.get_or_insert(db) == db
    {
        keys.push(SortKey::of(key));
    }
    (space.database(first.unwrap_or(0))).prefetch(&keys, Purpose::Remove);
}

impl Kv {
    /// Prepares for [`Kv::read_unit`] with each of these units, which are too short to gain from that alone.
    pub fn prefetch<'a>(&self, mut units: impl Iterator<Item = Unit<'a>>) {
        while prefetch(&self.space, &mut units, Purpose::Read) > 0 {}
    }
}

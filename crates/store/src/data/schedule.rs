//! Names in the order of their deadlines: the keys of a database, or the fields of a hash.

use std::cmp::Ordering;

use super::clocks::{Clocks, clock_of};
use super::tree::{Item, Key, SortKey, Together, Tree};
use super::value::ShortBytes;

/// A tree for each clock. Clones share them.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Schedule([Tree<Due>; 2]);

/// A name and its deadline.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Due {
    pub(crate) expires: u64,
    pub(crate) name: ShortBytes,
}

impl Key for Due {
    #[inline]
    fn sort_key(&self) -> SortKey<'_> {
        SortKey::new(self.expires, &self.name)
    }

    fn is_in_place(&self) -> bool {
        self.name.is_in_place()
    }
}

impl Item for Due {
    type Key = Due;

    fn key(&self) -> &Due {
        self
    }

    /// A snapshot doesn't have the schedule.
    fn bytes(&self) -> u64 {
        0
    }
}

impl Schedule {
    pub(crate) fn len(&self) -> usize {
        self.0.iter().map(Tree::len).sum()
    }

    /// The name at a position. Those on the wall clock come first.
    pub(crate) fn get(&self, position: usize) -> Option<&Due> {
        match position.checked_sub(self.0[0].len()) {
            None => self.0[0].get(position),
            Some(position) => self.0[1].get(position),
        }
    }

    /// The name that expires first on each clock.
    #[inline]
    pub(crate) fn first(&self) -> impl Iterator<Item = &Due> {
        let used = self.0.iter().filter(|tree| !tree.is_empty());
        used.map(Tree::first)
    }

    /// A name that has expired by this time.
    #[inline]
    pub(crate) fn first_passed(&self, time: Clocks) -> Option<&ShortBytes> {
        let due = self.first().find(|due| time.has_passed(due.expires));
        due.map(|due| &due.name)
    }

    /// The names that have expired by this time.
    pub(crate) fn passed(&self, time: Clocks) -> impl Iterator<Item = &ShortBytes> {
        let has_passed = move |due: &&Due| time.has_passed(due.expires);
        let all = self
            .0
            .iter()
            .flat_map(move |tree| tree.iter().take_while(has_passed));
        all.map(|due| &due.name)
    }

    /// How many names have expired by this time.
    pub(crate) fn count_passed(&self, time: Clocks) -> usize {
        let count = |tree: &Tree<Due>| {
            let (Ok(place) | Err(place)) = tree.find_by(|due| match time.has_passed(due.expires) {
                true => Ordering::Less,
                false => Ordering::Greater,
            });
            tree.position(&place)
        };
        self.0.iter().map(count).sum()
    }

    /// Loads into the processor's cache what it takes to change these deadlines, `TOGETHER` at most.
    pub(crate) fn prefetch<'a>(&self, all: impl Iterator<Item = SortKey<'a>> + Clone) {
        for (clock, tree) in self.0.iter().enumerate().filter(|it| !it.1.is_cached()) {
            let own = all
                .clone()
                .filter(|it| it.number != 0 && clock_of(it.number) == clock);
            tree.prefetch_removals(&own.collect::<Together<_>>());
        }
    }

    /// Changes a name's deadline; 0 is none.
    #[inline]
    pub(crate) fn change(&mut self, name: &ShortBytes, old: u64, new: u64) {
        if old != 0 {
            let tree = &mut self.0[clock_of(old)];
            let place = tree.find(SortKey::new(old, name));
            tree.remove(&place.expect("it was to expire"));
        }
        if new != 0 {
            let tree = &mut self.0[clock_of(new)];
            let place = tree.find(SortKey::new(new, name));
            let (expires, name) = (new, name.clone());
            let due = Due { expires, name };
            tree.insert(&place.expect_err("a name expires once"), due);
        }
    }
}

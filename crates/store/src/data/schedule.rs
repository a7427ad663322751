//! Names in the order of their deadlines: the fields of a hash, or the hashes of a database that have such fields.

use super::allocated::Allocated;
use super::clocks::{Clocks, clock_of};
use super::defrag::{Pass, Relocate};
use super::element::Element;
use super::numbered::ByNumber;
use super::tree::{SortKey, Tree};

/// A tree for each clock. Clones share them.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Schedule([Tree<ByNumber>; 2]);

impl Allocated for Schedule {
    #[inline]
    fn allocated(&self) -> usize {
        self.0.iter().map(Tree::allocated).sum()
    }
}

impl Relocate for Schedule {
    fn relocate(&mut self, pass: &mut Pass) {
        pass.each(self.0.len(), &mut |pass, clock| {
            self.0[clock].relocate(pass)
        });
    }
}

impl Schedule {
    /// The schedule of names that come in order, behind their deadlines.
    pub(crate) fn of<'a>(rows: impl Iterator<Item = (u64, Element<'a>)>) -> Schedule {
        let mut rows: Vec<_> = rows.collect();
        // The sort is stable.
        rows.sort_by_key(|(expires, _)| *expires);
        let clocks = rows.split_at(rows.partition_point(|(expires, _)| clock_of(*expires) == 0));
        Schedule([clocks.0, clocks.1].map(|rows| Tree::of(rows.iter().copied())))
    }

    /// The name that expires first on each clock, behind its deadline.
    #[inline]
    pub(crate) fn first(&self) -> impl Iterator<Item = (u64, Element<'_>)> {
        let used = self.0.iter().filter(|tree| !tree.is_empty());
        used.map(Tree::first)
    }

    /// A name that has expired by this time.
    #[inline]
    pub(crate) fn first_passed(&self, time: Clocks) -> Option<&[u8]> {
        let due = self.first().find(|(expires, _)| time.has_passed(*expires));
        due.map(|(_, name)| name.text())
    }

    /// How many names have expired by this time.
    pub(crate) fn count_passed(&self, time: Clocks) -> usize {
        if self.first_passed(time).is_none() {
            return 0;
        }
        let count = |tree: &Tree<ByNumber>| {
            let place = tree.place_after(|expires| time.has_passed(expires));
            tree.position(&place)
        };
        self.0.iter().map(count).sum()
    }

    /// Changes a name's deadline; 0 is none.
    #[inline]
    pub(crate) fn change(&mut self, name: Element<'_>, old: u64, new: u64) {
        if old != 0 {
            let tree = &mut self.0[clock_of(old)];
            let place = tree.find(SortKey::new(old, &name));
            tree.remove(&place.expect("it was to expire"));
        }
        if new != 0 {
            let tree = &mut self.0[clock_of(new)];
            let place = tree.find(SortKey::new(new, &name));
            tree.insert(&place.expect_err("a name expires once"), (new, name));
        }
    }
}

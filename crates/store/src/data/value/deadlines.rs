//! The deadlines of a hash's fields: a few in the front of its page, or two trees.

use super::form::{Form, FormRef, Rows, Source};
use crate::data::allocated::{Allocated, rounded};
use crate::data::clocks::{Clocks, clock_of};
use crate::data::defrag::{Pass, Relocate};
use crate::data::element::{Element, IN_LEAF};
use crate::data::numbered::ByName;
use crate::data::schedule::Schedule;
use crate::data::tree::{SortKey, Tree};

/// When so many deadlines change, and half of all, a new schedule takes less time than two searches for each.
const MANY: usize = 8;

/// The deadlines and the bytes that a page has room for. Each access of the hash reads all of them.
const IN_PAGE: (usize, usize) = (32, 2000);

/// The deadlines of a hash that has some.
#[derive(Clone, Copy, Debug)]
pub(crate) enum DeadlinesRef<'a> {
    /// A small form with the rows by field.
    Page(&'a [u8]),
    Trees(&'a Deadlines),
}

impl PartialEq for DeadlinesRef<'_> {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (DeadlinesRef::Trees(one), DeadlinesRef::Trees(other)) => one == other,
            _ => self.by_field().iter().eq(other.by_field().iter()),
        }
    }
}

impl<'a> DeadlinesRef<'a> {
    #[inline]
    pub(crate) fn by_field(self) -> Rows<'a, ByName> {
        match self {
            DeadlinesRef::Page(small) => Rows::Small(small),
            DeadlinesRef::Trees(trees) => Rows::Tree(&trees.by_field),
        }
    }

    /// A field's deadline; 0 if it has none.
    pub(super) fn of(self, field: &[u8]) -> u64 {
        let key = SortKey::of(field);
        let found = match self {
            DeadlinesRef::Page(small) => {
                let page = FormRef::<ByName>::Small(small);
                page.find(key).ok().map(|place| page.item(&place))
            }
            DeadlinesRef::Trees(trees) => trees.by_field.lookup(key),
        };
        found.map_or(0, |(expires, _)| expires)
    }

    /// The field that expires first on each clock, behind its deadline. Of equal ones that is the lowest, as in a [`Schedule`].
    pub(crate) fn first(self) -> [Option<(u64, &'a [u8])>; 2] {
        let mut first = [None; 2];
        let mut offer = |(expires, field): (u64, Element<'a>)| {
            let known = &mut first[clock_of(expires)];
            if known.is_none_or(|(earlier, _)| expires < earlier) {
                *known = Some((expires, field.text()));
            }
        };
        match self {
            DeadlinesRef::Page(_) => self.by_field().iter().for_each(&mut offer),
            DeadlinesRef::Trees(trees) => trees.schedule.first().for_each(&mut offer),
        }
        first
    }

    /// A field that has expired by this time.
    pub(crate) fn first_passed(self, time: Clocks) -> Option<&'a [u8]> {
        let mut first = self.first().into_iter().flatten();
        Some(first.find(|(expires, _)| time.has_passed(*expires))?.1)
    }

    /// How many fields have expired by this time.
    pub(crate) fn count_passed(self, time: Clocks) -> usize {
        match self {
            DeadlinesRef::Page(_) => {
                let rows = self.by_field().iter();
                rows.filter(|(expires, _)| time.has_passed(*expires))
                    .count()
            }
            DeadlinesRef::Trees(trees) => trees.schedule.count_passed(time),
        }
    }
}

/// As [`Deadlines::replace`] for a page's deadlines. It stops at a field for which there is no room, and returns that.
pub(super) fn replace_in_page<'a>(
    page: &mut Form<ByName>,
    source: Source,
    fields: impl Iterator<Item = &'a [u8]>,
    expires: u64,
    mut changed: impl FnMut(&[u8], u64),
) -> Option<&'a [u8]> {
    for field in fields {
        let place = page.view().find(SortKey::of(field));
        let old = place.map_or(0, |place| page.view().item(&place).0);
        let row = (expires, Element::Text(field));
        match place {
            _ if old == expires => continue,
            Err(_) if page.is_full(IN_PAGE, field.len(), source) => return Some(field),
            Err(place) => page.insert(&place, row),
            Ok(place) if expires == 0 => page.remove(&place),
            Ok(place) => page.replace(&place, row),
        }
        changed(field, old);
    }
    None
}

/// The fields that expire, in two orders. Clones share them.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Deadlines {
    by_field: Tree<ByName>,
    schedule: Schedule,
}

impl Deadlines {
    /// The trees for the deadlines of a page.
    pub(super) fn of(page: DeadlinesRef<'_>) -> Deadlines {
        let by_field = Tree::of(page.by_field().iter());
        let schedule = Schedule::of(by_field.iter());
        Deadlines { by_field, schedule }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_field.is_empty()
    }

    /// Gives fields a deadline, or removes theirs (0). `changed` gets each field that had another one, and that one.
    pub(super) fn replace<'a>(
        &mut self,
        fields: impl Iterator<Item = &'a [u8]>,
        expires: u64,
        mut changed: impl FnMut(&[u8], u64),
    ) {
        let tree = &mut self.by_field;
        let is_bulk = fields.size_hint().0 >= MANY.max(tree.len() / 2);
        let mut is_outdated = false;
        for field in fields {
            let place = tree.find(SortKey::of(field));
            let known = place.ok().map(|place| tree.item(&place));
            let (old, name) = known.unwrap_or((0, Element::Text(field)));
            if old == expires {
                continue;
            }
            let spilled = name.spilled(IN_LEAF);
            let name = Element::Text(field).sharing(&spilled);
            match place {
                Err(place) => tree.insert(&place, (expires, name)),
                Ok(place) if expires == 0 => drop(tree.remove(&place)),
                Ok(place) => tree.set_number(&place, expires),
            }
            match is_bulk {
                true => is_outdated = true,
                false => self.schedule.change(name, old, expires),
            }
            changed(field, old);
        }
        if is_outdated {
            self.schedule = Schedule::of(tree.iter());
        }
    }
}

impl Allocated for Option<Box<Deadlines>> {
    #[inline]
    fn allocated(&self) -> usize {
        self.as_deref()
            .map_or(0, |Deadlines { by_field, schedule }| {
                rounded(size_of::<Deadlines>()) + by_field.allocated() + schedule.allocated()
            })
    }
}

impl Relocate for Option<Box<Deadlines>> {
    fn relocate(&mut self, pass: &mut Pass) {
        if let Some(deadlines) = self {
            pass.all(&mut [&mut deadlines.by_field, &mut deadlines.schedule]);
        }
    }
}

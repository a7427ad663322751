//! The deadlines of a hash's fields.

use crate::data::allocated::{Allocated, rounded};
use crate::data::defrag::{Pass, Relocate};
use crate::data::element::{Element, IN_LEAF};
use crate::data::numbered::ByName;
use crate::data::schedule::Schedule;
use crate::data::tree::{SortKey, Tree};

/// When so many deadlines change, and half of all, a new schedule takes less time than two searches for each.
const MANY: usize = 8;

/// The fields that expire, in two orders. Clones share them.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Deadlines {
    by_field: Tree<ByName>,
    schedule: Schedule,
}

impl Deadlines {
    pub(crate) fn by_field(&self) -> &Tree<ByName> {
        &self.by_field
    }

    pub(crate) fn schedule(&self) -> &Schedule {
        &self.schedule
    }

    /// A field's deadline; 0 if it has none.
    pub(super) fn of(&self, field: &[u8]) -> u64 {
        let found = self.by_field.lookup(SortKey::of(field));
        found.map_or(0, |(expires, _)| expires)
    }

    /// Gives fields a deadline, or removes theirs (0). `changed` gets each field that had another one, and that one.
    pub(super) fn replace<'a>(
        &mut self,
        fields: impl ExactSizeIterator<Item = &'a [u8]>,
        expires: u64,
        mut changed: impl FnMut(&[u8], u64),
    ) {
        let tree = &mut self.by_field;
        let is_bulk = fields.len() >= MANY.max(tree.len() / 2);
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

//! The deadlines of a hash's fields.

use crate::data::defrag::{Pass, Relocate};
use crate::data::element::{Element, IN_LEAF};
use crate::data::numbered::ByName;
use crate::data::schedule::Schedule;
use crate::data::tree::{SortKey, Tree};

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

    /// Sets a field's deadline, or removes it (0). Returns the old one.
    pub(super) fn replace(&mut self, field: &[u8], expires: u64) -> u64 {
        let tree = &mut self.by_field;
        match tree.find(SortKey::of(field)) {
            Err(_) if expires == 0 => 0,
            Err(place) => {
                let spilled = Element::Text(field).spilled(IN_LEAF);
                let field = Element::Text(field).sharing(&spilled);
                tree.insert(&place, (expires, field));
                self.schedule.change(field, 0, expires);
                0
            }
            Ok(place) => {
                let (old, field) = tree.item(&place);
                self.schedule.change(field, old, expires);
                match expires {
                    0 => drop(tree.remove(&place)),
                    _ => tree.set_number(&place, expires),
                }
                old
            }
        }
    }
}

impl Relocate for Option<Box<Deadlines>> {
    fn relocate(&mut self, pass: &mut Pass) {
        if let Some(deadlines) = self {
            pass.all(&mut [&mut deadlines.by_field, &mut deadlines.schedule]);
        }
    }
}

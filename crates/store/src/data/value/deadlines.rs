//! The deadlines of a hash's fields.

use super::{LENGTH, ShortBytes};
use crate::data::schedule::Schedule;
use crate::data::tree::{Item, SortKey, Tree};

/// The fields that expire, in two orders. Clones share them.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Deadlines {
    by_field: Tree<Deadline>,
    schedule: Schedule,
}

/// A field that expires.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Deadline {
    pub(crate) field: ShortBytes,
    pub(crate) expires: u64,
}

impl Item for Deadline {
    type Key = ShortBytes;

    fn key(&self) -> &ShortBytes {
        &self.field
    }

    fn bytes(&self) -> u64 {
        (2 * LENGTH + size_of::<u64>() + self.field.len()) as u64
    }
}

impl Deadlines {
    pub(crate) fn by_field(&self) -> &Tree<Deadline> {
        &self.by_field
    }

    pub(crate) fn schedule(&self) -> &Schedule {
        &self.schedule
    }

    /// A field's deadline; 0 if it has none.
    pub(super) fn of(&self, field: &[u8]) -> u64 {
        let found = self.by_field.lookup(SortKey::of(field));
        found.map_or(0, |found| found.expires)
    }

    /// Sets a field's deadline, or removes it (0). Returns the old one.
    pub(super) fn replace(&mut self, field: &[u8], expires: u64) -> u64 {
        let tree = &mut self.by_field;
        let (field, old) = match (tree.find(SortKey::of(field)), expires) {
            (Err(_), 0) => return 0,
            (Err(place), _) => {
                let field = ShortBytes::from(field);
                let new = Deadline {
                    field: field.clone(),
                    expires,
                };
                tree.insert(&place, new);
                (field, 0)
            }
            (Ok(place), 0) => {
                let old = tree.remove(&place);
                (old.field, old.expires)
            }
            (Ok(place), _) => tree.update(&place, |known| {
                let old = std::mem::replace(&mut known.expires, expires);
                (known.field.clone(), old)
            }),
        };
        self.schedule.change(&field, old, expires);
        old
    }
}

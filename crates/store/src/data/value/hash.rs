//! A map from fields to values, both byte strings.

use super::packed::{Cells, Form, Packed, Row, Rows};
use super::{Bytes, Deadlines, LENGTH, Name, hash_of, hash_pair};
use crate::data::clocks::Clocks;
use crate::data::tree::{Item, SortKey, Tree, prefetch_bytes};
use crate::level;

/// A hash. Its digest is a sum with a term for each field, and one for each deadline.
///
/// A packed hash keeps its fields in the order of their insertion, as a small one does in Redis. A
/// tree sorts them by their hashes. So that a replica that was restored from a snapshot has the same
/// order as the others, a hash is packed whenever it fits. Below [`level::BATCHES`] a packed hash is
/// sorted like a tree, which is all that release 706c809 has.
///
/// A hash with deadlines is never packed. It keeps fields that have expired until they are removed;
/// only methods that take a time leave them out.
#[derive(Clone, Debug, Default)]
pub(crate) struct Hash(pub(super) Form<Trees>);

#[derive(Clone, Debug)]
pub(super) struct Trees {
    fields: Tree<Field>,
    /// Never empty.
    deadlines: Option<Box<Deadlines>>,
}

impl PartialEq for Hash {
    fn eq(&self, other: &Hash) -> bool {
        self.digest() == other.digest()
            && self.fields().iter().eq(other.fields().iter())
            && self.deadlines() == other.deadlines()
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Field {
    name: Name,
    value: Bytes,
}

impl Item for Field {
    type Key = Name;

    fn key(&self) -> &Name {
        &self.name
    }

    fn bytes(&self) -> u64 {
        (2 * LENGTH + self.name.bytes.len() + self.value.len()) as u64
    }

    #[inline]
    fn prefetch(&self) {
        prefetch_bytes(&self.value);
    }
}

impl Row for Field {
    /// The field and its value.
    type View<'a> = (&'a [u8], &'a [u8]);
    const CELLS: usize = 2;

    fn view(&self) -> Self::View<'_> {
        (&self.name.bytes, &self.value)
    }

    fn own((name, value): Self::View<'_>) -> Field {
        let (name, value) = (Name::new(name), value.into());
        Field { name, value }
    }

    fn unpack<'a>(cells: &mut Cells<'a>) -> Option<Self::View<'a>> {
        cells.next().zip(cells.next())
    }
}

/// The position of a field's first cell, and its value.
fn find_packed<'a>(packed: &'a Packed, field: &[u8]) -> Option<(usize, &'a [u8])> {
    let mut rows = Rows::<Field>::Packed(packed).iter().enumerate();
    rows.find_map(|(at, (name, value))| (name == field).then_some((2 * at, value)))
}

impl Hash {
    pub(crate) fn fields(&self) -> Rows<'_, Field> {
        match &self.0 {
            Form::Packed(packed) => Rows::Packed(packed),
            Form::Trees(trees) => Rows::Tree(&trees.0.fields),
        }
    }

    fn trees(&mut self) -> &mut Trees {
        self.0.trees(|packed| Trees {
            fields: packed.to_tree(),
            deadlines: None,
        })
    }

    /// The bytes of its fields and their deadlines in a snapshot.
    pub(crate) fn bytes(&self) -> u64 {
        self.fields().bytes() + self.deadlines().map_or(0, |it| it.by_field().bytes())
    }

    pub(crate) fn len(&self) -> usize {
        self.fields().len()
    }

    pub(crate) fn digest(&self) -> u64 {
        self.0.digest()
    }

    pub(crate) fn value(&self, field: &[u8]) -> Option<&[u8]> {
        match &self.0 {
            Form::Packed(packed) => find_packed(packed, field).map(|(_, value)| value),
            Form::Trees(tree) => {
                let found = tree.0.fields.lookup(SortKey::new(hash_of(field), field));
                found.map(|field| &*field.value)
            }
        }
    }

    /// Sets a field, which keeps its deadline; whether it is new.
    pub(crate) fn set(&mut self, field: &[u8], value: &[u8]) -> bool {
        self.set_at_level(level::BATCHES, field, value)
    }

    /// The same for a command of a group at this level.
    pub(crate) fn set_at_level(&mut self, level: u32, field: &[u8], value: &[u8]) -> bool {
        let hash = hash_of(field);
        let old = self.store(level, hash, field, value);
        self.0
            .replace_term(old.unwrap_or(0), hash_pair(hash, value));
        self.pack();
        old.is_none()
    }

    /// Packs a tree that fits.
    fn pack(&mut self) {
        if let Form::Trees(trees) = &self.0
            && trees.0.deadlines.is_none()
            && Packed::has_room_for(self.fields())
        {
            let fields = self.fields().iter();
            let cells: Vec<_> = fields.flat_map(<[&[u8]; 2]>::from).collect();
            let (mut packed, digest) = (Packed::default(), trees.1);
            if packed.splice(0..0, &cells) {
                self.0 = Form::Packed(packed);
                self.0.set_digest(digest);
            }
        }
    }

    /// Sets a field with this hash. Returns its old term of the digest.
    fn store(&mut self, level: u32, hash: u64, field: &[u8], value: &[u8]) -> Option<u64> {
        if let Form::Packed(packed) = &mut self.0 {
            let (cells, old) = match find_packed(packed, field) {
                Some((at, old)) => (at..at + 2, Some(hash_pair(hash, old))),
                None if level >= level::BATCHES => (packed.len()..packed.len(), None),
                None => {
                    let before = |(name, _)| (hash_of(name), name) < (hash, field);
                    let at = 2 * packed.partition_point::<Field>(before);
                    (at..at, None)
                }
            };
            if packed.splice(cells, &[field, value]) {
                return old;
            }
        }
        let (tree, value) = (&mut self.trees().fields, value.into());
        match tree.find(SortKey::new(hash, field)) {
            Ok(place) => {
                let old = tree.update(&place, |field| std::mem::replace(&mut field.value, value));
                Some(hash_pair(hash, &old))
            }
            Err(place) => {
                let bytes = field.into();
                let name = Name { hash, bytes };
                tree.insert(&place, Field { name, value });
                None
            }
        }
    }

    /// Removes a field; false if it isn't there.
    pub(crate) fn remove(&mut self, field: &[u8]) -> bool {
        let hash = hash_of(field);
        let old = if let Form::Packed(packed) = &mut self.0 {
            let Some((at, old)) = find_packed(packed, field) else {
                return false;
            };
            let old = hash_pair(hash, old);
            packed.remove(at..at + 2);
            old
        } else {
            let tree = &mut self.trees().fields;
            let Ok(place) = tree.find(SortKey::new(hash, field)) else {
                return false;
            };
            hash_pair(hash, &tree.remove(&place).value)
        };
        self.0.replace_term(old, 0);
        self.set_deadline(field, 0);
        self.pack();
        true
    }

    #[inline]
    pub(crate) fn deadlines(&self) -> Option<&Deadlines> {
        match &self.0 {
            Form::Packed(_) => None,
            Form::Trees(trees) => trees.0.deadlines.as_deref(),
        }
    }

    /// A field's deadline; 0 if it has none.
    #[inline]
    pub(crate) fn deadline(&self, field: &[u8]) -> u64 {
        self.deadlines().map_or(0, |deadlines| deadlines.of(field))
    }

    /// Sets the deadline of a field that exists, or removes it (0).
    #[inline]
    pub(crate) fn set_deadline(&mut self, field: &[u8], expires: u64) {
        if expires != 0 || self.deadlines().is_some() {
            self.replace_deadline(field, expires);
        }
    }

    fn replace_deadline(&mut self, field: &[u8], expires: u64) {
        let deadlines = &mut self.trees().deadlines;
        let old = deadlines.get_or_insert_default().replace(field, expires);
        deadlines.take_if(|deadlines| deadlines.by_field().is_empty());
        let term = |expires| match expires {
            0 => 0,
            // Rotated, so that no field's term can cancel it.
            _ => hash_pair(expires, field).rotate_left(32),
        };
        self.0.replace_term(term(old), term(expires));
        self.pack();
    }

    /// The value of a field that hasn't expired by this time.
    #[inline]
    pub(crate) fn value_at(&self, field: &[u8], time: Clocks) -> Option<&[u8]> {
        let value = self.value(field)?;
        (!time.has_passed(self.deadline(field))).then_some(value)
    }

    /// How many of its fields have expired by this time.
    #[inline]
    pub(crate) fn count_expired(&self, time: Clocks) -> usize {
        (self.deadlines()).map_or(0, |deadlines| deadlines.schedule().count_passed(time))
    }

    /// Removes at most so many fields that have expired by this time, and returns their number.
    pub(crate) fn remove_expired(&mut self, time: Clocks, most: usize) -> usize {
        let remove_next = |_: &usize| {
            let next = (self.deadlines()).and_then(|it| it.schedule().first_passed(time).cloned());
            next.is_some_and(|field| self.remove(&field))
        };
        (0..most).take_while(remove_next).count()
    }
}

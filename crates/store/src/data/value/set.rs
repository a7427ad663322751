//! A set of byte strings.

use super::packed::{Form, Rows};
use super::{Name, hash_of};
use crate::data::tree::{SortKey, Tree};

/// A set, sorted by its members' hashes. Its digest is the sum of those.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Set(pub(super) Form<Tree<Name>>);

impl Set {
    pub(crate) fn members(&self) -> Rows<'_, Name> {
        self.0.rows()
    }

    pub(crate) fn len(&self) -> usize {
        self.members().len()
    }

    pub(crate) fn digest(&self) -> u64 {
        self.0.digest()
    }

    pub(crate) fn contains(&self, member: &[u8]) -> bool {
        match self.members() {
            Rows::Tree(tree) => tree.lookup(SortKey::new(hash_of(member), member)).is_some(),
            rows => rows.iter().any(|known| known == member),
        }
    }

    /// Adds a member; false if it is there already.
    pub(crate) fn add(&mut self, member: &[u8]) -> bool {
        let hash = hash_of(member);
        if let Form::Packed(packed) = &mut self.0 {
            if packed.cells().any(|known| known == member) {
                return false;
            }
            let at =
                packed.partition_point::<Name>(|known| (hash_of(known), known) < (hash, member));
            if packed.splice(at..at, &[member]) {
                self.0.replace_term(0, hash);
                return true;
            }
        }
        let tree = self.0.tree();
        let Err(place) = tree.find(SortKey::new(hash, member)) else {
            return false;
        };
        let bytes = member.into();
        tree.insert(&place, Name { hash, bytes });
        self.0.replace_term(0, hash);
        true
    }

    /// Removes a member; false if it isn't there.
    pub(crate) fn remove(&mut self, member: &[u8]) -> bool {
        let hash = hash_of(member);
        let removed = if let Form::Packed(packed) = &mut self.0 {
            let at = packed.cells().position(|known| known == member);
            at.map(|at| packed.remove(at..at + 1)).is_some()
        } else {
            let tree = self.0.tree();
            let place = tree.find(SortKey::new(hash, member));
            place.map(|place| tree.remove(&place)).is_ok()
        };
        if removed {
            self.0.replace_term(hash, 0);
        }
        removed
    }
}

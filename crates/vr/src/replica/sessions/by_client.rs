//! A table by session, for those that every request looks into several times.

use alloc::vec::Vec;
use core::hash::{Hash, Hasher};

use foldhash::fast::FixedState;
use hashbrown::HashMap;

use crate::ids::ClientId;

/// A hash table that gives its entries only in the order of their names, so that nothing depends on
/// the hash. The hash needs no secret: the group names its sessions, and their number is bounded.
#[derive(Clone, Debug)]
pub(in crate::replica) struct ByClient<V>(HashMap<ClientId, V, FixedState>);

impl<V> ByClient<V> {
    pub(in crate::replica) fn len(&self) -> usize {
        self.0.len()
    }

    pub(in crate::replica) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(in crate::replica) fn contains_key(&self, client: &ClientId) -> bool {
        self.0.contains_key(client)
    }

    pub(in crate::replica) fn get(&self, client: &ClientId) -> Option<&V> {
        self.0.get(client)
    }

    pub(in crate::replica) fn get_mut(&mut self, client: &ClientId) -> Option<&mut V> {
        self.0.get_mut(client)
    }

    pub(in crate::replica) fn insert(&mut self, client: ClientId, value: V) {
        self.0.insert(client, value);
    }

    pub(in crate::replica) fn remove(&mut self, client: &ClientId) -> Option<V> {
        self.0.remove(client)
    }

    /// Moves all entries of `other` here.
    pub(in crate::replica) fn append(&mut self, other: &mut ByClient<V>) {
        self.0.extend(other.0.drain());
    }

    /// All entries, in the order of their names.
    pub(in crate::replica) fn sorted(&self) -> impl Iterator<Item = (ClientId, &V)> {
        let mut all: Vec<_> = self.0.iter().map(|(client, it)| (*client, it)).collect();
        all.sort_unstable_by_key(|(client, _)| *client);
        all.into_iter()
    }
}

impl<V> Default for ByClient<V> {
    fn default() -> ByClient<V> {
        ByClient(HashMap::default())
    }
}

impl<V> FromIterator<(ClientId, V)> for ByClient<V> {
    fn from_iter<I: IntoIterator<Item = (ClientId, V)>>(entries: I) -> ByClient<V> {
        ByClient(entries.into_iter().collect())
    }
}

impl<V: Hash> Hash for ByClient<V> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.len().hash(state);
        self.sorted().for_each(|entry| entry.hash(state));
    }
}

//! Chooses the session that is evicted for a new one, by class and by use. The choice is derived
//! from the sessions alone.

use alloc::collections::{BTreeMap, BTreeSet};

use super::order::{Lists, NodeId};
use crate::ids::{ClientId, OpNumber, QuotaClass};
use crate::registration::Registration;

/// One place in so many is kept free for classes that have fewer sessions than that.
const RESERVE: usize = 8;

/// Whether a new session finds a place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::replica) enum Room {
    /// A place is free.
    Free,
    /// This session is evicted for it.
    After(ClientId),
    /// No session may be evicted.
    None,
}

/// Where a session is in the lists.
#[derive(Clone, Copy, Debug)]
pub(super) struct Nodes {
    all: NodeId,
    own: NodeId,
    /// The list of its class that it goes to when it is used.
    used: NodeId,
}

/// The sessions of one class, or of all.
#[derive(Clone, Copy, Debug)]
struct Members {
    count: usize,
    /// The list of those that had no request yet, by the op of the registration.
    unused: NodeId,
    /// The list of the others, by the op of the latest request.
    used: NodeId,
}

impl Members {
    fn new(lists: &mut Lists) -> Members {
        Members {
            count: 0,
            unused: lists.add(ClientId::NOBODY),
            used: lists.add(ClientId::NOBODY),
        }
    }

    /// The session that is evicted first, of those that may go: the oldest without a request,
    /// otherwise the one that was used the longest ago.
    fn evictable(&self, lists: &Lists, registration: &Registration) -> Option<ClientId> {
        let oldest = |list, latest| {
            let (client, op) = lists.session(lists.first(list)?);
            (op <= latest).then_some(client)
        };
        oldest(self.unused, registration.unused).or_else(|| oldest(self.used, registration.idle))
    }
}

/// All sessions by class.
#[derive(Clone, Debug)]
pub(super) struct Quotas {
    lists: Lists,
    classes: BTreeMap<QuotaClass, Members>,
    by_size: BTreeSet<(usize, QuotaClass)>,
    all: Members,
    /// The list of sessions that lost their replies. They aren't in `all.used`, and are older than
    /// those.
    emptied: NodeId,
}

impl Default for Quotas {
    fn default() -> Quotas {
        let mut lists = Lists::default();
        Quotas {
            all: Members::new(&mut lists),
            emptied: lists.add(ClientId::NOBODY),
            lists,
            classes: BTreeMap::new(),
            by_size: BTreeSet::new(),
        }
    }
}

impl Quotas {
    /// Adds a session that was registered after all others, and had no request yet.
    pub(super) fn insert(&mut self, client: ClientId, class: QuotaClass) -> Nodes {
        let members = self.classes.entry(class);
        let members = members.or_insert_with(|| Members::new(&mut self.lists));
        self.by_size.remove(&(members.count, class));
        members.count += 1;
        self.all.count += 1;
        self.by_size.insert((members.count, class));
        let nodes = Nodes {
            all: self.lists.add(client),
            own: self.lists.add(client),
            used: members.used,
        };
        let op = OpNumber(client.0);
        self.lists.append(self.all.unused, nodes.all, op);
        self.lists.append(members.unused, nodes.own, op);
        nodes
    }

    /// A session had a request at `op`, after all others.
    pub(super) fn touch(&mut self, nodes: Nodes, op: OpNumber) {
        self.lists.append(self.all.used, nodes.all, op);
        self.lists.append(nodes.used, nodes.own, op);
    }

    pub(super) fn remove(&mut self, nodes: Nodes, class: QuotaClass) {
        self.lists.remove(nodes.all);
        self.lists.remove(nodes.own);
        self.all.count -= 1;
        let members = self.classes.get_mut(&class);
        let members = members.expect("a session's class has members");
        self.by_size.remove(&(members.count, class));
        members.count -= 1;
        if members.count > 0 {
            self.by_size.insert((members.count, class));
            return;
        }
        self.lists.remove(members.unused);
        self.lists.remove(members.used);
        self.classes.remove(&class);
    }

    /// The session that was used the longest ago, of those that have replies, and whether it is the
    /// only one.
    pub(super) fn replying(&self) -> Option<(ClientId, bool)> {
        let first = self.lists.first(self.all.used)?;
        let only = self.lists.last(self.all.used) == Some(first);
        Some((self.lists.session(first).0, only))
    }

    /// The session that [`Quotas::replying`] names has no replies any more.
    pub(super) fn empty(&mut self) {
        if let Some(first) = self.lists.first(self.all.used) {
            let (_, op) = self.lists.session(first);
            self.lists.append(self.emptied, first, op);
        }
    }

    /// The list that has the session that was used the longest ago.
    fn oldest_list(&self) -> NodeId {
        let emptied = self.lists.first(self.emptied);
        emptied.map_or(self.all.used, |_| self.emptied)
    }

    /// The session that was used the longest ago, of those that had a request.
    pub(super) fn oldest(&self) -> Option<ClientId> {
        let oldest = self.lists.first(self.oldest_list());
        oldest.map(|node| self.lists.session(node).0)
    }

    /// The session that was used last.
    pub(super) fn youngest(&self) -> Option<ClientId> {
        let youngest = self.lists.last(self.all.used);
        youngest.map(|node| self.lists.session(node).0)
    }

    /// Whether this registration finds a place where there may be `most` sessions.
    pub(super) fn room(&self, registration: &Registration, most: usize) -> Room {
        let free = most.saturating_sub(self.all.count);
        let own = self.classes.get(&registration.class);
        let own = own.map_or(0, |members| members.count);
        if free > most / RESERVE || (free > 0 && own < most / RESERVE) {
            return Room::Free;
        }
        // Without this a refusal would cost a look at every class.
        let all = Members {
            used: self.oldest_list(),
            ..self.all
        };
        if all.evictable(&self.lists, registration).is_none() {
            return Room::None;
        }
        let largest_first = self.by_size.iter().rev();
        let evictable = |members: &Members| members.evictable(&self.lists, registration);
        let mut candidates =
            largest_first.filter_map(|(_, class)| evictable(self.classes.get(class)?));
        candidates.next().map_or(Room::None, Room::After)
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;
    use crate::ids::Token;

    const LARGE: QuotaClass = QuotaClass(1);
    const SMALL: QuotaClass = QuotaClass(2);

    fn asks(class: QuotaClass, idle: u64, unused: u64) -> Registration {
        Registration {
            token: Token(1),
            class,
            idle: OpNumber(idle),
            unused: OpNumber(unused),
        }
    }

    /// Each with the op of its request; 0 for none.
    fn quotas(members: &[(u64, QuotaClass, u64)]) -> Quotas {
        let mut quotas = Quotas::default();
        let insert = |&(client, class, used)| (used, quotas.insert(ClientId(client), class));
        let mut nodes: Vec<_> = members.iter().map(insert).collect();
        nodes.sort_by_key(|(used, _)| *used);
        for (used, nodes) in nodes.into_iter().filter(|(used, _)| *used > 0) {
            quotas.touch(nodes, OpNumber(used));
        }
        quotas
    }

    #[test]
    fn the_largest_class_gives_first_and_of_it_the_longest_unused() {
        let quotas = quotas(&[(1, SMALL, 10), (2, LARGE, 12), (3, LARGE, 11)]);
        let room = |idle, unused| quotas.room(&asks(SMALL, idle, unused), 3);
        assert_eq!(room(20, 20), Room::After(ClientId(3)));
        assert_eq!(
            room(10, 20),
            Room::After(ClientId(1)),
            "others were used lately"
        );
        assert_eq!(room(9, 20), Room::None);
        assert_eq!(quotas.room(&asks(SMALL, 20, 20), 4), Room::Free);
    }

    #[test]
    fn a_session_without_a_request_goes_before_one_with_and_has_its_time() {
        let quotas = quotas(&[(3, LARGE, 4), (5, LARGE, 0), (6, LARGE, 0)]);
        assert_eq!(quotas.room(&asks(SMALL, 9, 9), 3), Room::After(ClientId(5)));
        assert_eq!(quotas.room(&asks(SMALL, 9, 4), 3), Room::After(ClientId(3)));
        assert_eq!(quotas.room(&asks(SMALL, 3, 4), 3), Room::None);
    }

    #[test]
    fn the_last_places_are_for_classes_with_few_sessions() {
        let mut members: Vec<_> = (1..=14).map(|client| (client, LARGE, client)).collect();
        members.push((20, SMALL, 20));
        let quotas = quotas(&members);
        assert_eq!(quotas.room(&asks(LARGE, 0, 0), 16), Room::None);
        assert_eq!(quotas.room(&asks(SMALL, 0, 0), 16), Room::Free);
        assert_eq!(
            quotas.room(&asks(LARGE, 1, 0), 16),
            Room::After(ClientId(1))
        );
    }
}

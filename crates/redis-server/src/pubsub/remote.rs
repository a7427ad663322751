//! The subscriptions at the other replicas. There may be millions, so no call visits all of them.

use std::collections::{BTreeMap, BTreeSet};

use super::Kind;

/// A kind, a name, and the number of the client.
pub(super) type Subscription = (Kind, Vec<u8>, u64);

/// The subscriptions of all other servers.
#[derive(Debug, Default)]
pub(super) struct Remote {
    servers: BTreeMap<u64, Server>,
    /// Subscriptions that have ended, and are still counted. No set is empty.
    ended: Vec<BTreeSet<Subscription>>,
}

#[derive(Debug, Default)]
struct Server {
    current: BTreeSet<Subscription>,
    /// Subscriptions that the list which is arriving hasn't had yet.
    unconfirmed: Vec<BTreeSet<Subscription>>,
}

impl Server {
    fn is_empty(&self) -> bool {
        self.current.is_empty() && self.unconfirmed.iter().all(BTreeSet::is_empty)
    }

    fn take_unconfirmed(&mut self, subscription: &Subscription) -> bool {
        self.unconfirmed
            .iter_mut()
            .any(|set| set.remove(subscription))
    }
}

impl Remote {
    /// Returns whether the subscription is new.
    pub(super) fn add(&mut self, server: u64, subscription: Subscription) -> bool {
        let server = self.servers.entry(server).or_default();
        let was_known = server.take_unconfirmed(&subscription);
        server.current.insert(subscription) && !was_known
    }

    /// Returns whether the subscription was known.
    pub(super) fn remove(&mut self, server: u64, subscription: &Subscription) -> bool {
        self.servers.get_mut(&server).is_some_and(|server| {
            server.current.remove(subscription) || server.take_unconfirmed(subscription)
        })
    }

    /// A server begins to list all its subscriptions. The known ones count until the list ends.
    pub(super) fn begin_list(&mut self, server: u64) {
        if let Some(server) = self.servers.get_mut(&server) {
            server.unconfirmed.push(std::mem::take(&mut server.current));
            server.unconfirmed.retain(|set| !set.is_empty());
        }
    }

    /// Ends the subscriptions that the list has left out.
    pub(super) fn end_list(&mut self, server: u64) {
        if let Some(server) = self.servers.get_mut(&server) {
            self.ended
                .extend(server.unconfirmed.drain(..).filter(|set| !set.is_empty()));
        }
        self.servers.retain(|_, server| !server.is_empty());
    }

    /// Takes a subscription that has ended, from the latest list first.
    pub(super) fn pop_ended(&mut self) -> Option<Subscription> {
        let subscription = self.ended.last_mut()?.pop_first();
        self.ended.pop_if(|set| set.is_empty());
        subscription
    }

    pub(super) fn has_ended(&self) -> bool {
        !self.ended.is_empty()
    }

    pub(super) fn has_server(&self, server: u64) -> bool {
        self.servers
            .get(&server)
            .is_some_and(|server| !server.is_empty())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.servers.values().all(Server::is_empty)
    }
}

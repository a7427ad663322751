//! The subscriptions of closed connections. One may have had a million, so they end a few at a time.

use std::collections::{BTreeMap, VecDeque};

use super::{AT_ONCE, Hub, Item, Kind};
use crate::room::Lease;

/// A client's number, and its remaining names of one kind with their reservations. No map is empty.
#[derive(Debug, Default)]
pub(crate) struct Departed(VecDeque<(u64, Kind, BTreeMap<Vec<u8>, Lease>)>);

impl Departed {
    pub(crate) fn add(&mut self, client: u64, kind: Kind, names: BTreeMap<Vec<u8>, Lease>) {
        if !names.is_empty() {
            self.0.push_back((client, kind, names));
        }
    }

    pub(super) fn has(&self, client: u64) -> bool {
        self.0.iter().any(|(id, ..)| *id == client)
    }

    fn pop(&mut self) -> Option<(u64, Kind, Vec<u8>)> {
        let (client, kind, names) = self.0.front_mut()?;
        let subscription = (*client, *kind, names.pop_first()?.0);
        self.0.pop_front_if(|(.., names)| names.is_empty());
        Some(subscription)
    }
}

impl Hub {
    /// The next subscriptions end when the control record of the last ones has left.
    pub(super) fn can_forget_departed(&self) -> bool {
        !self.departed.0.is_empty() && self.peers.outbox.len() < AT_ONCE
    }

    pub(super) fn forget_departed(&mut self) {
        if !self.can_forget_departed() {
            return;
        }
        for (client, kind, name) in std::iter::from_fn(|| self.departed.pop()).take(AT_ONCE) {
            self.channels.remove(kind, &name, client);
            let leave = Item::Leave { client, kind, name };
            self.peers.outbox.push_back(leave);
        }
    }
}

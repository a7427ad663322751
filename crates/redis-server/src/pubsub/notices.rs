//! What servers tell each other through the log, and which of them are alive.

use std::collections::{BTreeMap, VecDeque};

use electrode_vr::Time;
use serde::{Deserialize, Serialize};

use super::{Kind, Needs};

/// How often a server with subscribers says that it is alive, in nanoseconds.
const PERIOD: u64 = 1_000_000_000;

/// After so many periods of silence its subscribers no longer count.
const SILENT_PERIODS: u32 = 4;

/// A client of any replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Who {
    pub(crate) server: u64,
    pub(crate) client: u64,
}

/// What a server sends with a unit.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Notice {
    /// Its replica's index.
    pub(crate) replica: u8,
    /// Its name.
    pub(crate) server: u64,
    pub(crate) items: Vec<Item>,
}

/// A part of a notice. New kinds go at the end.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Item {
    /// The server still has subscribers.
    Alive,
    /// The server asks the others for all their subscriptions.
    Hello,
    /// The server has no subscriptions but those that follow.
    Complete,
    Listen {
        client: u64,
        kind: Kind,
        name: Vec<u8>,
    },
    Leave {
        client: u64,
        kind: Kind,
        name: Vec<u8>,
    },
    /// The unit is a blocking command. The client waits if that finds nothing.
    Take {
        client: u64,
        db: u8,
        keys: Vec<Vec<u8>>,
        needs: Needs,
    },
    /// The client no longer waits.
    Cancel {
        client: u64,
    },
    /// The client's request ends at this place of the log.
    Barrier {
        client: u64,
        ticket: u64,
    },
    /// The client caches the keys that the unit's scripts read.
    Track {
        client: u64,
    },
    /// A read didn't find this key. From level 3 on.
    Miss {
        db: u8,
        key: Vec<u8>,
    },
    /// As `Complete`, for a list of several control records. The known subscriptions count until its end. From level 5 on.
    ListBegins,
    ListEnds,
}

impl Notice {
    pub(crate) fn encode(&self) -> Vec<u8> {
        postcard::to_vec(self).expect("memory takes it")
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Notice> {
        postcard::from_bytes(bytes).ok()
    }
}

/// The other servers.
#[derive(Debug, Default)]
pub(crate) struct Peers {
    /// This server's name.
    pub(crate) own: u64,
    /// What this server has to tell with its next op.
    pub(crate) outbox: VecDeque<Item>,
    /// By their replicas' indexes.
    known: BTreeMap<u8, Peer>,
    next_tick: Time,
}

#[derive(Debug)]
struct Peer {
    server: u64,
    /// Whether all its subscriptions are known.
    is_complete: bool,
    /// Ticks since its last notice. Counting them keeps a stall of this replica out of the result.
    silent: u32,
}

impl Peers {
    pub(super) fn new(own: u64) -> Peers {
        Peers {
            own,
            ..Peers::default()
        }
    }

    /// Takes another server's notice. Returns the server that its replica had before.
    pub(super) fn heard(&mut self, notice: &Notice, now: Time) -> Option<u64> {
        let new = || Peer {
            server: notice.server,
            is_complete: false,
            silent: 0,
        };
        let peer = self.known.entry(notice.replica).or_insert_with(new);
        let earlier = (peer.server != notice.server).then(|| std::mem::replace(peer, new()).server);
        peer.silent = 0;
        let mut items = notice.items.iter();
        peer.is_complete |= items
            .clone()
            .any(|item| matches!(item, Item::Complete | Item::ListBegins));
        let listens = items.any(|item| matches!(item, Item::Alive | Item::Listen { .. }));
        let is_asked = || self.outbox.iter().any(|item| matches!(item, Item::Hello));
        if listens && !peer.is_complete && !is_asked() {
            self.outbox.push_back(Item::Hello);
        }
        self.next_tick = self.next_tick.min(now.plus(PERIOD));
        earlier
    }

    /// The items for the next control record.
    pub(crate) fn next_items(&mut self) -> Vec<Item> {
        let items = self
            .outbox
            .drain(..self.outbox.len().min(2 * super::AT_ONCE))
            .collect();
        if self.outbox.is_empty() {
            self.outbox.shrink_to(super::AT_ONCE);
        }
        items
    }

    /// Forgets all servers, and returns them.
    pub(super) fn forget_all(&mut self) -> Vec<u64> {
        let known = std::mem::take(&mut self.known);
        known.into_values().map(|peer| peer.server).collect()
    }

    /// Lets time pass. Returns the servers that have just been silent for too long.
    pub(super) fn tick(&mut self, now: Time, has_subscribers: bool) -> Vec<u64> {
        if now < self.next_tick {
            return Vec::new();
        }
        self.next_tick = now.plus(PERIOD);
        if has_subscribers && self.outbox.is_empty() {
            self.outbox.push_back(Item::Alive);
        }
        let mut silent = Vec::new();
        for peer in self.known.values_mut() {
            peer.silent = peer.silent.saturating_add(1);
            if peer.silent == SILENT_PERIODS {
                peer.is_complete = false;
                silent.push(peer.server);
            }
        }
        silent
    }

    pub(super) fn next_tick(&self) -> Time {
        self.next_tick
    }
}

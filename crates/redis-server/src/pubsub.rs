//! Clients that wait for something to happen: subscribers, blocked clients, and those that cache keys.
//!
//! Each replica tells its own clients what its store executes, in the log's order. Servers also send
//! notices through the log, so that each knows the others' clients. That knowledge gives counts and
//! an order of waiting. It is no part of the state, and no write depends on it.

mod channels;
mod departed;
mod listing;
mod notices;
mod remote;
mod tracking;
mod waiters;

use std::collections::{BTreeMap, BTreeSet};

use electrode_store::Kv;
use electrode_store::watch::{Attempt, Event, Wanted, class_of};
use electrode_vr::Time;
use electrode_vr::rules::{Rule, kept};

use crate::clients::{Clients, Identity, Order};

pub(crate) use channels::{Channels, Kind};
pub(crate) use notices::{Item, Notice, Peers, Who};
pub(crate) use tracking::{Tracker, Tracking};
pub(crate) use waiters::{Needs, NewEntries, Waiters};

/// So many subscriptions, or keys of blocked clients, are visited in one step of the event loop.
pub(crate) const AT_ONCE: usize = 512;

/// The event of a read that doesn't find its key.
const KEY_MISS: &str = "keymiss";

/// It is dropped if so many items wait to be sent, or if the key has more bytes.
const UNSENT_MISSES: usize = 16 << 10;
const MISSED_KEY_BYTES: usize = 1 << 10;

/// All clients of a replica, and what they and those of other replicas wait for.
#[derive(Debug, Default)]
pub(crate) struct Hub {
    pub(crate) clients: Clients,
    pub(crate) channels: Channels,
    /// The subscriptions at the Sentinel port. They get no message of the group.
    pub(crate) sentinel_channels: Channels,
    /// Whether another replica with subscribers has just fallen silent.
    pub(crate) has_lost_peer: bool,
    pub(crate) waiters: Waiters,
    pub(crate) tracking: Tracking,
    pub(crate) peers: Peers,
    pub(crate) listing: listing::Listing,
    pub(crate) departed: departed::Departed,
    /// The changes of subscriptions that are on their way through the log, by client.
    pub(crate) pending: BTreeMap<u64, Vec<Item>>,
    /// The channels that clients have asked for and don't listen to yet, with those clients.
    pub(crate) subscribing: BTreeSet<(Vec<u8>, u64)>,
    /// The letters of `notify-keyspace-events`.
    pub(crate) notify: String,
    /// The names by which clients of Sentinel know the group.
    pub(crate) master_names: Vec<Vec<u8>>,
}

impl Hub {
    /// `server` is a random number that names this server until its process ends.
    pub(crate) fn new(server: u64, master_name: &str, clients: Clients) -> Hub {
        Hub {
            clients,

            peers: Peers::new(server),

            notify: String::new(),
            master_names: vec![master_name.into()],
            ..Hub::default()
        }
    }

    /// The subscriptions of this client's port.
    pub(crate) fn channels_of(&mut self, client: &Identity) -> &mut Channels {
        match client.is_sentinel {
            true => &mut self.sentinel_channels,
            false => &mut self.channels,
        }
    }

    /// Whether a subscription to this channel has arrived, and hasn't taken effect.
    pub(crate) fn is_subscribing(&self, channel: &[u8]) -> bool {
        let first = self.subscribing.range((channel.to_vec(), 0)..).next();
        first.is_some_and(|(name, _)| name == channel)
    }

    /// The events that the store has to report.
    pub(crate) fn wanted(&self) -> Wanted {
        Wanted {
            messages: self.channels.has_local(),
            keys: self.channels.hears_of_keys()
                || !self.waiters.is_empty()
                || self.tracking.is_on(),
            entries: self.waiters.has_local_readers(),
            notices: true,
        }
    }

    /// Whether a client of this replica waits for events.
    pub(crate) fn has_local_interest(&self) -> bool {
        self.channels.has_local() || self.waiters.has_local() || self.tracking.is_on()
    }

    /// Whether one of another replica does.
    pub(crate) fn has_remote_interest(&self) -> bool {
        self.channels.has_remote() || self.waiters.has_remote()
    }

    /// Tells the clients of an event. Returns the client and the ticket of a barrier that it ends.
    pub(crate) fn on_event(&mut self, event: Event, now: Time) -> Option<(u64, u64)> {
        match event {
            Event::Published {
                channel,
                message,
                is_shard,
            } => match is_shard {
                true => self
                    .channels
                    .say_in_shard(&channel, &message, &mut self.clients),
                false => self.channels.say(&channel, &message, &mut self.clients),
            },
            Event::Relayed { channel, message } => {
                self.channels.say(&channel, &message, &mut self.clients)
            }
            Event::Changed { db, event, key } => {
                self.notify(db, event, &key);
                // The event of the command follows this one.
                if event != "new" {
                    self.tracking.invalidate(&key, &mut self.clients);
                }
                self.waiters.changed(db, &key, event);
            }
            Event::Appended(appended) => self.waiters.appended(appended),
            Event::Flushed { db } => {
                self.tracking.invalidate_all(&mut self.clients);
                self.waiters.flushed(db);
            }
            Event::Notice { bytes, attempt } => {
                return self.on_notice(Notice::decode(&bytes)?, attempt, now);
            }
            Event::Read { notice, keys } => {
                let own = Notice::decode(&notice).filter(|it| it.server == self.peers.own)?;
                if let [Item::Track { client }] = own.items[..] {
                    (keys.iter())
                        .for_each(|key| self.tracking.track(client, key, &mut self.clients));
                }
            }
            Event::Missed => self.on_gap(),
            Event::Result { .. } => {}
        }
        None
    }

    /// Whether a client of any replica may get `keymiss` events.
    pub(crate) fn wants_misses(&self) -> bool {
        (self.channels.hears_of_keys() || self.channels.has_remote()) && self.notify.contains('m')
    }

    /// Sends a `keymiss` event through the log, for the subscribers at all replicas.
    pub(crate) fn report_miss(&mut self, db: u8, key: Vec<u8>) {
        if self.peers.outbox.len() < UNSENT_MISSES && key.len() <= MISSED_KEY_BYTES {
            self.peers.outbox.push_back(Item::Miss { db, key });
        }
    }

    fn notify(&mut self, db: u8, event: &str, key: &[u8]) {
        if !self.channels.hears_of_keys() {
            return;
        }
        let has = |letter: u8| self.notify.as_bytes().contains(&letter);
        let class = if event == KEY_MISS {
            b'm'
        } else {
            class_of(event)
        };
        if class == 0 || !has(class) && (!has(b'A') || b"mn".contains(&class)) {
            return;
        }
        if has(b'K') {
            let channel = [format!("__keyspace@{db}__:").as_bytes(), key].concat();
            self.channels
                .say(&channel, event.as_bytes(), &mut self.clients);
        }
        if has(b'E') {
            let channel = format!("__keyevent@{db}__:{event}");
            self.channels
                .say(channel.as_bytes(), key, &mut self.clients);
        }
    }

    fn on_notice(&mut self, notice: Notice, attempt: Attempt, now: Time) -> Option<(u64, u64)> {
        let server = notice.server;
        let is_own = server == self.peers.own;
        if !is_own && let Some(earlier) = self.peers.heard(&notice, now) {
            self.forget_server(earlier);
        }
        let mut barrier = None;
        for item in notice.items {
            let is_cancellation = matches!(item, Item::Cancel { .. });
            match item {
                Item::Take {
                    client,
                    db,
                    keys,
                    needs,
                } if attempt == Attempt::Empty => {
                    self.waiters
                        .add(Who { server, client }, is_own, (db, keys, needs));
                }
                // A client that waits already may wait on. Otherwise its server cancels its place.
                Item::Take { .. } if attempt == Attempt::WrongType => {}
                Item::Take { client, .. } | Item::Cancel { client } => {
                    self.waiters.remove(Who { server, client });
                    // A cancellation that was sent again may follow the client's next command.
                    if is_own
                        && is_cancellation
                        && (self.clients.get(client)).is_some_and(|it| it.details.is_blocked)
                    {
                        self.clients.order(client, Order::Retry);
                    }
                }
                Item::Barrier { client, ticket } if is_own => barrier = Some((client, ticket)),
                Item::Miss { db, key } => self.notify(db, KEY_MISS, &key),
                _ if is_own => {}
                Item::Listen { client, kind, name } => {
                    self.channels
                        .add_remote(kind, &name, Who { server, client });
                }
                Item::Leave { client, kind, name } => {
                    self.channels
                        .remove_remote(kind, &name, Who { server, client });
                }
                Item::Complete => self.channels.forget_server(server),
                Item::ListBegins => self.channels.remote.begin_list(server),
                Item::ListEnds => self.channels.remote.end_list(server),
                Item::Hello => self.announce_all(),
                Item::Barrier { .. } | Item::Track { .. } | Item::Alive => {}
            }
        }
        barrier
    }

    fn forget_server(&mut self, server: u64) {
        self.channels.forget_server(server);
        self.waiters.forget_server(server);
    }

    /// The replica has skipped a part of the log.
    fn on_gap(&mut self) {
        if kept(Rule::SubscriberToldOfGap) {
            for id in self.clients.ids() {
                if self.clients[id].listens() && !self.clients[id].identity.is_sentinel {
                    self.clients.order(id, Order::Close);
                }
            }
        }
        self.tracking.invalidate_all(&mut self.clients);
        for server in self.peers.forget_all() {
            self.forget_server(server);
        }
        self.waiters.retry_all(&mut self.clients);
    }

    /// Wakes the blocked clients whose turn it is, and keeps the servers' knowledge fresh.
    pub(crate) fn settle(&mut self, store: &Kv, now: Time) {
        self.waiters.wake(store, &mut self.clients, now);
        self.channels.sweep();
        self.forget_departed();
        for server in self.peers.tick(now, self.channels.has_local()) {
            self.has_lost_peer |= self.channels.remote.has_server(server);
            self.channels.forget_server(server);
        }
    }

    /// Checks that nothing is kept for a client that has gone.
    pub(crate) fn assert_invariants(&self) {
        let all = || self.clients.values();
        assert_eq!(
            all().filter(|it| it.details.is_blocked).count(),
            self.clients.blocked()
        );
        assert_eq!(
            all().filter(|it| it.listens()).count(),
            self.clients.listening()
        );
        let subscribers = self
            .channels
            .local_clients()
            .filter(|id| !self.departed.has(*id))
            .chain(self.sentinel_channels.local_clients());
        let others = self.tracking.trackers.keys().chain(self.pending.keys());
        for id in subscribers.chain(others.copied()) {
            assert!(self.clients.get(id).is_some(), "client {id} has gone");
        }
    }

    /// When [`Hub::settle`] has to be called again.
    pub(crate) fn deadline(&self) -> Option<Time> {
        if self.channels.remote.has_ended() || self.can_forget_departed() {
            return Some(Time(0));
        }
        let has_channels = self.channels.has_local() || self.channels.has_remote();
        let tick = has_channels.then(|| self.peers.next_tick());
        tick.into_iter().chain(self.waiters.deadline()).min()
    }
}

//! Blocked clients of all replicas, in the order of their commands in the log.
//!
//! The store never holds an element for a client: one whose replica has failed would lose it. Instead
//! the server of the first client in a key's queue sends that client's command again. XREAD takes nothing, so
//! its clients get a copy of the new entries.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use electrode_store::Kv;
use electrode_store::batch::DATABASES;
use electrode_store::commands::{Appended, read_appended};
use electrode_vr::Time;
use serde::{Deserialize, Serialize};

use super::{AT_ONCE, Who};
use crate::clients::{Clients, Order};

/// How long another server may leave an element for its client, in nanoseconds. Then its clients lose
/// their places.
const TURN: u64 = 200_000_000;

/// What a blocked client waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Needs {
    List,
    SortedSet,
    /// A new entry of a stream. All its readers are woken.
    Entry,
    /// The same in a consumer group, or the end of the group. An entry wakes one client of each group at each replica.
    GroupEntry,
}

impl Needs {
    fn is_stream(self) -> bool {
        matches!(self, Needs::Entry | Needs::GroupEntry)
    }

    /// Whether a key of this type, or no key, may end the wait.
    fn is_met_by(self, type_name: Option<&str>) -> bool {
        match self {
            Needs::List => type_name == Some("list"),
            Needs::SortedSet => type_name == Some("zset"),
            // `wake_readers` serves these.
            Needs::Entry => false,
            Needs::GroupEntry => true,
        }
    }
}

#[derive(Debug)]
struct Waiter {
    place: u64,
    is_local: bool,
    needs: Needs,
    db: u8,
    keys: Vec<Vec<u8>>,
}

#[derive(Clone, Copy, Debug)]
struct Queued {
    who: Who,
    needs: Needs,
    is_local: bool,
}

type Key = (u8, Vec<u8>);

/// A client keeps its place until the log has its cancellation, and that may be lost.
fn still_waits(clients: &Clients, client: u64) -> bool {
    clients.get(client).is_some_and(|it| it.wants_element)
}

/// What a client's XREAD has been woken for since its last attempt.
#[derive(Debug, Default)]
pub(crate) struct NewEntries {
    /// The first new entries of each stream.
    streams: Vec<Arc<Appended>>,
    /// Whether another stream has changed in an unknown way.
    is_incomplete: bool,
}

impl NewEntries {
    fn add(&mut self, key: &[u8], entries: Option<&Arc<Appended>>) {
        if !self.streams.iter().any(|stream| stream.key == key) {
            self.is_incomplete |= entries.is_none();
            self.streams.extend(entries.cloned());
        }
    }

    /// The answer to that XREAD. `None`: the store has to be asked.
    pub(crate) fn answer(self, words: &[&[u8]]) -> Option<Vec<u8>> {
        let streams: Vec<&Appended> = self.streams.iter().map(Arc::as_ref).collect();
        (!self.is_incomplete && !streams.is_empty()).then(|| read_appended(words, &streams))?
    }
}

/// The queues of all keys.
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    all: BTreeMap<Who, Waiter>,
    local: usize,
    /// Those of them that wait in XREAD.
    local_readers: usize,
    queues: [BTreeMap<Vec<u8>, BTreeMap<u64, Queued>>; DATABASES as usize],
    next_place: u64,
    /// Keys to look at, and how many new entries a stream there may have. Any other news count as `usize::MAX`.
    changed: BTreeMap<Key, usize>,
    /// Those that an earlier step had no time for.
    unvisited: BTreeMap<Key, usize>,
    /// The entries that were a key's first news, and the next place at that time.
    appended: BTreeMap<Key, (Arc<Appended>, u64)>,
    /// Those of the changed keys that were created.
    created: BTreeSet<Key>,
    /// The databases that were flushed or swapped, each with its first key that isn't among those yet.
    flushed: BTreeMap<u8, Vec<u8>>,
    /// The servers whose clients lose their places: those before this one.
    forgotten: BTreeMap<u64, u64>,
    /// How many clients wait in a consumer group of each key.
    consumers: BTreeMap<Key, usize>,
    /// The local consumers that were woken for an entry, until the log has their next attempt.
    woken: BTreeSet<Who>,
    /// Keys whose element waits for a client of another replica: until when, and for whom.
    turns: BTreeMap<Key, (Time, Who)>,
}

impl Waiters {
    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(crate) fn has_local(&self) -> bool {
        self.local > 0
    }

    pub(super) fn has_local_readers(&self) -> bool {
        self.local_readers > 0
    }

    /// The number of keys that clients of the group wait for.
    pub(crate) fn keys(&self) -> usize {
        self.queues.iter().map(BTreeMap::len).sum()
    }

    /// The number of those whose deletion ends a wait.
    pub(crate) fn keys_of_groups(&self) -> usize {
        self.consumers.len()
    }

    pub(super) fn has_remote(&self) -> bool {
        self.all.len() > self.local
    }

    /// Whether this client has a place.
    pub(crate) fn has(&self, who: Who) -> bool {
        self.all.contains_key(&who)
    }

    /// The first in a key's queue, if that is a client of this replica that waits for an element.
    pub(crate) fn first_local(&self, db: u8, key: &[u8]) -> Option<u64> {
        let (_, first) = self.queues[usize::from(db)].get(key)?.first_key_value()?;
        (first.is_local && !first.needs.is_stream()).then_some(first.who.client)
    }

    /// A client's command has found nothing. It keeps the place that it has for the same keys.
    pub(super) fn add(
        &mut self,
        who: Who,
        is_local: bool,
        (db, keys, needs): (u8, Vec<Vec<u8>>, Needs),
    ) {
        let known = self.all.get(&who);
        if db >= DATABASES || known.is_some_and(|known| (known.db, &known.keys) == (db, &keys)) {
            self.woken.remove(&who);
            return;
        }
        self.remove(who);
        let place = self.next_place;
        self.next_place += 1;
        for key in &keys {
            let queue = self.queues[usize::from(db)].entry(key.clone()).or_default();
            let earlier = queue.insert(
                place,
                Queued {
                    who,
                    needs,
                    is_local,
                },
            );
            if earlier.is_none() && needs == Needs::GroupEntry {
                *self.consumers.entry((db, key.clone())).or_default() += 1;
            }
        }
        self.local += usize::from(is_local);
        self.local_readers += usize::from(is_local && needs == Needs::Entry);
        self.all.insert(
            who,
            Waiter {
                place,
                is_local,
                needs,
                db,
                keys,
            },
        );
    }

    pub(super) fn remove(&mut self, who: Who) {
        let Some(waiter) = self.all.remove(&who) else {
            return;
        };
        self.local -= usize::from(waiter.is_local);
        self.local_readers -= usize::from(waiter.is_local && waiter.needs == Needs::Entry);
        let was_woken = self.woken.remove(&who);
        let queues = &mut self.queues[usize::from(waiter.db)];
        for key in waiter.keys {
            let Some(queue) = queues.get_mut(&key) else {
                continue;
            };
            let queued = queue.remove(&waiter.place);
            if queued.is_some_and(|it| it.needs == Needs::GroupEntry)
                && let Entry::Occupied(mut count) = self.consumers.entry((waiter.db, key.clone()))
            {
                *count.get_mut() -= 1;
                if *count.get() == 0 {
                    count.remove();
                }
            }
            if queue.is_empty() {
                queues.remove(&key);
            }
            // It may be the next one's turn.
            let news = self.changed.entry((waiter.db, key)).or_default();
            *news = news.saturating_add(was_woken.into());
        }
    }

    pub(super) fn forget_server(&mut self, server: u64) {
        self.forgotten.insert(server, self.next_place);
    }

    /// Removes the next clients of a forgotten server.
    fn remove_forgotten(&mut self) {
        let Some((&server, &end)) = self.forgotten.first_key_value() else {
            return;
        };
        let [first, last] = [0, u64::MAX].map(|client| Who { server, client });
        let (mut gone, mut keys) = (Vec::new(), 0);
        for (who, waiter) in self.all.range(first..=last).filter(|it| it.1.place < end) {
            gone.push(*who);
            keys += waiter.keys.len();
            if keys >= AT_ONCE {
                break;
            }
        }
        if keys < AT_ONCE {
            self.forgotten.remove(&server);
        }
        gone.into_iter().for_each(|who| self.remove(who));
    }

    /// The clients of this replica that have a place, and no longer wait.
    pub(super) fn stale(&self, clients: &Clients) -> impl Iterator<Item = u64> {
        let local = self.all.iter().filter(|(_, waiter)| waiter.is_local);
        (local.map(|(who, _)| who.client)).filter(|client| !still_waits(clients, *client))
    }

    /// Nobody knows what has happened: this replica's clients try again, and get new places.
    pub(super) fn retry_all(&mut self, clients: &mut Clients) {
        let local = self.all.iter().filter(|(_, waiter)| waiter.is_local);
        local.for_each(|(who, _)| clients.order(who.client, Order::Retry));
        if self.keys().max(self.all.len()) > AT_ONCE {
            electrode_store::lazy_free::free(std::mem::take(self));
        }
        *self = Waiters::default();
    }

    pub(super) fn changed(&mut self, db: u8, key: &[u8], event: &str) {
        if self.queues[usize::from(db)].contains_key(key) {
            // These give no reader an entry, and end no wait. The command's own event follows `new`.
            let quiet = [
                "new",
                "expire",
                "persist",
                "xsetid",
                "xgroup-create",
                "xgroup-delconsumer",
                "xreadgroup",
                "xgroup-createconsumer",
                "xack",
                "xackdel",
                "xdelex",
                "xnack",
                "xclaim",
                "xautoclaim",
                "xdel",
                "xtrim",
            ];
            if event == "new" && self.local_readers > 0 {
                self.created.insert((db, key.to_vec()));
            }
            let news = self.changed.entry((db, key.to_vec())).or_default();
            *news = match event {
                "xadd" => news.saturating_add(1),
                _ if quiet.contains(&event) => *news,
                _ => usize::MAX,
            };
        }
    }

    /// Keeps the entries for the key's readers, unless those may have missed earlier ones.
    pub(super) fn appended(&mut self, appended: Appended) {
        let key = (appended.db, appended.key.clone());
        let is_first = self.changed.get(&key) == Some(&appended.additions)
            && !self.unvisited.contains_key(&key)
            && !self.flushed.contains_key(&appended.db);
        if is_first {
            self.appended
                .insert(key, (Arc::new(appended), self.next_place));
        }
    }

    pub(super) fn flushed(&mut self, flushed: Option<u8>) {
        for (db, queues) in (0..).zip(&self.queues) {
            if flushed.is_none_or(|flushed| flushed == db) && !queues.is_empty() {
                self.flushed.insert(db, Vec::new());
            }
        }
    }

    /// Counts the next keys of a flushed database as changed.
    fn mark_flushed(&mut self) {
        let Some((db, first)) = self.flushed.pop_first() else {
            return;
        };
        let mut keys =
            (self.queues[usize::from(db)].range(first..)).map(|(key, _)| (db, key.clone()));
        self.changed
            .extend(keys.by_ref().take(AT_ONCE).map(|key| (key, usize::MAX)));
        self.flushed.extend(keys.next());
    }

    /// Wakes the clients of this replica whose turn it is.
    pub(super) fn wake(&mut self, store: &Kv, clients: &mut Clients, now: Time) {
        if !self.has_work() && self.turns.is_empty() {
            return;
        }
        let late = self.turns.values().filter(|(until, _)| *until <= now);
        let late: BTreeSet<u64> = late.map(|(_, who)| who.server).collect();
        late.into_iter()
            .for_each(|server| _ = self.forgotten.entry(server).or_insert(self.next_place));
        if self.unvisited.is_empty() {
            self.remove_forgotten();
            self.mark_flushed();
            self.unvisited = std::mem::take(&mut self.changed);
        }
        for _ in 0..AT_ONCE {
            let Some((key, news)) = self.unvisited.pop_first() else {
                break;
            };
            let turn = self.turns.remove(&key);
            self.wake_readers(&key, news, store, clients);
            if let Some(who) = self.wake_queue(&key, news, store, clients) {
                let known = turn.filter(|(_, known)| *known == who);
                self.turns
                    .insert(key, known.unwrap_or((now.plus(TURN), who)));
            }
        }
    }

    /// Wakes this replica's clients that wait in XREAD, with the new entries if it has them.
    fn wake_readers(&mut self, key: &Key, news: usize, store: &Kv, clients: &mut Clients) {
        let (appended, is_new) = (self.appended.remove(key), self.created.remove(key));
        let queue = self.queues[usize::from(key.0)].get(&key.1);
        let Some(queue) = queue.filter(|_| (news > 0 || is_new) && self.local_readers > 0) else {
            return;
        };
        let is_stream = store
            .describe(key.0, &key.1)
            .is_some_and(|it| it.0 == "stream");
        for (place, queued) in queue {
            let id = queued.who.client;
            if !(queued.is_local && queued.needs == Needs::Entry && still_waits(clients, id)) {
                continue;
            }
            let has_waited =
                |(_, before): &&(_, u64)| place < before && clients[id].details.is_blocked;
            let entries = appended
                .as_ref()
                .filter(has_waited)
                .map(|(entries, _)| entries);
            if entries.is_some() || is_stream && news > 0 {
                clients[id].new_entries.add(&key.1, entries);
                clients.order(id, Order::Retry);
            } else if is_stream && self.all[&queued.who].keys.len() > 1 {
                // A new stream without entries ends the wait if another key has a wrong type by now.
                clients.order(id, Order::Retry);
            }
        }
    }

    /// Returns the client of another replica that has to go first.
    fn wake_queue(
        &mut self,
        (db, key): &Key,
        news: usize,
        store: &Kv,
        clients: &mut Clients,
    ) -> Option<Who> {
        let queue = self.queues[usize::from(*db)].get(key)?;
        let (type_name, mut elements) = store
            .describe(*db, key)
            .map_or((None, 0), |it| (Some(it.0), it.1));
        // Each client that is served gives the next ones their turn.
        elements = elements.min(AT_ONCE);
        let is_collection = matches!(type_name, Some("list" | "zset"));
        if !is_collection && news == 0 {
            return None;
        }
        let mut left_for: BTreeMap<Vec<u8>, usize> = BTreeMap::new();
        for queued in queue.values().filter(|it| it.needs.is_met_by(type_name)) {
            if queued.is_local && !still_waits(clients, queued.who.client) {
                continue;
            } else if queued.needs.is_stream() {
                if news == 0 || !queued.is_local {
                    continue;
                }
                if let Some(group) = clients[queued.who.client]
                    .consumer_group
                    .as_ref()
                    .filter(|_| news < usize::MAX)
                {
                    if left_for.get(group) == Some(&0) || !self.woken.insert(queued.who) {
                        continue;
                    }
                    *left_for.entry(group.clone()).or_insert(news) -= 1;
                }
            } else if elements == 0 {
                break;
            } else if queued.is_local {
                elements -= 1;
            } else {
                return Some(queued.who);
            }
            if queued.is_local {
                clients.order(queued.who.client, Order::Retry);
            }
        }
        None
    }

    fn has_work(&self) -> bool {
        !(self.changed.is_empty()
            && self.unvisited.is_empty()
            && self.flushed.is_empty()
            && self.forgotten.is_empty())
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        if self.has_work() {
            return Some(Time(0));
        }
        self.turns.values().map(|(until, _)| *until).min()
    }
}

//! Client-side caching (CLIENT TRACKING): which clients have to hear that a key has changed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::rc::Rc;

use crate::clients::{Clients, Message, Order};

/// Most bytes of the table of cached keys. Beyond it keys are invalidated early.
const TABLE_BYTES: usize = 128 << 20;

/// What a line of the table costs besides its key.
const LINE_BYTES: usize = 64;

/// A client that caches keys.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tracker {
    /// The client itself, and the one that gets its invalidations.
    pub(crate) client: u64,
    pub(crate) target: u64,
    /// In broadcast mode, the prefixes of its keys. Otherwise it hears of the keys that it has read.
    pub(crate) prefixes: Vec<Vec<u8>>,
}

/// All trackers of a replica.
#[derive(Debug, Default)]
pub(crate) struct Tracking {
    pub(crate) trackers: BTreeMap<u64, Tracker>,
    /// Those in broadcast mode, by their prefixes.
    broadcast: BTreeMap<Vec<u8>, BTreeSet<u64>>,
    /// The clients that have read each key since it last changed. As in Redis, the database doesn't count.
    keys: BTreeMap<Vec<u8>, BTreeSet<u64>>,
    bytes: usize,
    /// Most bytes of the table under the memory limit.
    pub(crate) limit: Option<usize>,
}

impl Tracking {
    pub(crate) fn is_on(&self) -> bool {
        !self.trackers.is_empty()
    }

    pub(crate) fn start(&mut self, client: u64, tracker: Tracker) {
        for prefix in &tracker.prefixes {
            let clients = self.broadcast.entry(prefix.clone()).or_default();
            clients.insert(client);
        }
        self.trackers.insert(client, tracker);
    }

    pub(crate) fn stop(&mut self, client: u64) {
        for prefix in self.trackers.remove(&client).unwrap_or_default().prefixes {
            if let Some(clients) = self.broadcast.get_mut(&prefix)
                && clients.remove(&client)
                && clients.is_empty()
            {
                self.broadcast.remove(&prefix);
            }
        }
        if self.trackers.is_empty() {
            self.forget_keys();
        }
    }

    fn forget_keys(&mut self) {
        let keys = std::mem::take(&mut self.keys);
        if std::mem::take(&mut self.bytes) > super::AT_ONCE * LINE_BYTES {
            electrode_store::lazy_free::free(keys);
        }
    }

    /// Tells a client that it can't cache what it has read of a key.
    pub(crate) fn refuse(&self, client: u64, key: &[u8], clients: &mut Clients) {
        (self.trackers.get(&client)).inspect(|tracker| tracker.send(Some(key.into()), clients));
    }

    /// A client is about to read a key, or has read it.
    pub(crate) fn track(&mut self, client: u64, key: &[u8], clients: &mut Clients) {
        if !self.trackers.contains_key(&client) {
            return;
        }
        while self.bytes > self.limit.unwrap_or(TABLE_BYTES).min(TABLE_BYTES)
            && let Some(first) = self.keys.keys().next().cloned()
        {
            self.invalidate_readers(&first, clients);
        }
        if self.keys.entry(key.to_vec()).or_default().insert(client) {
            self.bytes += key.len() + LINE_BYTES;
        }
    }

    pub(super) fn invalidate(&mut self, key: &[u8], clients: &mut Clients) {
        self.invalidate_readers(key, clients);
        let matching = self.with_prefix_of(key);
        let mut shared = None;
        for tracker in matching.iter().filter_map(|id| self.trackers.get(id)) {
            let key = shared.get_or_insert_with(|| Rc::from(key));
            tracker.send(Some(Rc::clone(key)), clients);
        }
    }

    /// The clients in broadcast mode that hear of this key, each once. Each lookup shortens the part of the key that can match.
    fn with_prefix_of(&self, key: &[u8]) -> Vec<u64> {
        let (mut found, mut longest) = (Vec::new(), Some(key.len()));
        while let Some(length) = longest
            && let bounds = (Bound::Unbounded, Bound::Included(&key[..length]))
            && let Some((prefix, ids)) = self.broadcast.range::<[u8], _>(bounds).next_back()
        {
            let common = prefix.iter().zip(key).take_while(|(a, b)| a == b).count();
            longest = Some(common);
            if common == prefix.len() {
                found.extend(ids);
                longest = common.checked_sub(1);
            }
        }
        found.sort_unstable();
        found.dedup();
        found
    }

    fn invalidate_readers(&mut self, key: &[u8], clients: &mut Clients) {
        for reader in self.keys.remove(key).unwrap_or_default() {
            self.bytes -= key.len() + LINE_BYTES;
            if let Some(tracker) = self.trackers.get(&reader)
                && tracker.prefixes.is_empty()
            {
                tracker.send(Some(key.into()), clients);
            }
        }
    }

    pub(crate) fn invalidate_all(&mut self, clients: &mut Clients) {
        self.forget_keys();
        self.trackers
            .values()
            .for_each(|tracker| tracker.send(None, clients));
    }

    /// Closes the clients that cache keys, and those that get their invalidations.
    pub(crate) fn close_all(&self, clients: &mut Clients) {
        let ids = self
            .trackers
            .iter()
            .flat_map(|(id, tracker)| [id, &tracker.target]);
        ids.for_each(|id| clients.order(*id, Order::Close));
    }

    /// The number of keys in the table.
    pub(crate) fn keys(&self) -> usize {
        self.keys.len()
    }
}

impl Tracker {
    fn send(&self, key: Option<Rc<[u8]>>, clients: &mut Clients) {
        match clients.get(self.target) {
            Some(_) => clients.send(self.target, Message::Invalidated(key)),
            None => clients.send(self.client, Message::RedirectBroken(self.target)),
        }
    }
}

#[cfg(test)]
mod tests {
    use electrode_vr::SplitMix64;

    use super::*;

    #[test]
    fn the_index_of_prefixes_finds_what_a_search_of_all_trackers_finds() {
        let (mut tracking, mut random) = (Tracking::default(), SplitMix64(1));
        let word = |random: &mut SplitMix64| -> Vec<u8> {
            let letters =
                (0..random.next() % 6).map(|_| [0, b'a', 255][random.next() as usize % 3]);
            letters.collect()
        };
        for _ in 0..5000 {
            let client = random.next() % 20;
            let mut tracker = tracking.trackers.get(&client).cloned().unwrap_or_default();
            tracker.prefixes.push(word(&mut random));
            match random.next() % 3 {
                0 => tracking.stop(client),
                _ => tracking.start(client, tracker),
            }
            let key = word(&mut random);
            let hears = |it: &Tracker| it.prefixes.iter().any(|prefix| key.starts_with(prefix));
            let all = tracking.trackers.iter().filter(|(_, it)| hears(it));
            assert!(all.map(|(id, _)| *id).eq(tracking.with_prefix_of(&key)));
        }
        (0..20).for_each(|client| tracking.stop(client));
        assert!(tracking.broadcast.is_empty());
    }
}

//! Channels and patterns, with their subscribers at all replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use electrode_store::command::{Command, Flags};
use electrode_store::commands::matches;
use serde::{Deserialize, Serialize};

use super::{Item, Who};
use crate::clients::{Clients, Identity, Message};

/// What a connection listens to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Kind {
    /// The messages in a channel.
    Channel,
    /// The messages in all channels that match a pattern.
    Pattern,
    /// Changes of the keys that it caches. The name is empty.
    Tracking,
    /// The messages in a shard channel.
    Shard,
}

impl Kind {
    /// The kind of a command's channels.
    pub(crate) fn of(command: &Command) -> Kind {
        match command.flags {
            flags if flags.contains(Flags::SHARDED) => Kind::Shard,
            flags if flags.contains(Flags::PATTERNS) => Kind::Pattern,
            _ => Kind::Channel,
        }
    }

    /// The kinds that a client subscribes to.
    pub(crate) const SUBSCRIBED: [Kind; 3] = [Kind::Channel, Kind::Pattern, Kind::Shard];
}

const KINDS: [Kind; 4] = [Kind::Channel, Kind::Pattern, Kind::Tracking, Kind::Shard];

/// The subscribers, by kind and name.
#[derive(Debug, Default)]
pub(crate) struct Channels {
    local: [BTreeMap<Vec<u8>, BTreeSet<u64>>; KINDS.len()],
    remote: [BTreeMap<Vec<u8>, BTreeSet<Who>>; KINDS.len()],
    /// How many local names may be, or match, channels about keys.
    about_keys: usize,
}

/// Those channels begin with an underscore.
fn is_about_keys(kind: Kind, name: &[u8]) -> bool {
    let firsts: &[u8] = match kind {
        Kind::Channel => b"_",
        Kind::Pattern => b"_*?[\\",
        Kind::Tracking | Kind::Shard => b"",
    };
    name.first().is_some_and(|first| firsts.contains(first))
}

impl Channels {
    pub(crate) fn add(&mut self, kind: Kind, name: &[u8], client: u64) {
        let clients = self.local[kind as usize].entry(name.to_vec()).or_default();
        self.about_keys += usize::from(clients.is_empty() && is_about_keys(kind, name));
        clients.insert(client);
    }

    pub(crate) fn remove(&mut self, kind: Kind, name: &[u8], client: u64) {
        let named = &mut self.local[kind as usize];
        if let Some(clients) = named.get_mut(name) {
            clients.remove(&client);
            if clients.is_empty() {
                named.remove(name);
                self.about_keys -= usize::from(is_about_keys(kind, name));
            }
        }
    }

    pub(super) fn add_remote(&mut self, kind: Kind, name: Vec<u8>, who: Who) {
        self.remote[kind as usize]
            .entry(name)
            .or_default()
            .insert(who);
    }

    pub(super) fn remove_remote(&mut self, kind: Kind, name: &[u8], who: Who) {
        let named = &mut self.remote[kind as usize];
        if named
            .get_mut(name)
            .is_some_and(|all| all.remove(&who) && all.is_empty())
        {
            named.remove(name);
        }
    }

    pub(super) fn has_front(&self, front: u64) -> bool {
        let mut all = self.remote.iter().flat_map(BTreeMap::values).flatten();
        all.any(|who| who.front == front)
    }

    pub(super) fn forget_front(&mut self, front: u64) {
        for named in &mut self.remote {
            named.retain(|_, all| {
                all.retain(|who| who.front != front);
                !all.is_empty()
            });
        }
    }

    pub(super) fn has_local(&self) -> bool {
        self.local.iter().any(|named| !named.is_empty())
    }

    pub(super) fn has_remote(&self) -> bool {
        self.remote.iter().any(|named| !named.is_empty())
    }

    pub(super) fn hears_of_keys(&self) -> bool {
        self.about_keys > 0
    }

    /// This replica's subscribers of channels and patterns. Some may come twice.
    pub(super) fn local_clients(&self) -> impl Iterator<Item = u64> {
        let named = Kind::SUBSCRIBED
            .iter()
            .map(|kind| &self.local[*kind as usize]);
        named.flat_map(BTreeMap::values).flatten().copied()
    }

    /// This replica's subscriptions, for the other fronts.
    pub(super) fn local_items(&self) -> impl Iterator<Item = Item> {
        KINDS.into_iter().flat_map(|kind| {
            self.local[kind as usize]
                .iter()
                .flat_map(move |(name, clients)| {
                    clients.iter().map(move |client| Item::Listen {
                        client: *client,
                        kind,
                        name: name.clone(),
                    })
                })
        })
    }

    /// Passes a message to this replica's subscribers.
    pub(super) fn say(&self, channel: &[u8], text: &[u8], clients: &mut Clients) {
        // It is copied once for all of them, if there are any.
        let mut shared: Option<[Rc<[u8]>; 2]> = None;
        self.each_listener(channel, |client, pattern| {
            let [channel, text] = shared
                .get_or_insert_with(|| [channel.into(), text.into()])
                .clone();
            clients.send(
                client,
                Message::Published {
                    pattern,
                    channel,
                    text,
                },
            );
        });
    }

    /// Passes a message to this replica's subscribers of a shard channel.
    pub(super) fn say_in_shard(&self, channel: &[u8], text: &[u8], clients: &mut Clients) {
        if let Some(ids) = self.local[Kind::Shard as usize].get(channel) {
            let message = Message::Sharded {
                channel: channel.into(),
                text: text.into(),
            };
            ids.iter().for_each(|id| clients.send(*id, message.clone()));
        }
    }

    /// Passes each subscriber a text of its own, or none. Those of patterns count only `by_patterns`.
    pub(crate) fn say_to_each(
        &self,
        channel: &[u8],
        by_patterns: bool,
        clients: &mut Clients,
        text: impl Fn(&Identity) -> Option<Vec<u8>>,
    ) {
        self.each_listener(channel, |client, pattern| {
            if (by_patterns || pattern.is_none())
                && let Some(text) = text(&clients[client].identity)
            {
                let (channel, text) = (channel.into(), text.into());
                clients.send(
                    client,
                    Message::Published {
                        pattern,
                        channel,
                        text,
                    },
                );
            }
        });
    }

    fn each_listener(&self, channel: &[u8], mut call: impl FnMut(u64, Option<Rc<[u8]>>)) {
        let clients = self.local[Kind::Channel as usize].get(channel);
        clients
            .into_iter()
            .flatten()
            .for_each(|client| call(*client, None));
        for (pattern, clients) in &self.local[Kind::Pattern as usize] {
            if matches(pattern, channel) {
                let pattern: Rc<[u8]> = pattern[..].into();
                clients
                    .iter()
                    .for_each(|client| call(*client, Some(Rc::clone(&pattern))));
            }
        }
    }

    /// How many subscribers in the group hear a message in this channel: once for the channel, and
    /// once for each pattern that matches it.
    pub(crate) fn audience(&self, channel: &[u8]) -> usize {
        let at = Kind::Pattern as usize;
        let local = self.local[at].iter().map(|(name, all)| (name, all.len()));
        let remote = self.remote[at].iter().map(|(name, all)| (name, all.len()));
        let matching = local
            .chain(remote)
            .filter(|(pattern, _)| matches(pattern, channel));
        self.subscribers(Kind::Channel, channel) + matching.map(|(_, count)| count).sum::<usize>()
    }

    /// How many subscribers a channel has in the group, without those by patterns.
    pub(crate) fn subscribers(&self, kind: Kind, channel: &[u8]) -> usize {
        let at = kind as usize;
        self.local[at].get(channel).map_or(0, BTreeSet::len)
            + self.remote[at].get(channel).map_or(0, BTreeSet::len)
    }

    /// The names of this kind that have subscribers in the group.
    pub(crate) fn names(&self, kind: Kind) -> BTreeSet<&[u8]> {
        let names = self.local[kind as usize]
            .keys()
            .chain(self.remote[kind as usize].keys());
        names.map(Vec::as_slice).collect()
    }
}

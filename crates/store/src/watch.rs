//! What a store's ops do, told to those who watch it at one replica: messages for the listeners of
//! a channel, and changes of keys.
//!
//! Every replica executes the same ops in the same order. So each can tell its own clients, and all
//! of them get the same messages in the log's order.

use crate::command::Flags;
use crate::commands::Appended;
use crate::commands::find;
use crate::data::created::hash_of;
use crate::data::keyspace::FIELDS_EXPIRED;
use crate::data::value::Id;
use std::collections::BTreeMap;

/// Something that an op did, or that went by unseen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A message for everyone who listens to a channel.
    Published {
        /// The channel.
        channel: Vec<u8>,
        /// The message.
        message: Vec<u8>,
        /// Whether it is a shard channel. Those have their own subscribers.
        is_shard: bool,
    },
    /// A message that was published at another group of the cluster.
    Relayed {
        /// The channel.
        channel: Vec<u8>,
        /// The message.
        message: Vec<u8>,
    },
    /// A key has changed.
    Changed {
        /// The key's database.
        db: u8,
        /// What happened to it, in Redis's words: `set`, `del`, `expired`, `lpush`. See [`class_of`].
        event: &'static str,
        /// The key.
        key: Vec<u8>,
    },
    /// A command, a transaction or a script has added entries to a stream. This follows its other events.
    Appended(Appended),
    /// Any key of a database may have changed: it was flushed, or swapped with another.
    Flushed {
        /// The database; `None`: all of them.
        db: Option<u8>,
    },
    /// A unit with a notice was executed ([`Unit::notice`](crate::batch::Unit::notice)).
    Notice {
        /// The notice.
        bytes: Vec<u8>,
        /// What the unit's blocking command has found.
        attempt: Attempt,
    },
    /// A script has read these keys, and its unit had a notice.
    Read {
        /// The notice.
        notice: Vec<u8>,
        /// The keys.
        keys: Vec<Vec<u8>>,
    },
    /// The result of an op that was too long for a reply.
    Result {
        /// The op's seed.
        seed: u64,
        /// The result.
        bytes: Vec<u8>,
    },
    /// The replica has jumped to a later state, and nobody knows what happened in between.
    Missed,
}

/// The result of one execution of a blocking command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Attempt {
    /// It has found no element.
    Empty,
    /// A key has another type.
    WrongType,
    /// It has an element, or another error.
    Done,
}

/// What a watcher wants to know just now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Wanted {
    /// Messages.
    pub messages: bool,
    /// Changes of keys.
    pub keys: bool,
    /// New entries of streams.
    pub entries: bool,
    /// Notices, results and jumps. A notice makes the store report everything, since it may be the
    /// reason to want more.
    pub notices: bool,
}

impl Wanted {
    /// Every event.
    pub const ALL: Wanted = Wanted {
        messages: true,
        keys: true,
        entries: true,
        notices: true,
    };
}

/// The events that a store's watcher hasn't taken yet. They are no part of the state: any two are
/// equal, and nobody watches a clone.
#[derive(Debug, Default)]
pub(crate) struct Watched {
    pub(crate) wanted: Wanted,
    pub(crate) events: Vec<Event>,
}

impl Clone for Watched {
    fn clone(&self) -> Watched {
        Watched::default()
    }
}

impl PartialEq for Watched {
    fn eq(&self, _: &Watched) -> bool {
        true
    }
}

/// What the present op has done so far. It is no part of the state, either.
#[derive(Clone, Debug, Default)]
pub(crate) struct Events {
    wanted: Wanted,
    /// The event of the command that is being executed, and whether it has that without a change too.
    event: &'static str,
    always: bool,
    /// How many changes were reported, also while nobody wanted them.
    pub(crate) reported: u64,
    /// Whether the command reports its changes itself.
    pub(crate) muted: bool,
    list: Vec<Event>,
    /// The streams that the present step has added to, each with its first new ID and the number of additions.
    pub(crate) additions: BTreeMap<(u8, Vec<u8>), (Id, usize)>,
    /// The keys that were created, as hashes.
    pub(crate) created: Vec<u32>,
    /// How many keys have expired, over all ops.
    pub(crate) expired: u64,
}

impl PartialEq for Events {
    fn eq(&self, _: &Events) -> bool {
        true
    }
}

impl Events {
    /// An op begins.
    pub(crate) fn begin(&mut self, wanted: Wanted) {
        self.wanted = wanted;
    }

    /// The next changes have this event.
    pub(crate) fn begin_command(&mut self, event: &'static str) {
        self.begin_event(event, false);
    }

    /// The same for an event that may come `always`, also if a value stays as it was.
    pub(crate) fn begin_event(&mut self, event: &'static str, always: bool) {
        (self.event, self.always) = (event, always);
    }

    /// What [`Events::begin_event`] was last given.
    pub(crate) fn present(&self) -> (&'static str, bool) {
        (self.event, self.always)
    }

    /// A key has changed. Without an event it is that of the command.
    pub(crate) fn changed(&mut self, db: u8, event: Option<&'static str>, key: &[u8]) {
        self.reported += 1;
        self.expired += u64::from(event == Some("expired"));
        if self.wanted.keys && (!self.muted || matches!(event, Some("expired" | FIELDS_EXPIRED))) {
            self.list.push(Event::Changed {
                db,
                event: event.unwrap_or(self.event),
                key: key.to_vec(),
            });
        }
    }

    /// Whether the command has an event even if it leaves a value as it was.
    pub(crate) fn reports_always(&self) -> bool {
        self.always
    }

    /// All keys of a database, or of all of them, were removed or replaced.
    pub(crate) fn flushed(&mut self, db: Option<u8>) {
        if self.wanted.keys {
            self.list.push(Event::Flushed { db });
        }
    }

    /// A message is published.
    pub(crate) fn published(&mut self, channel: &[u8], message: &[u8], is_shard: bool) {
        if self.wanted.messages {
            self.list.push(Event::Published {
                channel: channel.to_vec(),
                message: message.to_vec(),
                is_shard,
            });
        }
    }

    /// A message has come from another group.
    pub(crate) fn relayed(&mut self, channel: &[u8], message: &[u8]) {
        if self.wanted.messages {
            let (channel, message) = (channel.to_vec(), message.to_vec());
            self.list.push(Event::Relayed { channel, message });
        }
    }

    /// An entry was added to a stream.
    pub(crate) fn appended(&mut self, db: u8, key: &[u8], id: Id) {
        if self.wanted.entries {
            let (first, count) = self.additions.entry((db, key.to_vec())).or_insert((id, 0));
            // The stream may have been deleted in between.
            (*first, *count) = (id.min(*first), *count + 1);
        }
    }

    pub(crate) fn push(&mut self, event: Event) {
        self.list.push(event);
    }

    /// A key was created.
    pub(crate) fn created(&mut self, db: u8, key: &[u8]) {
        self.created.push(hash_of(db, key));
    }

    /// A unit with a notice was executed.
    pub(crate) fn notice(&mut self, bytes: &[u8], attempt: Attempt) {
        if self.wanted.notices {
            self.wanted = Wanted::ALL;
            let bytes = bytes.to_vec();
            self.list.push(Event::Notice { bytes, attempt });
        }
    }

    /// A script has read keys.
    pub(crate) fn read(&mut self, notice: &[u8], keys: &[&[u8]]) {
        if self.wanted.keys {
            let (notice, keys) = (
                notice.to_vec(),
                keys.iter().map(|key| key.to_vec()).collect(),
            );
            self.list.push(Event::Read { notice, keys });
        }
    }

    /// The op's result is too long for a reply.
    pub(crate) fn result(&mut self, seed: u64, bytes: Vec<u8>) {
        if self.wanted.notices {
            self.list.push(Event::Result { seed, bytes });
        }
    }

    /// Hands over the events so far.
    pub(crate) fn report(&mut self, watched: &mut Watched) {
        watched.wanted = self.wanted;
        watched.events.append(&mut self.list);
    }
}

/// The letter of `notify-keyspace-events` that enables an event. It is 0 for changes that Redis
/// doesn't publish, such as `xack`. `n` is for `new`, which comes before the event of the command that
/// creates a key, and isn't part of `A`.
#[must_use]
pub fn class_of(event: &str) -> u8 {
    match event {
        "rename_from" | "rename_to" | "move_from" | "move_to" | "copy_to" => b'g',
        FIELDS_EXPIRED => b'h',
        "sortstore" => b'l',
        "zincr" | "georadiusstore" => b'z',
        _ if event.starts_with("xgroup-") => b't',
        "expired" => b'x',
        "evicted" => b'e',
        "new" => b'n',
        // The others are named like a command.
        _ => find(event.as_bytes())
            .filter(|command| !command.flags.contains(Flags::UNPUBLISHED))
            .map_or(0, |command| command.group.event_class()),
    }
}

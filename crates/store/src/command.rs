//! How a command of Redis's protocol is declared: once, in a table. The store executes some
//! commands ([`crate::commands`]), the server in front of it others; both use this type. The
//! answers to COMMAND and ACL CAT and the reference page are made from it.

mod access;

use bitflags::bitflags;

use access::Needs;
pub use access::{Access, has_option};

/// A command's declaration.
#[derive(Clone, Copy, Debug)]
pub struct Command {
    /// Its name, in lower case.
    pub name: &'static str,
    /// How many words a call has, with the name. A negative number means "at least so many".
    pub arity: i32,
    /// What kind of command it is, for people.
    pub group: Group,
    /// The version of Redis that introduced it.
    pub since: &'static str,
    /// What it does, in one sentence.
    pub summary: &'static str,
    /// What it does, for programs.
    pub flags: Flags,
    /// Where its keys are.
    pub keys: Keys,
    /// Its commands, if the first argument names one of several.
    pub subcommands: &'static [Command],
    /// The level of operations from which on the store knows it
    /// ([`StateMachine::level`](electrode_vr::StateMachine::level)).
    pub level: u32,
    /// Finds the level that the options of a call need.
    level_by: Option<FindLevel>,
    /// Finds whether a call is bounded.
    bounded_if: Option<FindBounded>,
    /// The keyspace event of its changes.
    pub event: &'static str,
    /// Categories that don't follow from `flags` and `group`, and those that do and don't apply.
    more: Categories,
    fewer: Categories,
    /// What it needs for its first key and for the others, if that doesn't follow from `flags`.
    needs: Option<Needs>,
}

/// A group of commands, as Redis's documentation has them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs, reason = "the names say it")]
pub enum Group {
    Generic,
    String,
    Bitmap,
    Hash,
    List,
    Set,
    SortedSet,
    Stream,
    HyperLogLog,
    Geo,
    Transactions,
    PubSub,
    Scripting,
    Connection,
    Server,
}

/// Where a command's keys are among its words; the name is word 0.
#[derive(Clone, Copy, Debug)]
pub struct Keys {
    /// The first key's place; 0: there is none at a fixed place.
    pub first: usize,
    /// The last key's place. A negative number counts from the end: -1 is the last word.
    pub last: i32,
    /// How far each key is from the next.
    pub step: usize,
    /// Finds the keys if their places depend on the words.
    by: Option<FindKeys>,
}

/// Finds the keys among the words of a call.
pub type FindKeys = for<'a> fn(&[&'a [u8]]) -> Vec<&'a [u8]>;

/// Finds the level that a call needs, from its words.
pub type FindLevel = fn(&[&[u8]]) -> u32;

/// Finds whether a call is bounded, from its words.
pub type FindBounded = fn(&[&[u8]]) -> bool;

bitflags! {
    /// What a command does. The flags in [`Flags::OF_REDIS`] have the names of Redis's COMMAND.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Flags: u32 {
        /// It may change the store.
        const WRITE = 1;
        /// It changes nothing in the store.
        const READONLY = 1 << 1;
        /// It may make the store larger.
        const DENYOOM = 1 << 2;
        /// It takes constant or logarithmic time.
        const FAST = 1 << 3;
        /// It is for operators.
        const ADMIN = 1 << 4;
        /// It belongs to publish and subscribe.
        const PUBSUB = 1 << 5;
        /// It may wait.
        const BLOCKING = 1 << 6;
        /// It can't be called by a script.
        const NOSCRIPT = 1 << 7;
        /// It is answered before a client has logged in.
        const NO_AUTH = 1 << 8;
        /// It can't be part of a transaction.
        const NO_MULTI = 1 << 9;
        /// It is answered while a replica isn't ready.
        const LOADING = 1 << 10;
        /// It is answered by a replica that may be out of date.
        const STALE = 1 << 11;
        /// Some of its keys are at places that depend on its words.
        const MOVABLEKEYS = 1 << 12;
        /// It doesn't protect its keys from eviction, or its write does that already.
        const NO_USE = 1 << 16;
        /// It protects them even after CLIENT NO-TOUCH.
        const ALWAYS_USES = 1 << 17;
        /// It has a keyspace event even if it leaves a value as it was.
        const ALWAYS_NOTIFIES = 1 << 18;
        /// Subscribers don't get its keyspace event.
        const UNPUBLISHED = 1 << 19;
        /// Its options may read keys that it doesn't name.
        const READS_BY_PATTERN = 1 << 20;
        /// Its first argument is a channel.
        const FIRST_IS_CHANNEL = 1 << 21;
        /// It subscribes to its arguments.
        const SUBSCRIBES = 1 << 22;
        /// It unsubscribes from them.
        const UNSUBSCRIBES = 1 << 23;
        /// Its channels are shard channels.
        const SHARDED = 1 << 24;
        /// Its arguments are patterns of channels.
        const PATTERNS = 1 << 25;
        /// A subscribed connection of RESP2 may send it.
        const WHILE_SUBSCRIBED = 1 << 26;
        /// It runs at once after MULTI.
        const UNQUEUED = 1 << 27;
        /// Its reply depends on the group's settings or users.
        const READS_SETTINGS = 1 << 28;
        /// It removes all keys.
        const FLUSHES = 1 << 29;
        /// Its arguments may name another database.
        const NAMES_DATABASE = 1 << 30;
        /// Its first argument is a cursor. Unless that is 0, a cluster routes the call by it.
        const CURSOR_HAS_SLOT = 1 << 31;
    }

    /// Categories for access rules, in the words of Redis's ACL CAT.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Categories: u32 {
        /// Keys of any type.
        const KEYSPACE = 1;
        /// Reads keys.
        const READ = 1 << 1;
        /// May write keys.
        const WRITE = 1 << 2;
        /// Sets.
        const SET = 1 << 3;
        /// Sorted sets.
        const SORTEDSET = 1 << 4;
        /// Lists.
        const LIST = 1 << 5;
        /// Hashes.
        const HASH = 1 << 6;
        /// Strings.
        const STRING = 1 << 7;
        /// Strings as bits.
        const BITMAP = 1 << 8;
        /// Publish and subscribe.
        const PUBSUB = 1 << 9;
        /// For operators.
        const ADMIN = 1 << 10;
        /// Takes constant or logarithmic time.
        const FAST = 1 << 11;
        /// Any command that isn't fast.
        const SLOW = 1 << 12;
        /// May wait.
        const BLOCKING = 1 << 13;
        /// To be used with care.
        const DANGEROUS = 1 << 14;
        /// The connection itself.
        const CONNECTION = 1 << 15;
        /// Transactions.
        const TRANSACTION = 1 << 16;
        /// Scripts.
        const SCRIPTING = 1 << 17;
        /// Streams.
        const STREAM = 1 << 18;
        /// Cardinality estimates.
        const HYPERLOGLOG = 1 << 19;
        /// Geospatial indexes.
        const GEO = 1 << 20;
    }
}

impl Flags {
    /// Those that COMMAND shows.
    pub const OF_REDIS: Flags = Flags::from_bits_truncate(0xffff);
}

impl Command {
    /// A command without keys or flags.
    #[must_use]
    pub const fn new(
        name: &'static str,
        arity: i32,
        group: Group,
        since: &'static str,
        summary: &'static str,
    ) -> Command {
        Command {
            name,
            arity,
            group,
            since,
            summary,
            flags: Flags::empty(),
            keys: Keys {
                first: 0,
                last: 0,
                step: 0,
                by: None,
            },
            subcommands: &[],
            level: 0,
            level_by: None,
            bounded_if: None,
            event: name,
            more: Categories::empty(),
            fewer: Categories::empty(),
            needs: None,
        }
    }

    /// The same for a command that stores know from this level of operations on.
    #[must_use]
    pub const fn since_level(mut self, level: u32) -> Command {
        self.level = level;
        self
    }

    /// The same for a command with options that came at later levels.
    #[must_use]
    pub const fn level_by(mut self, by: FindLevel) -> Command {
        self.level_by = Some(by);
        self
    }

    /// The level that a call needs.
    #[must_use]
    pub fn level_for(&self, words: &[&[u8]]) -> u32 {
        self.level.max(self.level_by.map_or(0, |by| by(words)))
    }

    /// The same for a command whose calls are bounded: they take no steps, and reply with a number, a state or an
    /// error. No limit can stop a short transaction of those, so it needs no undo log.
    #[must_use]
    pub const fn bounded(self) -> Command {
        self.bounded_if(|_| true)
    }

    /// The same if that depends on the options.
    #[must_use]
    pub const fn bounded_if(mut self, holds: FindBounded) -> Command {
        self.bounded_if = Some(holds);
        self
    }

    /// Whether a call is [bounded](Command::bounded) at this level.
    #[must_use]
    pub fn is_bounded(&self, words: &[&[u8]], level: u32) -> bool {
        level >= crate::level::CHAINS && self.bounded_if.is_some_and(|holds| holds(words))
    }

    /// The same with these flags too.
    #[must_use]
    pub const fn with(mut self, flags: Flags) -> Command {
        self.flags = self.flags.union(flags);
        self
    }

    /// The same with keys at fixed places; see [`Keys`].
    #[must_use]
    pub const fn keys_at(mut self, first: usize, last: i32, step: usize) -> Command {
        (self.keys.first, self.keys.last, self.keys.step) = (first, last, step);
        self
    }

    /// The same with keys that a function finds among the words, besides those at fixed places.
    #[must_use]
    pub const fn keys_by(mut self, by: FindKeys) -> Command {
        self.keys.by = Some(by);
        self.with(Flags::MOVABLEKEYS)
    }

    /// The same with categories that don't follow from its group and flags.
    #[must_use]
    pub const fn in_categories(mut self, categories: Categories) -> Command {
        self.more = self.more.union(categories);
        self
    }

    /// The same without categories that follow from its group and flags.
    #[must_use]
    pub const fn not_in(mut self, categories: Categories) -> Command {
        self.fewer = self.fewer.union(categories);
        self
    }

    /// The same with a keyspace event that isn't named like it.
    #[must_use]
    pub const fn event(mut self, event: &'static str) -> Command {
        self.event = event;
        self
    }

    /// The same as the front of several commands.
    #[must_use]
    pub const fn with_subcommands(mut self, subcommands: &'static [Command]) -> Command {
        self.subcommands = subcommands;
        self
    }

    /// Whether a call may have this many words, with the name.
    #[must_use]
    pub fn accepts(&self, words: usize) -> bool {
        let least = self.arity.unsigned_abs() as usize;
        if self.arity < 0 {
            words >= least
        } else {
            words == least
        }
    }

    /// The keys of a call, from its words. A call that its command doesn't accept may have fewer.
    #[must_use]
    pub fn keys<'a>(&self, words: &[&'a [u8]]) -> Vec<&'a [u8]> {
        let Keys {
            first,
            last,
            step,
            by,
        } = self.keys;
        let end = match usize::try_from(last) {
            Ok(last) => last + 1,
            Err(_) => (words.len() + 1).saturating_sub(last.unsigned_abs() as usize),
        };
        let mut keys = Vec::new();
        if first > 0 {
            let fixed = words.get(first..end.min(words.len())).unwrap_or_default();
            keys.extend(fixed.iter().step_by(step.max(1)));
        }
        if let Some(by) = by {
            keys.extend(by(words));
        }
        keys
    }

    /// Visits the same keys, and returns whether there is one. A single key needs no allocation.
    pub fn each_key(&self, words: &[&[u8]], mut each: impl FnMut(&[u8])) -> bool {
        match (self.keys.first, self.keys.last, self.keys.by) {
            (1, 1, None) => words.get(1).map(|key| each(key)).is_some(),
            _ => {
                let keys = self.keys(words);
                keys.iter().for_each(|key| each(key));
                !keys.is_empty()
            }
        }
    }

    /// Visits the words by whose slots a cluster routes a call: its keys, its shard channels, or its cursor.
    ///
    /// # Errors
    /// The first one of `each`.
    #[inline]
    pub fn try_each_routed<E>(
        &self,
        words: &[&[u8]],
        mut each: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let is_single = matches!(
            (self.keys.first, self.keys.last, self.keys.by),
            (1, 1, None)
        );
        if is_single
            || self
                .flags
                .contains(Flags::SHARDED | Flags::FIRST_IS_CHANNEL)
        {
            return words.get(1).map_or(Ok(()), |key| each(key));
        }
        if self.flags.contains(Flags::CURSOR_HAS_SLOT) {
            let cursor = words
                .get(1)
                .filter(|cursor| crate::slot::hash_tag(cursor).is_some());
            return cursor.map_or(Ok(()), |cursor| each(cursor));
        }
        match self.flags.contains(Flags::SHARDED | Flags::SUBSCRIBES) {
            true => words[1..].iter().copied().try_for_each(each),
            false => self.keys(words).into_iter().try_for_each(each),
        }
    }

    /// The categories that it belongs to.
    #[must_use]
    pub fn categories(&self) -> Categories {
        // Only its subcommands can be called.
        if !self.subcommands.is_empty() && !self.accepts(1) {
            return Categories::SLOW;
        }
        let mut categories = self.more | self.group.categories();
        for (flag, category) in [
            (Flags::WRITE, Categories::WRITE),
            (Flags::READONLY, Categories::READ),
            (Flags::ADMIN, Categories::ADMIN | Categories::DANGEROUS),
            (Flags::PUBSUB, Categories::PUBSUB),
            (Flags::BLOCKING, Categories::BLOCKING),
        ] {
            if self.flags.contains(flag) {
                categories |= category;
            }
        }
        categories.difference(self.fewer)
            | if self.flags.contains(Flags::FAST) {
                Categories::FAST
            } else {
                Categories::SLOW
            }
    }

    /// The error for a call with a wrong number of words, as Redis says it.
    #[must_use]
    pub fn arity_error(&self) -> String {
        let name = self.name;
        format!("ERR wrong number of arguments for '{name}' command")
    }
}

impl Group {
    /// Its name in COMMAND DOCS.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Group::Generic => "generic",
            Group::String => "string",
            Group::Bitmap => "bitmap",
            Group::Hash => "hash",
            Group::List => "list",
            Group::Set => "set",
            Group::SortedSet => "sorted-set",
            Group::Stream => "stream",
            Group::HyperLogLog => "hyperloglog",
            Group::Geo => "geo",
            Group::Transactions => "transactions",
            Group::PubSub => "pubsub",
            Group::Scripting => "scripting",
            Group::Connection => "connection",
            Group::Server => "server",
        }
    }

    /// The letter of `notify-keyspace-events` for its commands' events; 0: it has none.
    pub(crate) fn event_class(self) -> u8 {
        match self {
            Group::Generic => b'g',
            Group::String | Group::Bitmap | Group::HyperLogLog => b'$',
            Group::Hash => b'h',
            Group::List => b'l',
            Group::Set => b's',
            Group::SortedSet | Group::Geo => b'z',
            Group::Stream => b't',
            _ => 0,
        }
    }

    fn categories(self) -> Categories {
        match self {
            Group::Generic => Categories::KEYSPACE,
            Group::String => Categories::STRING,
            Group::Bitmap => Categories::BITMAP,
            Group::Hash => Categories::HASH,
            Group::List => Categories::LIST,
            Group::Set => Categories::SET,
            Group::SortedSet => Categories::SORTEDSET,
            Group::Stream => Categories::STREAM,
            Group::HyperLogLog => Categories::HYPERLOGLOG,
            Group::Geo => Categories::GEO,
            Group::Transactions => Categories::TRANSACTION,
            Group::PubSub => Categories::PUBSUB,
            Group::Scripting => Categories::SCRIPTING,
            Group::Connection => Categories::CONNECTION,
            Group::Server => Categories::empty(),
        }
    }
}

/// The keys after the word at `count`, which says how many there are.
#[must_use]
pub fn counted_keys<'a>(words: &[&'a [u8]], count: usize) -> Vec<&'a [u8]> {
    let number = words.get(count).and_then(|word| str::from_utf8(word).ok());
    let number: usize = number.and_then(|word| word.parse().ok()).unwrap_or(0);
    let rest = words.get(count + 1..).unwrap_or_default();
    rest[..number.min(rest.len())].to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SET: Command =
        Command::new("set", -3, Group::String, "1.0.0", "").with(Flags::WRITE.union(Flags::FAST));

    #[test]
    fn a_negative_arity_is_the_least() {
        assert!([2, 3, 9].map(|words| SET.accepts(words)) == [false, true, true]);
        let get = Command::new("get", 2, Group::String, "1.0.0", "");
        assert!([1, 2, 3].map(|words| get.accepts(words)) == [false, true, false]);
    }

    #[test]
    fn keys_are_found_from_both_ends_and_by_a_count() {
        let words: Vec<&[u8]> = vec![b"c", b"a", b"1", b"b", b"2"];
        let keys = |first, last, step| SET.keys_at(first, last, step).keys(&words);
        assert_eq!(keys(1, 1, 1), [b"a"]);
        assert_eq!(keys(1, -1, 2), [b"a", b"b"]);
        assert_eq!(keys(1, -2, 1), [b"a", b"1", b"b"]);
        assert_eq!(keys(7, 7, 1), [b""; 0]);
        assert_eq!(keys(3, -5, 1), [b""; 0]);
        let counted = SET.keys_by(|words| counted_keys(words, 2)).keys(&words);
        assert_eq!(counted, [b"b"]);
        let counted = SET.keys_by(|words| counted_keys(words, 4)).keys(&words);
        assert_eq!(counted, [b""; 0]);
    }

    #[test]
    fn categories_follow_from_group_and_flags() {
        let names = |command: Command| command.categories();
        assert_eq!(
            names(SET),
            Categories::STRING | Categories::WRITE | Categories::FAST
        );
        let more = SET.in_categories(Categories::DANGEROUS);
        assert!(names(more).contains(Categories::DANGEROUS));
    }
}

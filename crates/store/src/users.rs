//! What the store knows of the Redis port's users (docs/internals/redis-port.md, "Permissions"). It understands no
//! rules. It only tells whether a user is still the one against whom a server has checked some commands.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;
use std::sync::Arc;

use crate::Kv;
use crate::data::keyspace::Keyspace;
use crate::data::value::hash_pair;
use crate::settings::{self, KEY, USERS, field, fields};

/// The hash in the internal database with each user's line of an ACL file.
pub const LINES: &[u8] = b"users";

/// The hash with the number and the name of the latest removals.
pub const REMOVED: &[u8] = b"removed users";

/// A hash of a user's name, passwords, rules and last removal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Fingerprint(pub(crate) NonZeroU64);

impl Fingerprint {
    /// That of a user who isn't in the state. It is valid until the state has users.
    pub const UNSTORED: Fingerprint = Fingerprint(NonZeroU64::MIN);
}

/// The fingerprints of the users in the state.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Fingerprints {
    /// The version of the settings that they belong to.
    version: Option<u64>,
    /// `None`: the state has no users.
    stored: Option<Arc<Stored>>,
}

#[derive(Debug, PartialEq)]
struct Stored {
    by_name: BTreeMap<Vec<u8>, Fingerprint>,
    all: BTreeSet<Fingerprint>,
}

/// The number and the name in a value of [`REMOVED`].
#[must_use]
pub fn removal(value: &[u8]) -> Option<(u64, &str)> {
    let (number, name) = str::from_utf8(value).ok()?.split_once(' ')?;
    Some((number.parse().ok()?, name))
}

impl Stored {
    fn of(space: &Keyspace) -> Stored {
        let mut removed = BTreeMap::new();
        for (number, name) in fields(space, REMOVED).filter_map(|(_, value)| removal(value)) {
            let last = removed.entry(name.as_bytes()).or_insert(number);
            *last = number.max(*last);
        }
        let each = fields(space, LINES).map(|(name, line)| {
            let hash = hash_pair(removed.get(name).copied().unwrap_or(0), line);
            (name.to_vec(), Fingerprint(NonZeroU64::MIN | hash))
        });
        let by_name: BTreeMap<_, _> = each.collect();
        let all = by_name.values().copied().collect();
        Stored { by_name, all }
    }
}

impl Fingerprints {
    /// Computes them again if the settings have changed, as they do with every user.
    pub(crate) fn follow(&mut self, space: &Keyspace) {
        let version = settings::version(space);
        if std::mem::replace(&mut self.version, version) != version {
            self.stored = field(space, KEY, USERS).map(|_| Arc::new(Stored::of(space)));
        }
    }

    pub(crate) fn contains(&self, fingerprint: Fingerprint) -> bool {
        match &self.stored {
            Some(stored) => stored.all.contains(&fingerprint),
            None => fingerprint == Fingerprint::UNSTORED,
        }
    }
}

impl Kv {
    /// The fingerprint of the user with this name.
    #[must_use]
    pub fn fingerprint(&self, name: &str) -> Fingerprint {
        let stored = self.fingerprints.stored.as_ref();
        let found = stored.and_then(|stored| stored.by_name.get(name.as_bytes()));
        found.copied().unwrap_or(Fingerprint::UNSTORED)
    }
}

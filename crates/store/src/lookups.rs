//! Hits and misses: whether the keys of a client's reads exist. No result depends on them.

use crate::answer::{Answer, Answers};
use crate::command::Flags;
use crate::commands::find;
use crate::data::keyspace::Keyspace;

/// The hits and misses of some reads.
#[derive(Debug, Default)]
pub struct Lookups {
    /// The number of keys that existed.
    pub hits: u64,
    /// The number of keys that didn't.
    pub misses: u64,
    /// The database and the key of each miss. `None` saves the copies when nobody subscribes to them.
    pub missed_keys: Option<Vec<(u8, Vec<u8>)>>,
}

impl Lookups {
    /// Counts one key.
    #[inline]
    pub fn count(&mut self, db: u8, key: &[u8], exists: bool) {
        if exists {
            self.hits += 1;
        } else {
            self.misses += 1;
            if let Some(keys) = &mut self.missed_keys {
                keys.push((db, key.to_vec()));
            }
        }
    }

    /// Counts the keys of a command that has just given this reply. `found`: all its arguments are keys, and so many exist.
    pub(crate) fn count_command(
        &mut self,
        space: &Keyspace,
        words: &[&[u8]],
        reply: &[u8],
        found: Option<usize>,
    ) {
        if let Some(found) = found.filter(|_| self.missed_keys.is_none()) {
            self.hits += found as u64;
            self.misses += (words.len() - 1 - found) as u64;
        } else if let [name, key] = words
            && name.eq_ignore_ascii_case(b"get")
        {
            // The reply of the most frequent read saves a second search.
            let is_null = matches!(Answers::new(reply).next(), Some(Answer::Null));
            self.count(space.selected(), key, !is_null);
        } else if let Some(command) = find(words[0])
            && command.flags.contains(Flags::READONLY)
        {
            for key in command.keys(words) {
                self.count(space.selected(), key, space.entry(key).is_some());
            }
        }
    }
}

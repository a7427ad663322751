//! Which watches a move of slots concerns. Keys come and go without a change of their own then, so a watch of
//! their prefix has a gap. Other watches go on.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use crate::data::keyspace::Database;
use crate::slot::{hash_tag, slot_of};

/// Most prefixes that are remembered, and most bytes of each.
const PREFIXES: usize = 256;
const PREFIX_BYTES: usize = 1024;

/// A prefix with more keys is taken to have one in any slot.
const VISITED: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct Prefixes {
    /// The number of the last change of the group's slots.
    moved: u64,
    /// The latest prefixes that were watched, each with the last such change that may have concerned it.
    watched: Mutex<VecDeque<(Vec<u8>, u64)>>,
}

impl Prefixes {
    /// Notes that a prefix is watched. Returns the number of the last move that may have concerned it.
    pub(super) fn last_move(&self, prefix: &[u8]) -> u64 {
        let mut watched = self.watched.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, moved)) = watched.iter().find(|(known, _)| known == prefix) {
            return *moved;
        }
        if prefix.len() <= PREFIX_BYTES {
            watched.truncate(PREFIXES - 1);
            watched.push_front((prefix.to_vec(), self.moved));
        }
        self.moved
    }

    /// Some slots have come or gone at the change with this number. The database has their keys.
    pub(crate) fn on_move(
        &mut self,
        number: u64,
        keys: &Database,
        has_moved: impl Fn(u16) -> bool,
    ) {
        self.moved = number;
        let watched = self.watched.get_mut();
        for (prefix, moved) in watched.unwrap_or_else(PoisonError::into_inner) {
            let count = keys.positions_with(prefix).len();
            let is_concerned = match hash_tag(prefix) {
                Some(_) => has_moved(slot_of(prefix)),
                None if count > VISITED => true,
                None => (keys.range(prefix, true).take(count))
                    .any(|it| has_moved(slot_of(&it.key.whole()))),
            };
            if is_concerned {
                *moved = number;
            }
        }
    }
}

//! Removes the keys that have expired. An op removes a bounded number of them; the rest is absent for
//! every reader.

use super::Keyspace;
use super::fields::{PER_HASH, SWEPT_FIELDS};
use crate::data::tree::TOGETHER;
use crate::data::value::Bytes;

/// The keys that each op removes at its start.
const SWEPT_KEYS: usize = 32;

/// An op removes so many expired keys for each deadline that it has added.
const FOR_EACH_ADDED: usize = 2;

/// It removes no more fields than this, since one COPY can add millions of deadlines.
const MOST_FIELDS: usize = 1 << 17;

/// The deadlines that the present op has added. It is no part of the state: any two are equal.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Added {
    pub(super) keys: usize,
    pub(super) fields: usize,
}

impl PartialEq for Added {
    fn eq(&self, _: &Added) -> bool {
        true
    }
}

impl Keyspace {
    /// Removes some keys and fields that have expired, and selects database 0.
    pub(crate) fn sweep(&mut self) {
        self.sweep_up_to(SWEPT_KEYS, SWEPT_FIELDS);
    }

    /// Removes more than the op has added, so that expiry keeps up with any rate of writes.
    pub(crate) fn sweep_for_added(&mut self) {
        let Added { keys, fields } = std::mem::take(&mut self.added);
        let fields = (FOR_EACH_ADDED * (1 + PER_HASH) * fields).min(MOST_FIELDS);
        self.sweep_up_to(FOR_EACH_ADDED * keys, fields);
    }

    fn sweep_up_to(&mut self, keys: usize, fields: usize) {
        if !self.is_following && keys + fields > 0 {
            self.sweep_keys(keys);
            self.sweep_fields(fields);
        }
        self.select(0);
    }

    /// Whether a key or a field has expired, and a sweep would remove it.
    pub(crate) fn has_expired_data(&self) -> bool {
        !self.is_following && self.any_expires_before(self.clocks)
    }

    fn sweep_keys(&mut self, most: usize) {
        for done in 0..most {
            let due = self.databases().find_map(|(db, database)| {
                let key = database.due().first_passed(self.clocks)?;
                if done % TOGETHER == 0 {
                    database.prefetch_due(self.clocks, most - done);
                }
                Some((
                    db,
                    Bytes::from(key),
                    database.place(key).expect("a deadline has its key"),
                ))
            });
            let Some((db, key, place)) = due else {
                break;
            };
            self.select(db);
            self.remove_at(&place, &key, "expired");
        }
    }
}

//! Removes the fields of hashes that have expired.
//!
//! An op removes a bounded number of them. The rest is absent for every reader, and so is a hash that has
//! no other fields.

use super::Keyspace;
use crate::data::value::{Hash, ShortBytes};

/// The fields that each op removes at its start.
pub(super) const SWEPT_FIELDS: usize = 128;

/// Finding and updating a hash takes as long as removing so many fields.
pub(super) const PER_HASH: usize = 3;

/// The event of fields that have expired.
pub(crate) const FIELDS_EXPIRED: &str = "hexpired";

impl Keyspace {
    /// Removes some fields that have expired, in any database.
    pub(super) fn sweep_fields(&mut self, most: usize) {
        let (now, mut left) = (self.clocks, most);
        while left > 0
            && let Some((db, key)) = self.first_with_expired_field()
        {
            self.select(db);
            let place = self.current().place(&key).expect("a deadline has its key");
            let entry = self.entries().item(&place);
            if entry.has_expired(now) {
                self.remove_expired(&place, &key);
            } else {
                left -= self.remove_fields(&key, |hash| hash.remove_expired(now, left));
            }
            left = left.saturating_sub(PER_HASH);
        }
    }

    fn first_with_expired_field(&self) -> Option<(u8, ShortBytes)> {
        self.databases().find_map(|(db, database)| {
            let key = database.hashes_due().first_passed(self.clocks)?;
            Some((db, key.into()))
        })
    }

    /// Removes those of these fields that have expired. A command does this before it changes them.
    #[inline]
    pub(crate) fn sweep_named<'a>(
        &mut self,
        key: &[u8],
        fields: impl IntoIterator<Item = &'a &'a [u8]>,
    ) {
        let now = self.clocks;
        if self.has_expired_fields(key) {
            self.remove_fields(key, |hash| {
                let removed = |field: &&&[u8]| {
                    now.has_passed(hash.view().deadline(field)) && hash.remove(field)
                };
                fields.into_iter().filter(removed).count()
            });
        }
    }

    /// Whether a key exists, and has fields that have expired and haven't been removed.
    #[inline]
    pub(crate) fn has_expired_fields(&self, key: &[u8]) -> bool {
        let now = self.clocks;
        self.current().hashes_due().first_passed(now).is_some()
            && (self.entry(key)).is_some_and(|entry| entry.has_field_due(now))
    }

    /// Changes an existing hash with the event of expired fields, in place of the command's.
    fn remove_fields(&mut self, key: &[u8], remove: impl FnOnce(&mut Hash) -> usize) -> usize {
        let (event, always) = self.events.present();
        self.events.begin_command(FIELDS_EXPIRED);
        let count = self
            .change_some(key, remove)
            .expect("only a hash has fields");
        self.events.begin_event(event, always);
        count
    }
}

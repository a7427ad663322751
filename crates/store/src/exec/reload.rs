//! Gives collections the form that a load from a snapshot would give them, a few at a time.
//!
//! A collection that was once too large for a page stays a tree until it has lost half of its rows. So a replica that has
//! executed every op can have twice the memory of one that has loaded a checkpoint.

use super::snapshot::{read_value, whole_records};
use crate::data::allocated::Allocated as _;
use crate::data::keyspace::{Entry, INTERNAL};
use crate::data::value::Value;
use crate::{Kv, level};

/// No page has more bytes in a snapshot.
const LARGEST_PAGE: u64 = 16 << 10;

/// Visiting a key takes as long as copying so many bytes, and so does loading an element.
const VISIT: usize = 32;
const ELEMENT: usize = 512;

/// The progress of [`Kv::reload`].
#[derive(Debug, Default)]
pub struct Reload {
    db: u8,
    /// The next key to visit.
    next: Vec<u8>,
}

impl Kv {
    /// Works for as long as it takes to copy about so many bytes. The state stays the same. Returns whether the reload is over.
    ///
    /// It ends early beside a [clone](Kv::has_clones), which would keep both forms. Below level 3 replies depend on the
    /// form, so it does nothing in a state that can still execute such ops.
    pub fn reload(&mut self, reload: &mut Reload, bytes: usize) -> bool {
        if self.has_clones() || !self.space.has_one_estimate() {
            return true;
        }
        let (db, mut spent, mut smaller) = (reload.db, 0, Vec::new());
        let next = (self.space.database(db).range(&reload.next, true)).find(|entry| {
            if spent > bytes {
                return true;
            }
            spent += VISIT;
            if entry.value.is_tree() && entry.value.bytes() <= LARGEST_PAGE {
                spent += ELEMENT * entry.value.len();
                smaller.extend(smaller_form(entry).map(|it| (entry.key.whole().to_vec(), it)));
            }
            false
        });
        *reload = Reload {
            db: db + u8::from(next.is_none()),
            next: next.map_or_default(|entry| entry.key.whole().to_vec()),
        };
        for (key, value) in smaller {
            self.space.exchange_form(db, &key, value);
        }
        reload.db == INTERNAL
    }
}

fn smaller_form(entry: &Entry<'_>) -> Option<Value> {
    let records = whole_records(entry, 0, usize::MAX);
    let loaded = read_value(None, &records, level::LATEST, |deadline| deadline)
        .expect("the store reads what it writes");
    (loaded.allocated() < entry.value.owned().allocated()).then_some(loaded)
}

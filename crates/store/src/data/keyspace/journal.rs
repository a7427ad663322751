//! What has changed since a follower was last told: each key's entry before its first change, and whole databases.
//!
//! [`Databases`] records it where every change passes, so no command, expiry or rollback can be left out.

use std::collections::BTreeMap;

use super::databases::Databases;
use super::{Database, INTERNAL, Keyspace, OwnedEntry};
use crate::cluster::Ranges;
use crate::data::tree::TreePath;
use crate::data::value::ShortBytes;

/// A part of the way from one state to a later one. Pairs have the old state first.
#[derive(Debug)]
pub(crate) enum Step {
    /// A key of a database, which may be missing in either state.
    Key(u8, [Option<OwnedEntry>; 2]),
    Database(u8, Box<[Database; 2]>),
    Swap(u8, u8),
    /// The group now owns these slots of this database 0. `None`: it is in no cluster.
    Slots(Option<Ranges>, Box<Database>),
}

/// `None` while nothing is recorded. A clone has none, so replacing the state ends the record.
#[derive(Debug, Default)]
pub(super) struct Journal(pub(super) Option<Box<Record>>);

impl Clone for Journal {
    fn clone(&self) -> Journal {
        Journal(None)
    }
}

#[derive(Debug, Default)]
pub(super) struct Record {
    steps: Vec<Step>,
    /// The keys that have changed after those steps, with their earlier entries.
    keys: BTreeMap<(u8, ShortBytes), Option<OwnedEntry>>,
}

impl Databases {
    /// A key is about to change.
    #[cold]
    pub(super) fn note_key(&mut self, db: u8, key: ShortBytes, earlier: Option<OwnedEntry>) {
        if let Some(record) = &mut self.journal.0 {
            record.keys.entry((db, key)).or_insert(earlier);
        }
    }

    /// The same for an existing key.
    #[cold]
    pub(super) fn note_at(&mut self, db: u8, place: &TreePath) {
        let entry = self.get(db).entries().item(place).owned();
        self.note_key(db, entry.key.clone(), Some(entry));
    }

    /// Records steps behind the changes so far. Call it before the steps happen.
    pub(super) fn note<S>(&mut self, steps: impl FnOnce(&Databases) -> S)
    where
        S: IntoIterator<Item = Step>,
    {
        let Some(mut record) = self.journal.0.take() else {
            return;
        };
        let keys = std::mem::take(&mut record.keys).into_iter();
        record.steps.extend(keys.map(|((db, key), earlier)| {
            let present = self.get(db).stored(&key).map(|it| it.owned());
            Step::Key(db, [earlier, present])
        }));
        record.steps.extend(steps(self));
        self.journal.0 = Some(record);
    }

    /// Continues the record of the databases that these replace.
    pub(super) fn inherit(&mut self, previous: &mut Databases) {
        previous.note(|previous| {
            let pairs = (0..=INTERNAL).map(|db| (db, [previous.get(db), self.get(db)]));
            let used = pairs.filter(|(_, pair)| pair.iter().any(|it| !it.entries().is_empty()));
            used.map(|(db, pair)| Step::Database(db, Box::new(pair.map(Database::clone))))
                .collect::<Vec<_>>()
        });
        self.journal = std::mem::take(&mut previous.journal);
    }
}

impl Keyspace {
    /// Starts a new record, or ends the present one.
    pub(crate) fn record(&mut self, records: bool) {
        self.databases.journal = Journal(records.then(Box::default));
    }

    /// The number of steps in the record, if there is one.
    pub(crate) fn recorded(&self) -> Option<usize> {
        let record = self.databases.journal.0.as_ref()?;
        Some(record.steps.len() + record.keys.len())
    }

    /// Takes those steps.
    pub(crate) fn take_steps(&mut self) -> Option<Vec<Step>> {
        self.databases.note(|_| None);
        Some(std::mem::take(
            &mut self.databases.journal.0.as_mut()?.steps,
        ))
    }

    /// The slots whose keys clients see; `None` outside a cluster.
    pub(crate) fn own_slots(&self) -> Option<Ranges> {
        self.cluster().map(|it| it.map.slots_of(it.shard))
    }

    /// The group may have owned other slots before.
    pub(super) fn note_slots(&mut self, before: Option<&Ranges>) {
        let slots = self.own_slots();
        if slots.as_ref() != before {
            (self.databases).note(|it| Some(Step::Slots(slots, Box::new(it.get(0).clone()))));
        }
    }

    /// Continues the record of the keyspace that this one replaces.
    pub(crate) fn inherit(&mut self, previous: &mut Keyspace) {
        self.databases.inherit(&mut previous.databases);
        self.note_slots(previous.own_slots().as_ref());
    }
}

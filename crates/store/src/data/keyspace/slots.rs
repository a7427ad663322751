//! The keys of a group in a cluster: by their slots, and hidden while a slot isn't the group's.

use std::borrow::Cow;
use std::ops::RangeInclusive;
use std::sync::Arc;

use super::key::{Key, WholeKey};
use super::names::first_of_slot;
use super::{Entry, INTERNAL, Keyspace, expiring_fields};
use crate::cluster::{Cluster, Details, Place, Ranges, Table};
use crate::data::value::{End, List, Value, ValueRef};
use crate::pipeline::{put, take};
use crate::slot::{SLOTS, slot_of};

/// The keys of the internal database with the cluster's state, and with the fragments of a batch.
const STATE: &[u8] = b"cluster";
const FRAGMENTS: &[u8] = b"cluster fragments";

/// The first byte of that state; one more with [`Cluster::keeps_copies`].
const FORMAT: u8 = 1;

/// The same if that flag and [`Cluster::details`] follow the other fields.
const WITH_DETAILS: u8 = 3;

/// The keys that one op purges.
const PURGED: usize = 2048;

/// What follows from the stored state of the cluster. Any two are equal.
#[derive(Clone, Debug, Default)]
pub(super) struct Slots {
    table: Option<Arc<Table>>,
    /// Whether some keys may be hidden.
    hides: bool,
    /// The version of the stored state.
    version: u64,
}

impl PartialEq for Slots {
    fn eq(&self, _: &Slots) -> bool {
        true
    }
}

fn encode(cluster: &Cluster) -> Vec<u8> {
    match cluster.details == Details::default() {
        true => put(cluster, vec![FORMAT + u8::from(cluster.keeps_copies)]),
        false => put(
            &(cluster, cluster.keeps_copies, &cluster.details),
            vec![WITH_DETAILS],
        ),
    }
}

fn decode(bytes: &[u8]) -> Option<Cluster> {
    let (format, fields) = bytes.split_first()?;
    let (mut cluster, rest): (Cluster, _) = take(fields)?;
    match *format {
        WITH_DETAILS => (cluster.keeps_copies, cluster.details) = take(rest)?.0,
        FORMAT..WITH_DETAILS => cluster.keeps_copies = *format > FORMAT,
        _ => return None,
    }
    Some(cluster)
}

impl Keyspace {
    #[inline]
    pub(crate) fn table(&self) -> Option<&Table> {
        self.slots.table.as_deref()
    }

    #[inline]
    pub(crate) fn cluster(&self) -> Option<&Cluster> {
        self.table().map(|table| &table.cluster)
    }

    pub(crate) fn cluster_version(&self) -> u64 {
        self.slots.version
    }

    /// Stores the cluster's state. That is a change, so every later read index includes it.
    pub(crate) fn set_cluster(&mut self, cluster: Option<Cluster>) {
        self.within(INTERNAL, |space| {
            match &cluster {
                Some(it) => space.put(STATE, Value::String(encode(it).into()), 0),
                None => drop(space.remove(STATE)),
            }
            if cluster.as_ref().is_none_or(|it| it.import.is_none()) {
                space.remove(FRAGMENTS);
            }
        });
        let before = self.own_slots();
        self.order_by_slots(cluster.is_some());
        self.follow_cluster(cluster);
        self.note_slots(before.as_ref());
    }

    /// Reads the stored state.
    ///
    /// # Errors
    /// It is of a later release.
    pub(crate) fn load_cluster(&mut self) -> Result<(), &'static str> {
        let read = |value: ValueRef<'_>| match value {
            ValueRef::String(bytes, _) => decode(bytes),
            _ => None,
        };
        let stored = self.database(INTERNAL).stored(STATE);
        let cluster =
            stored.map(|it| read(it.value).ok_or("the cluster's state is of a later release"));
        self.follow_cluster(cluster.transpose()?);
        Ok(())
    }

    fn follow_cluster(&mut self, cluster: Option<Cluster>) {
        let imports = cluster.as_ref().is_some_and(|it| it.import.is_some());
        self.slots.table = cluster.map(|it| Arc::new(Table::of(it)));
        self.slots.version = self
            .database(INTERNAL)
            .stored(STATE)
            .map_or(0, |it| it.version);
        self.slots.hides = true;
        self.slots.hides = imports || self.hidden_keys() > 0;
    }

    /// Whether database 0 has its names in the order of their slots.
    pub(crate) fn is_by_slots(&self) -> bool {
        self.database(0).names().is_by_slots()
    }

    /// Changes that. It visits every key.
    pub(crate) fn order_by_slots(&mut self, by_slots: bool) {
        if self.is_by_slots() != by_slots {
            self.databases.reorder(by_slots);
        }
    }

    fn place_of(&self, key: &[u8]) -> Place {
        self.table()
            .map_or(Place::OWNED, |table| table.place(slot_of(key)))
    }

    /// Whether clients don't see this key of a database.
    #[inline]
    pub(crate) fn is_hidden(&self, db: u8, key: &[u8]) -> bool {
        self.slots.hides && db == 0 && !self.place_of(key).contains(Place::OWNED)
    }

    /// The same for an entry's key.
    #[inline]
    pub(crate) fn hides(&self, db: u8, key: Key<'_>) -> bool {
        self.slots.hides && self.is_hidden(db, &key.whole())
    }

    /// Whether a key of the selected database is a part of an import.
    pub(super) fn is_arriving(&self, key: &[u8]) -> bool {
        self.slots.hides && self.place_of(key).contains(Place::ARRIVING)
    }

    /// The number of hidden keys.
    pub(crate) fn hidden_keys(&self) -> usize {
        let Some(cluster) = self.cluster().filter(|_| self.slots.hides) else {
            return 0;
        };
        self.database(0).entries().len() - self.keys_in(&cluster.map.slots_of(cluster.shard))
    }

    pub(crate) fn keys_in(&self, slots: &Ranges) -> usize {
        slots.iter().map(|range| self.count_in(range)).sum()
    }

    pub(crate) fn count_in(&self, slots: RangeInclusive<u16>) -> usize {
        let database = self.database(0);
        let before = |slot| match slot {
            SLOTS => database.entries().len(),
            _ => database.names().count_before(slot),
        };
        before(slots.end() + 1) - before(*slots.start())
    }

    pub(crate) fn names_in(
        &self,
        slots: RangeInclusive<u16>,
    ) -> impl Iterator<Item = WholeKey<'_>> {
        let names = self
            .database(0)
            .names()
            .starting_at(first_of_slot(*slots.start()));
        names.take_while(move |key| slot_of(key) <= *slots.end())
    }

    /// The first slot with keys that the group neither owns nor imports.
    pub(crate) fn first_to_purge(&self) -> Option<u16> {
        let (table, names) = (
            self.table().filter(|_| self.slots.hides)?,
            self.database(0).names(),
        );
        let is_kept = |slot| table.place(slot).intersects(Place::OWNED | Place::ARRIVING);
        let mut slot = 0;
        loop {
            slot = (slot..SLOTS).find(|slot| !is_kept(*slot))?;
            slot = slot_of(&names.starting_at(first_of_slot(slot)).next()?);
            if !is_kept(slot) {
                return Some(slot);
            }
        }
    }

    /// Removes some of those keys.
    pub(crate) fn purge(&mut self) {
        if let Some(first) = self.first_to_purge() {
            let is_foreign = |key: &WholeKey<'_>| {
                !self
                    .place_of(key)
                    .intersects(Place::OWNED | Place::ARRIVING)
            };
            let keys = self
                .names_in(first..=SLOTS - 1)
                .take(PURGED)
                .filter(is_foreign);
            for key in keys.map(|key| key.to_vec()).collect::<Vec<_>>() {
                self.remove_hidden(&key);
            }
        }
        let imports = self.cluster().is_some_and(|it| it.import.is_some());
        self.slots.hides = imports || self.hidden_keys() > 0;
    }

    /// Removes a key of database 0 without an event.
    pub(crate) fn remove_hidden(&mut self, key: &[u8]) {
        if let Ok(place) = self.database(0).place(key) {
            self.changes += 1;
            self.databases.remove(0, &place, self.terms(), key);
        }
    }

    /// The same, and returns its value.
    pub(crate) fn take_hidden(&mut self, key: &[u8]) -> Option<Value> {
        let value = self.database(0).stored(key)?.value.owned();
        self.remove_hidden(key);
        Some(value)
    }

    /// Adds a new one in the same way.
    pub(crate) fn put_hidden(&mut self, key: &[u8], value: Value, expires: u64) {
        self.changes += 1;
        self.added.keys += usize::from(expires != 0);
        self.added.fields += expiring_fields(value.view());
        self.add(0, Entry::new(key, value.view(), expires, self.changes));
    }

    /// Makes all later versions higher than this one.
    pub(crate) fn raise_changes(&mut self, least: u64) {
        self.changes = self.changes.max(least);
    }

    pub(crate) fn push_fragment(&mut self, bytes: &[u8]) {
        let push = |list: &mut List| list.push(End::Right, bytes);
        let _ = self.within(INTERNAL, |space| space.change(FRAGMENTS, push));
    }

    /// The fragments so far, followed by these bytes.
    pub(crate) fn take_fragments<'a>(&mut self, last: &'a [u8]) -> Cow<'a, [u8]> {
        let stored = self.database(INTERNAL).stored(FRAGMENTS);
        let Some(ValueRef::List(list)) = stored.map(|it| it.value) else {
            return last.into();
        };
        let mut joined = Vec::with_capacity(list.elements().bytes() as usize + last.len());
        list.elements()
            .iter()
            .for_each(|fragment| joined.extend_from_slice(&fragment));
        joined.extend_from_slice(last);
        self.within(INTERNAL, |space| space.remove(FRAGMENTS));
        joined.into()
    }
}

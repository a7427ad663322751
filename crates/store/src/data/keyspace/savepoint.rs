//! The start of a transaction, to which a keyspace can return.

use super::{Added, Clocks, Events, Keyspace, Slots};

/// All of a keyspace but its keys, for which the databases keep an undo log.
#[must_use = "the undo log grows until a commit or a rollback"]
pub(crate) struct Savepoint {
    selected: u8,
    changes: u64,
    clocks: Clocks,
    added: Added,
    fallen_in_op: u64,
    is_following: bool,
    slots: Slots,
    events: Events,
}

impl Keyspace {
    /// Begins a transaction within the present op. There is one at a time.
    pub(crate) fn savepoint(&mut self) -> Savepoint {
        // A new field has to be saved, or named here.
        let Keyspace {
            databases,
            selected: _,
            highest_time: _,
            changes,
            clocks,
            bulk: _,
            level: _,
            counts_packed: _,
            estimate_level: _,
            measured: _,
            fallen: _,
            fallen_in_op,
            added,
            is_following,
            read_only: _,
            slots,
            events,
            recent: _,
            op: _,
            copies: _,
            clones: _,
        } = self;
        databases.begin_undo(*changes);
        Savepoint {
            changes: *changes,
            clocks: *clocks,
            added: *added,
            fallen_in_op: *fallen_in_op,
            is_following: *is_following,
            slots: slots.clone(),
            events: events.clone(),
            selected: self.selected(),
        }
    }

    /// Keeps the transaction's changes.
    pub(crate) fn commit(&mut self, _: Savepoint) {
        self.databases.commit();
    }

    /// Undoes them. What the op had changed before still reaches the history.
    pub(crate) fn roll_back(&mut self, before: Savepoint) {
        self.databases.roll_back(self.terms());
        self.recent.roll_back(before.changes);
        self.select(before.selected);
        self.fallen_in_op = before.fallen_in_op;
        (self.changes, self.clocks, self.added) = (before.changes, before.clocks, before.added);
        (self.is_following, self.slots, self.events) =
            (before.is_following, before.slots, before.events);
    }
}

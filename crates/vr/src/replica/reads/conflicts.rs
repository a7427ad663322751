//! The uncommitted ops that a read under a backup's lease has to wait for (docs/internals/reads.md, "Conflicts").

use alloc::vec::Vec;

use twox_hash::XxHash3_64;

use crate::any_machine::AnyMachine;
use crate::ids::{OpNumber, UnixTime};
use crate::replica::log::Log;
use crate::replica::scripts::resolving::is_request;
use crate::rules::{Rule, kept};

const SLOTS: usize = 4096;

/// The last op that may change a key of this slot.
#[derive(Clone, Copy, Debug, Default, Hash)]
struct Slot {
    op: OpNumber,
    /// The key's hash. `None`: uncommitted ops change several keys of the slot.
    hash: Option<u64>,
}

/// The keys that the log's last ops may change. A collision only makes a read wait for longer.
#[derive(Clone, Debug, Default, Hash)]
pub struct Conflicts {
    /// Empty until an op names a key.
    slots: Vec<Slot>,
    /// The last op that was looked at, and its time.
    indexed: OpNumber,
    time: UnixTime,
    /// The last op that may change anything at all, and the last one that may change any key.
    last_write: OpNumber,
    last_unnamed: OpNumber,
}

/// A key's slot and hash.
fn place(key: &[u8]) -> (usize, u64) {
    let hash = XxHash3_64::oneshot(key);
    (hash as usize % SLOTS, hash)
}

impl Conflicts {
    /// Takes the log's new ops above the commit number.
    pub(in crate::replica) fn follow(
        &mut self,
        log: &Log,
        commit: OpNumber,
        machine: &AnyMachine<'_>,
    ) {
        self.indexed = self.indexed.max(commit);
        for entry in log.entries_after(self.indexed) {
            let op = self.indexed.next();
            (self.indexed, self.time) = (op, entry.time);
            if entry.is_registration() || entry.is_read() && !entry.is_clock() {
                continue;
            }
            self.push(op, commit, |name| {
                is_request(entry) && machine.keys(&entry.op, name)
            });
        }
    }

    /// Takes the next op that may change anything. `keys` names its keys, as [`crate::StateMachine::keys`] does.
    pub fn push(
        &mut self,
        op: OpNumber,
        commit: OpNumber,
        keys: impl FnOnce(&mut dyn FnMut(&[u8])) -> bool,
    ) {
        (self.indexed, self.last_write) = (op, op);
        if !keys(&mut |key| self.add(key, op, commit)) {
            self.last_unnamed = op;
        }
    }

    fn add(&mut self, key: &[u8], op: OpNumber, commit: OpNumber) {
        self.slots.resize(SLOTS, Slot::default());
        let (index, hash) = place(key);
        let slot = &mut self.slots[index];
        let is_alone = slot.op <= commit || slot.hash == Some(hash);
        (slot.op, slot.hash) = (op, is_alone.then_some(hash));
    }

    /// Whether it knows all ops up to this one.
    #[must_use]
    pub fn reaches(&self, op: OpNumber) -> bool {
        op <= self.indexed
    }

    /// The last op that may change anything.
    #[must_use]
    pub fn last_write(&self) -> OpNumber {
        self.last_write
    }

    /// The elapsed clock at the last op. Any op may remove the keys that have expired by its time.
    #[must_use]
    pub fn elapsed(&self) -> u64 {
        self.time.0
    }

    /// The last op that may change a read's result. `keys` names its keys, as [`crate::StateMachine::keys`] does.
    pub fn last_for(&self, keys: impl FnOnce(&mut dyn FnMut(&[u8])) -> bool) -> OpNumber {
        let mut last = self.last_unnamed;
        let is_named = keys(&mut |key| {
            let (index, hash) = place(key);
            let is_same = |slot: &&Slot| slot.hash.is_none_or(|known| known == hash);
            let slot = self.slots.get(index).filter(is_same);
            last = last.max(slot.map_or(last, |slot| slot.op));
        });
        match is_named {
            _ if !kept(Rule::ReadWaitsForConflicts) => OpNumber(0),
            true => last,
            false => self.last_write,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn last_for(conflicts: &Conflicts, key: &[u8]) -> u64 {
        let keys = |name: &mut dyn FnMut(&[u8])| {
            name(key);
            true
        };
        conflicts.last_for(keys).0
    }

    #[test]
    fn keys_of_one_slot_conflict_only_while_both_are_uncommitted() {
        let keys = (0_u32..).map(u32::to_le_bytes);
        let keys: Vec<_> = keys.filter(|key| place(key).0 == 0).take(3).collect();
        let all = |conflicts: &Conflicts| [0, 1, 2].map(|at| last_for(conflicts, &keys[at]));
        let mut conflicts = Conflicts::default();
        assert_eq!(all(&conflicts), [0, 0, 0]);
        conflicts.add(&keys[0], OpNumber(1), OpNumber(0));
        assert_eq!(all(&conflicts), [1, 0, 0]);
        conflicts.add(&keys[1], OpNumber(2), OpNumber(0));
        conflicts.add(&keys[1], OpNumber(3), OpNumber(0));
        assert_eq!(all(&conflicts), [3, 3, 3]);
        conflicts.add(&keys[2], OpNumber(4), OpNumber(3));
        assert_eq!(all(&conflicts), [0, 0, 4]);
    }
}

//! The fetched log, until all of it is here and replaces a replica's own (protocol.md, rule 2).

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::ids::{OpNumber, ReplicaId};
use crate::message::{Entry, LogEnd, NewState};
use crate::replica::log::{chain, wire_bytes};

/// Those entries, and the digest that they lead to.
#[derive(Clone, Debug, Hash)]
pub(super) struct Staged {
    /// The op that the entries follow.
    base: OpNumber,
    /// The last op that is here. The next request is for the log after it.
    end: LogEnd,
    entries: Vec<Entry>,
    bytes: usize,
    /// Chunks that came before the one in front of them, and their senders, by the op that they follow.
    early: BTreeMap<OpNumber, (ReplicaId, NewState)>,
}

impl Staged {
    pub(super) fn after(start: LogEnd) -> Staged {
        Staged {
            base: start.op,
            end: start,
            entries: Vec::new(),
            bytes: 0,
            early: BTreeMap::new(),
        }
    }

    /// Drops the entries, and goes on after another op.
    pub(super) fn restart_after(&mut self, start: LogEnd) {
        let early = core::mem::take(&mut self.early);
        *self = Staged {
            early,
            ..Staged::after(start)
        };
    }

    pub(super) fn base(&self) -> OpNumber {
        self.base
    }

    pub(super) fn end(&self) -> LogEnd {
        self.end
    }

    pub(super) fn entries(&self) -> &[Entry] {
        &self.entries
    }

    pub(super) fn into_entries(self) -> Vec<Entry> {
        self.entries
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds the next entries, up to op `last`. Returns whether it has added any.
    pub(super) fn extend(&mut self, entries: Vec<Entry>, last: OpNumber) -> bool {
        let before = self.end.op;
        for entry in entries {
            if self.end.op < last {
                self.end.op = self.end.op.next();
                self.end.digest = chain(self.end.digest, self.end.op, &entry);
                self.bytes += wire_bytes(&entry);
                self.entries.push(entry);
            }
        }
        self.end.op > before
    }

    /// Keeps a chunk until those in front of it are staged. Its source doesn't send it again, so dropping it would
    /// cost a retry timeout.
    pub(super) fn hold(&mut self, from: ReplicaId, chunk: NewState, most: usize) {
        self.early.insert(chunk.after.op, (from, chunk));
        if self.early.len() > most {
            self.early.pop_last();
        }
    }

    /// The held chunk that follows the entries.
    pub(super) fn take_held(&mut self) -> Option<(ReplicaId, NewState)> {
        self.early = self.early.split_off(&self.end.op);
        self.early.remove(&self.end.op)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{ClientId, Digest, Nonce, RequestNumber, UnixTime, View};
    use crate::replica::log::Log;

    /// A log of the ops 11 to 20.
    fn log() -> Log {
        let mut log = Log::starting_after(OpNumber(10), Digest(1));
        for number in 11..=20 {
            log.append(Entry {
                client: ClientId(1),
                request: RequestNumber(number),
                time: UnixTime(0),
                op: [0].into(),
            });
        }
        log
    }

    fn end_at(op: u64) -> LogEnd {
        let op = OpNumber(op);
        let digest = log().digest_at(op).unwrap();
        LogEnd { op, digest }
    }

    #[test]
    fn entries_are_staged_up_to_the_announced_end_and_give_its_digest() {
        let mut staged = Staged::after(end_at(10));
        assert!(staged.extend(log().after(OpNumber(10)), OpNumber(15)));
        assert_eq!((staged.end(), staged.entries().len()), (end_at(15), 5));
        assert!(!staged.extend(log().after(OpNumber(15)), OpNumber(15)));
        staged.restart_after(end_at(18));
        assert_eq!((staged.base(), staged.bytes()), (OpNumber(18), 0));
    }

    #[test]
    fn the_nearest_early_chunks_wait_for_the_gap_before_them() {
        let mut staged = Staged::after(end_at(10));
        for after in [16, 14, 12] {
            let chunk = NewState {
                view: View(0),
                nonce: Nonce(0),
                after: end_at(after),
                entries: Vec::new(),
                log: end_at(20),
                commit: OpNumber(0),
            };
            staged.hold(ReplicaId(1), chunk, 2);
        }
        let held = [10, 14, 16].map(|op| {
            staged.restart_after(end_at(op));
            staged.take_held().map(|(_, chunk)| chunk.after.op.0)
        });
        assert_eq!(held, [None, Some(14), None]);
    }
}

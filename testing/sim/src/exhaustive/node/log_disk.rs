//! The disk of a log: its durable content, and the writes that wait. A disk makes writes durable in
//! their order, at any time. So when its machine stops, any number of them may be durable.

use std::collections::VecDeque;

use electrode_vr::{OpNumber, Stored, StoredError, View, Write};

use crate::checks::Rule;

/// The log that a start reads back is the result of the writes, one after the other.
pub(super) const WRITTEN: Rule = Rule {
    name: "each write follows what the disk has",
    source: "docs/internals/storage.md, \"Durability\"",
};

#[derive(Clone, Debug, Hash)]
pub(super) struct LogDisk {
    durable: Stored,
    waiting: VecDeque<Write>,
}

impl LogDisk {
    /// A disk with the log that was found; None at the first start.
    pub(super) fn new(found: Option<Stored>) -> LogDisk {
        LogDisk {
            durable: found.unwrap_or_else(Stored::empty),
            waiting: VecDeque::new(),
        }
    }

    pub(super) fn write(&mut self, write: Write) {
        self.waiting.push_back(write);
    }

    /// How many writes wait.
    pub(super) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// The last op that is durable.
    pub(super) fn op(&self) -> OpNumber {
        self.durable.op()
    }

    /// Makes the first waiting write durable. If it was an append, returns the view and the last op
    /// to report.
    pub(super) fn sync(&mut self) -> Result<Option<(View, OpNumber)>, StoredError> {
        let Some(write) = self.waiting.pop_front() else {
            return Ok(None);
        };
        let appended = match &write {
            Write::Append { view, .. } => Some(*view),
            _ => None,
        };
        self.durable.apply(write)?;
        Ok(appended.map(|view| (view, self.durable.op())))
    }

    /// Makes so many of the writes that wait durable.
    pub(super) fn sync_some(&mut self, count: usize) -> Result<(), StoredError> {
        (0..count).try_for_each(|_| self.sync().map(drop))
    }

    /// The log that the next life finds.
    pub(super) fn into_durable(self) -> Stored {
        self.durable
    }
}

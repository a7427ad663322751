//! A tool that reads the state of a running group, for a backup (docs/operating/maintenance.md). Any replica
//! gives it: a checkpoint at its commit number, piece by piece.
//!
//! There is one reader at a time, and a silent one is forgotten, since ops have to copy what they
//! change while a snapshot is kept.

use core::hash::{Hash, Hasher};

use super::Replica;
use super::checkpoint::Checkpoint;
use crate::epoch::{GroupReply, Shown};
use crate::ids::{Nonce, OpNumber, Time};
use crate::pieces::Pieces;
use crate::state_machine::StateMachine;
use crate::status::Status;

/// For how long a checkpoint is kept for a reader that says nothing, in nanoseconds.
const PATIENCE: u64 = 10_000_000_000;

/// A reader, and the checkpoint that is kept for it.
#[derive(Clone, Debug)]
pub(super) struct Reader<P> {
    name: Nonce,
    checkpoint: Checkpoint<P>,
    /// When it last asked.
    asked: Time,
}

impl<P> Hash for Reader<P> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.name, &self.checkpoint, self.asked).hash(state);
    }
}

impl<S: StateMachine> Replica<S> {
    /// Keeps a checkpoint for a reader, unless there is one already. It has everything up to `from`.
    pub(super) fn begin_reading(&mut self, name: Nonce, from: OpNumber) -> GroupReply {
        self.forget_silent_reader();
        if self.reader.as_ref().is_some_and(|it| it.name != name) {
            return GroupReply::NotYet("another backup is being taken from this replica".into());
        }
        if self.reader.is_none() {
            // The state at the commit number is good even while the group has no quorum.
            if !matches!(self.status, Status::Normal | Status::ViewChange) {
                return GroupReply::NotYet("this replica has no state yet".into());
            }
            if self.commit < from {
                let commit = self.commit;
                return GroupReply::NotYet(alloc::format!(
                    "this replica has op {commit}, and the group has op {from}"
                ));
            }
        }
        let checkpoint = match self.reader.take() {
            Some(known) => known.checkpoint,
            None => self.checkpoint_of_now(),
        };
        let reply = GroupReply::Checkpoint(Shown {
            op: checkpoint.op,
            log_digest: checkpoint.log_digest,
            digest: checkpoint.digest,
            length: checkpoint.length(),
        });
        self.reader = Some(Reader {
            name,
            checkpoint,
            asked: self.now,
        });
        reply
    }

    /// The piece of the reader's checkpoint that begins at this byte.
    pub(super) fn read_piece(&mut self, name: Nonce, offset: u64, count: u32) -> GroupReply {
        let reader = self.reader.as_mut().filter(|reader| reader.name == name);
        let Some(reader) = reader else {
            let why = "this replica doesn't keep that checkpoint any more";
            return GroupReply::Refused(why.into());
        };
        reader.asked = self.now;
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let count = count.min(self.config.limits.chunk_bytes);
        GroupReply::Piece(reader.checkpoint.content.piece(offset, count))
    }

    pub(super) fn forget_silent_reader(&mut self) {
        let now = self.now;
        self.reader
            .take_if(|reader| reader.asked.plus(PATIENCE) <= now);
    }
}

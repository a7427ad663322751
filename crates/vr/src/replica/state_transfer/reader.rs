//! A tool that reads the state of a running group, for a backup (docs/operating/maintenance.md). Any replica
//! gives it: a checkpoint at its commit number, piece by piece.
//!
//! There is one reader at a time, and a silent one is forgotten, since ops have to copy what they
//! change while a snapshot is kept.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::hash::{Hash, Hasher};

use crate::epoch::{GroupReply, Shown};
use crate::ids::{Nonce, OpNumber, Time};
use crate::pieces::Pieces;
use crate::replica::Replica;
use crate::replica::state_transfer::checkpoint::Checkpoint;
use crate::replica::state_transfer::log_readers::LogReaders;
use crate::status::Status;

/// For how long a checkpoint is kept for a reader that says nothing, in nanoseconds.
const PATIENCE: u64 = 10_000_000_000;

/// After this silence another reader may take its place, in nanoseconds. A live reader repeats a
/// request after a second.
const DISPLACED_AFTER: u64 = 2_500_000_000;

/// The tools for which a replica keeps a checkpoint or its log.
#[derive(Clone, Debug, Default, Hash)]
pub(in crate::replica) struct Readers {
    backup: Option<Reader>,
    pub(super) log: LogReaders,
}

impl Readers {
    /// The state has turned out to be wrong, so no backup file may get the rest of it.
    pub(in crate::replica) fn forget_backup(&mut self) {
        self.backup = None;
    }
}

/// A reader, and the checkpoint that is kept for it.
#[derive(Clone, Debug)]
struct Reader {
    name: Nonce,
    checkpoint: Checkpoint,
    /// The encoded log after the checkpoint, if the reader wants it.
    tail: Arc<[u8]>,
    /// When it last asked.
    asked: Time,
}

impl Hash for Reader {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.name, &self.checkpoint, self.asked).hash(state);
    }
}

impl Replica<'_> {
    /// Keeps a checkpoint for a reader, unless there is one already. It has everything up to `from`.
    pub(in crate::replica) fn begin_reading(&mut self, name: Nonce, from: OpNumber) -> GroupReply {
        let commit = self.commit;
        let known = self
            .readers
            .backup
            .as_ref()
            .is_some_and(|it| it.name == name);
        // A replica that hasn't met the others yet doesn't know how much of its log is committed.
        let takes_part = matches!(self.status, Status::Normal | Status::ViewChange);
        if !known && self.has_state() && (commit < from || !takes_part) {
            let from = from.max(self.log.op());
            return GroupReply::NotYet(alloc::format!(
                "this replica has op {commit}, and the group has op {from}"
            ));
        }
        if !known && self.is_outvoted() {
            return GroupReply::NotYet("this replica's state has diverged".into());
        }
        match self.keep_for_reader(name, false) {
            // A disk that hangs must not prevent a backup.
            Ok((shown, _)) if self.disk.hangs => GroupReply::Checkpoint(shown),
            Ok((shown, _)) => self
                .await_stable(shown.op)
                .unwrap_or(GroupReply::Checkpoint(shown)),
            Err(why) => GroupReply::NotYet(why.into()),
        }
    }

    /// The same with the log after the checkpoint.
    pub(in crate::replica) fn begin_reading_everything(&mut self, name: Nonce) -> GroupReply {
        match self.keep_for_reader(name, true) {
            Ok((shown, tail)) => GroupReply::Everything(shown, tail),
            Err(why) => GroupReply::NotYet(why.into()),
        }
    }

    /// Returns the reader's checkpoint, and the length of the log after it.
    fn keep_for_reader(&mut self, name: Nonce, log: bool) -> Result<(Shown, u64), &'static str> {
        let now = self.now;
        self.readers
            .backup
            .take_if(|it| it.name != name && it.asked.plus(DISPLACED_AFTER) <= now);
        let mut reader = match self.readers.backup.take_if(|it| it.name == name) {
            Some(known) => known,
            None if self.readers.backup.is_some() => {
                return Err("another backup is being taken from this replica");
            }
            None if !self.has_state() => return Err("this replica has no state yet"),
            None => Reader {
                name,
                checkpoint: self.checkpoint_of_now(),
                tail: if log {
                    self.tail().encode().into()
                } else {
                    [].into()
                },
                asked: now,
            },
        };
        reader.asked = now;
        let checkpoint = &reader.checkpoint;
        let shown = Shown {
            op: checkpoint.op,
            log_digest: checkpoint.log_digest,
            digest: checkpoint.digest,
            length: checkpoint.length(),
        };
        let tail = reader.tail.len() as u64;
        self.readers.backup = Some(reader);
        Ok((shown, tail))
    }

    /// The piece of the reader's checkpoint, and of the log after it, that begins at this byte. A
    /// request for the offset `u64::MAX` says that the reader is done. `None`: the reader has to ask again.
    pub(in crate::replica) fn read_piece(
        &mut self,
        name: Nonce,
        offset: u64,
        count: u32,
    ) -> Option<GroupReply> {
        let reader = self
            .readers
            .backup
            .as_mut()
            .filter(|reader| reader.name == name);
        let Some(reader) = reader else {
            let why = "this replica doesn't keep that checkpoint any more";
            return Some(GroupReply::Refused(why.into()));
        };
        reader.asked = self.now;
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let count = count.min(self.config.limits.chunk_bytes);
        let content = &reader.checkpoint.content;
        let mut piece = match offset < content.length() {
            true => content.piece_to_send(offset, count)?,
            false => Vec::new(),
        };
        let from = offset.saturating_sub(content.length());
        let tail = usize::try_from(from)
            .ok()
            .and_then(|at| reader.tail.get(at..));
        let tail = tail.unwrap_or_default();
        piece.extend(&tail[..tail.len().min(count - piece.len())]);
        if offset == u64::MAX {
            self.readers.backup = None;
        }
        Some(GroupReply::Piece(piece))
    }

    pub(in crate::replica) fn forget_silent_reader(&mut self) {
        let now = self.now;
        self.readers
            .backup
            .take_if(|reader| reader.asked.plus(PATIENCE) <= now);
    }
}

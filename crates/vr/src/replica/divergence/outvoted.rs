//! An outvoted state is saved before it is replaced (protocol.md, rule 33). The majority may be
//! wrong, and clients may have seen replies that only this state reflects. So is a state with committed
//! ops that the group has lost (rule 43).

use alloc::string::String;

use crate::ids::OpNumber;
use crate::message::{Entry, LogEnd};
use crate::replica::Replica;
use crate::replica::log::chain;
use crate::replica::start::saved::Tail;

/// What is saved of the present state.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct OutvotedFile {
    /// The op at which the present state was given to the driver.
    op: Option<OpNumber>,
    /// Whether the driver is still writing. It has one state at a time, perhaps an earlier one.
    writing: bool,
    /// The group lacks this committed op, and whether the driver has been given the state with it.
    pub(super) lost: Option<(OpNumber, bool)>,
}

impl OutvotedFile {
    /// The state was replaced or confirmed, so the next outvoting needs another file.
    pub(super) fn outdate(&mut self) {
        self.op = None;
    }

    /// This replica leads. Replies to ops after the file's need another file.
    pub(super) fn served_up_to(&mut self, commit: OpNumber) {
        self.op.take_if(|op| *op < commit);
    }

    pub(super) fn on_saved(&mut self) {
        self.writing = false;
    }
}

impl Replica<'_> {
    /// Has the driver save the state, unless it has it already. Returns whether the file is durable.
    pub(in crate::replica) fn save_outvoted(&mut self) -> bool {
        // Without an op there is no write to lose.
        if self.commit == OpNumber(0) {
            return true;
        }
        if self.integrity.file.op.is_none() && !self.integrity.file.writing {
            let state = self.checkpoint_of_now().stored();
            (self.integrity.file.op, self.integrity.file.writing) = (Some(state.op), true);
            self.out.save_outvoted(state, Tail::default());
        }
        !self.integrity.file.writing
    }

    /// A view's log lacks this committed op. Has the driver save state and log, once.
    pub(in crate::replica) fn save_lost_ops(&mut self, op: OpNumber) {
        if self.integrity.file.lost.is_none() {
            self.integrity.file.lost = Some((op, false));
            let reason = self.lost_ops_reason().unwrap_or_default();
            self.out.warn(reason);
        }
        let file = &mut self.integrity.file;
        if let Some((_, is_given @ false)) = file.lost.as_mut().filter(|_| !file.writing) {
            (*is_given, file.writing) = (true, true);
            let (state, tail) = (self.checkpoint_of_now().stored(), self.tail());
            self.out.save_outvoted(state, tail);
        }
    }

    /// Whether the log may be replaced by one that has these entries after `start`. If the group
    /// lacks committed ops, that has to wait until they are in a file.
    pub(in crate::replica) fn may_replace_log(&mut self, start: LogEnd, entries: &[Entry]) -> bool {
        let is_lost = |known: &LogEnd| {
            let ops = (start.op.0 + 1..=known.op.0).map(OpNumber);
            let end = ops.zip(entries).fold(start, |end, (op, entry)| LogEnd {
                op,
                digest: chain(end.digest, op, entry),
            });
            // A later checkpoint doesn't show which ops it has.
            start.op <= known.op && end != *known
        };
        let found = self.integrity.file.lost.map(|(op, _)| op);
        let Some(op) = found.or(self.disk.committed.filter(is_lost).map(|it| it.op)) else {
            return true;
        };
        self.save_lost_ops(op);
        !self.integrity.file.writing
    }

    /// The same if the log is only cut after `end`.
    pub(in crate::replica) fn may_cut_log(&mut self, end: LogEnd) -> bool {
        self.may_replace_log(end, &[])
    }

    /// Whether this replica has committed ops that its group lacks.
    #[must_use]
    pub fn has_lost_ops(&self) -> bool {
        self.integrity.file.lost.is_some()
    }

    pub(in crate::replica) fn lost_ops_reason(&self) -> Option<String> {
        let (op, _) = self.integrity.file.lost?;
        let next = match op > self.commit {
            true => "and then rejoins",
            false => {
                "and doesn't rejoin: copy that file, and start the replica with an empty state directory"
            }
        };
        Some(alloc::format!(
            "the group has lost acknowledged writes: op {op} is committed here, and missing there. This replica saves its \
             state as outvoted-N.backup, {next}"
        ))
    }
}

//! An outvoted state is saved before it is replaced (protocol.md, rule 33). The majority may be
//! wrong, and clients may have seen replies that only this state reflects.

use super::Replica;
use crate::ids::OpNumber;
use crate::state_machine::StateMachine;

/// What is saved of the present state.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct OutvotedFile {
    /// The op at which the present state was given to the driver.
    op: Option<OpNumber>,
    /// Whether the driver is still writing. It has one state at a time, perhaps an earlier one.
    writing: bool,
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

impl<S: StateMachine> Replica<S> {
    /// Has the driver save the state, unless it has it already. Returns whether the file is durable.
    pub(super) fn save_outvoted(&mut self) -> bool {
        // Without an op there is no write to lose.
        if self.commit == OpNumber(0) {
            return true;
        }
        if self.outvoted_file.op.is_none() && !self.outvoted_file.writing {
            let state = self.checkpoint_of_now().stored();
            self.outvoted_file = OutvotedFile {
                op: Some(state.op),
                writing: true,
            };
            self.out.save_outvoted(state);
        }
        !self.outvoted_file.writing
    }
}

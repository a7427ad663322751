//! The dirty flag, which says that the log on disk may lack ops for which its replica gave receipts (rules 50 and 51).

use crate::ids::OpNumber;
use crate::rules::{Rule, kept};

/// The flag of the last normal view.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::replica) enum DirtyFlag {
    #[default]
    Clear,
    /// It was written behind this op, so it is durable when a later op is.
    Set(OpNumber),
    /// A start found it. The log is complete again when it has this op of the primary.
    Found(Option<OpNumber>),
}

impl DirtyFlag {
    /// Whether receipts may be given, or counted, while the log is durable up to this op.
    pub(super) fn is_durable(self, durable: OpNumber) -> bool {
        match self {
            DirtyFlag::Clear | DirtyFlag::Found(_) => false,
            DirtyFlag::Set(after) => after < durable || !kept(Rule::FlagBeforeReceipts),
        }
    }

    pub(in crate::replica) fn is_incomplete(self) -> bool {
        matches!(self, DirtyFlag::Found(_))
    }

    /// Whether a log with this last op has to be compared with the primary's.
    pub(in crate::replica) fn wants_more_than(self, op: OpNumber) -> bool {
        matches!(self, DirtyFlag::Found(end) if end.is_none_or(|end| op < end))
    }

    /// The primary has named its last op in reply to a nonce of this process. No earlier receipt covers more.
    pub(in crate::replica) fn learn_end(&mut self, op: OpNumber) {
        if let DirtyFlag::Found(end @ None) = self {
            *end = Some(op);
        }
    }

    /// The log in memory ends with this op. The flag stays on disk until it is cleared behind that op.
    pub(super) fn complete_at(&mut self, op: OpNumber) {
        if self.is_incomplete() && !(self.wants_more_than(op) && kept(Rule::CompleteByNonce)) {
            *self = DirtyFlag::Set(OpNumber(0));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flag_is_durable_only_with_an_op_behind_it() {
        let flag = DirtyFlag::Set(OpNumber(7));
        assert!(!flag.is_durable(OpNumber(7)) && flag.is_durable(OpNumber(8)));
        assert!(!DirtyFlag::Clear.is_durable(OpNumber(8)));
    }

    #[test]
    fn a_log_is_complete_at_the_first_end_that_the_primary_names() {
        let mut flag = DirtyFlag::Found(None);
        flag.complete_at(OpNumber(100));
        flag.learn_end(OpNumber(102));
        flag.learn_end(OpNumber(200));
        flag.complete_at(OpNumber(101));
        assert!(flag.is_incomplete());
        flag.complete_at(OpNumber(102));
        assert!(!flag.is_incomplete() && flag != DirtyFlag::Clear);
    }
}

//! The reasons for which a driver can't go on, on any system.

use electrode_vr::{OpNumber, Unfit};

/// The driver can't get ops that the kernel accepted, so that going on could lose acknowledged ops;
/// or this replica doesn't fit its group.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Stopped {
    /// A record that the kernel stored is no Prepare.
    #[error("the ring buffer holds a record that isn't a Prepare ({0}); stopping, as in a crash")]
    BadRecord(String),
    /// Its settings differ from the others' (protocol.md, rule 23), or its release doesn't know all
    /// operations that the group uses (rule 29). Another start ends in the same way.
    #[error("this replica doesn't match its group: {0}")]
    Unfit(Unfit),
    /// It was removed from its group, which works without it. This is no failure.
    #[error(
        "this replica was removed from its group by epoch {epoch}. To bring it back, add it as a \
         new member, with an empty state directory"
    )]
    Removed {
        /// The epoch that began without it.
        epoch: u32,
    },
    /// The kernel accepted an op that never came out of the ring.
    #[error(
        "the kernel accepted op {last_op}, but the log ends at {op} a second after the fence; stopping, as in a crash"
    )]
    FenceIncomplete {
        /// The last op that the kernel accepted.
        last_op: OpNumber,
        /// The last op of the log.
        op: OpNumber,
    },
}

//! A backup's doubt in its primary (protocol.md, rules 11 and 22), and view changes (VR Revisited,
//! section 4.2).

use super::LogEnd;
use crate::ids::{LifeSign, Nonce, OpNumber, View};

/// Backup to primary: "I don't hear you; does your process live?" Its kernel answers for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Alive {
    /// The view that the receiver leads.
    pub view: View,
    /// Tells the answers apart.
    pub nonce: Nonce,
}

/// The primary's process lives. This puts off the receiver's doubt for a while and does nothing
/// else (rule 22).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct AliveOk {
    /// The view of the question.
    pub view: View,
    /// The nonce of the question.
    pub nonce: Nonce,
    /// How long ago the process had its last turn, in nanoseconds.
    pub since: u64,
}

/// "Would you support a change to `view`?" Changes nothing at the receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct PreVote {
    /// The view that the sender would move to.
    pub view: View,
}

/// "I have not heard from the primary of a view below `view` either."
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct PreVoteOk {
    /// The view of the PreVote.
    pub view: View,
}

/// Section 4.2, step 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct StartViewChange {
    /// The new view.
    pub view: View,
}

/// Section 4.2, step 2, without the log: the new primary fetches the entries that it lacks from the
/// replica with the best log, by [`super::GetState`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct DoViewChange {
    /// The new view.
    pub view: View,
    /// The latest view in which the sender's status was normal: stored on its own, not taken from
    /// the log.
    pub last_normal: View,
    /// The end of the sender's log.
    pub log: LogEnd,
    /// The sender's commit number.
    pub commit: OpNumber,
    /// Whether the log may lack ops that the sender has acknowledged (rule 42).
    pub is_unverified: bool,
    /// Whether the log may lack ops for which the sender gave receipts in its last normal view (rule 51).
    pub is_incomplete: bool,
}

/// Section 4.2, step 3, without the log: a backup whose log differs fetches by [`super::GetState`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct StartView {
    /// The new view.
    pub view: View,
    /// The end of the new view's log.
    pub log: LogEnd,
    /// The new primary's commit number.
    pub commit: OpNumber,
    /// Its number as a sign of life.
    pub sign: LifeSign,
}

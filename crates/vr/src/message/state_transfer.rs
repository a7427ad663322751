//! State transfer (VR Revisited, section 5.2).

use alloc::vec::Vec;

use super::{Entry, LogEnd};
use crate::ids::{Digest, LifeSign, Nonce, OpNumber, View};

/// Asks for the log after `after` (section 5.2). Neither side truncates anything.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct GetState {
    /// The sender's view. Only a replica in this very view answers.
    pub view: View,
    /// Tells the answers apart.
    pub nonce: Nonce,
    /// The sender has everything up to here.
    pub after: OpNumber,
    /// The latest sign of life of the view's primary that the sender has heard.
    pub sign: LifeSign,
}

/// A chunk of the log: the entries after `after`, as many as fit.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct NewState {
    /// The view of the question.
    pub view: View,
    /// The nonce of the question.
    pub nonce: Nonce,
    /// The sender's log up to the op before the first entry.
    pub after: LogEnd,
    /// The entries.
    pub entries: Vec<Entry>,
    /// The end of the sender's log.
    pub log: LogEnd,
    /// The sender's commit number.
    pub commit: OpNumber,
}

/// Asks for the part of checkpoint `op` from `offset` on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct GetCheckpoint {
    /// The sender's view.
    pub view: View,
    /// Tells the answers apart.
    pub nonce: Nonce,
    /// The op that the checkpoint stands at.
    pub op: OpNumber,
    /// The first byte that is asked for.
    pub offset: u64,
    /// As in [`GetState`].
    pub sign: LifeSign,
}

/// The log after the op asked for is trimmed, so the receiver takes this checkpoint first. Also the
/// answer to [`GetCheckpoint`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct CheckpointChunk {
    /// The view of the question.
    pub view: View,
    /// The nonce of the question.
    pub nonce: Nonce,
    /// The op that the checkpoint stands at.
    pub op: OpNumber,
    /// The digest of the log at `op`.
    pub log_digest: Digest,
    /// The digest of the whole checkpoint's bytes.
    pub digest: Digest,
    /// How many bytes it has.
    pub total: u64,
    /// Where this chunk starts.
    pub offset: u64,
    /// The chunk.
    pub bytes: Vec<u8>,
}

impl CheckpointChunk {
    /// The reply of a source that is still encoding its checkpoint. Releases before 0.6.0 ignore it.
    pub(crate) fn pending(view: View, nonce: Nonce) -> CheckpointChunk {
        CheckpointChunk {
            view,
            nonce,
            op: OpNumber(0),
            log_digest: Digest(0),
            digest: Digest(0),
            total: 0,
            offset: 0,
            bytes: Vec::new(),
        }
    }

    /// Whether it is such a reply.
    pub(crate) fn is_pending(&self) -> bool {
        self.total == 0 && self.bytes.is_empty()
    }
}

//! The comparison of states (protocol.md, rule 33). The paper has none.

use alloc::vec::Vec;

use crate::ids::{Digest, OpNumber};

/// A normal replica to the others, every second: my state had these digests.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct StateDigests {
    /// How the digests were computed ([`crate::StateMachine::digest_version`]).
    pub version: u32,
    /// Committed ops, oldest first, and the state machine's digest after each.
    pub samples: Vec<(OpNumber, Digest)>,
}

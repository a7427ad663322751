//! Checkpoints of the same op are the same bytes at every replica, whether they are taken, fetched,
//! sent or written to disk.

use std::collections::BTreeMap;

use electrode_vr::{Digest, OpNumber, StoredCheckpoint};

use super::{Rule, Verdict};
use crate::deferred::as_written;

pub(super) const RULE: Rule = Rule {
    name: "checkpoints of the same op are equal",
    source: "VR Revisited 5.1; docs/internals/protocol.md rule 14",
};

/// The checkpoints that any replica had.
#[derive(Debug, Default)]
pub(super) struct Checkpoints(BTreeMap<OpNumber, StoredCheckpoint>);

/// Bytes from an offset of a checkpoint on.
fn read(checkpoint: &StoredCheckpoint, offset: u64, count: usize) -> Vec<u8> {
    let bytes = checkpoint.content.read(offset, count);
    bytes.expect("it is in memory")
}

impl Checkpoints {
    /// A replica has this checkpoint.
    pub(super) fn check(&mut self, checkpoint: StoredCheckpoint, node: usize) -> Verdict {
        let checkpoint = as_written(checkpoint);
        let op = checkpoint.op;
        let known = self.0.entry(op).or_insert_with(|| checkpoint.clone());
        let all = |of| read(of, 0, usize::MAX);
        if *known == checkpoint && all(known) == all(&checkpoint) {
            return Ok(());
        }
        Err(differs(op, node, "has"))
    }

    pub(super) fn first(&self) -> Option<&StoredCheckpoint> {
        self.0.values().next()
    }

    /// A replica writes this checkpoint.
    pub(super) fn written(&self, checkpoint: &StoredCheckpoint, node: usize) -> Verdict {
        match self.0.get(&checkpoint.op) {
            Some(known) if *known != as_written(checkpoint.clone()) => {
                Err(differs(checkpoint.op, node, "writes"))
            }
            _ => Ok(()),
        }
    }

    /// A replica sends this part of a checkpoint, with the digests of log and content.
    pub(super) fn sent(
        &self,
        op: OpNumber,
        digests: (Digest, Digest),
        (offset, part): (u64, &[u8]),
        node: usize,
    ) -> Verdict {
        let Some(known) = self.0.get(&op) else {
            return Ok(());
        };
        let same = (known.log_digest, known.digest) == digests;
        if same && read(known, offset, part.len()) == part {
            return Ok(());
        }
        Err(differs(op, node, "sends"))
    }
}

fn differs(op: OpNumber, node: usize, does: &str) -> String {
    format!("the checkpoint of op {op} that replica {node} {does} differs from another's")
}

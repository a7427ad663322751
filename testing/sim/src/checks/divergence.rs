//! Replicas report a divergence only if a state machine has diverged. A repair reaches the disk,
//! and follows a file of the state that it replaces.

use electrode_vr::{Snapshot, Write};

use super::{Rule, Verdict};

pub(super) const RULE: Rule = Rule {
    name: "no false alarm of divergence; an outvoted state is saved, and no checkpoint of it stays on disk",
    source: "docs/internals/protocol.md rule 33",
};

/// The repairs of one process.
#[derive(Clone, Debug, Default)]
pub(super) struct Repairs {
    pub(super) count: u64,
    /// The last step repaired the state, and no checkpoint of it was written yet.
    unwritten: bool,
    /// Whether an outvoted state was saved since the last repair.
    pub(super) saved: bool,
}

impl Repairs {
    /// After each step. `possible`: states get flaws in this run.
    pub(super) fn check(&mut self, now: &Snapshot, possible: bool, node: usize) -> Verdict {
        if self.unwritten {
            return Err(format!("replica {node} doesn't write its repaired state"));
        }
        if now.repairs > self.count && !std::mem::take(&mut self.saved) {
            return Err(format!(
                "replica {node} replaced a state that it hadn't saved"
            ));
        }
        self.unwritten = now.repairs > self.count && now.durable.is_some();
        self.count = now.repairs;
        match &now.divergence {
            Some(found) if !possible => Err(format!("replica {node} reports {found:?}")),
            _ => Ok(()),
        }
    }

    /// An ordinary checkpoint may be skipped, so it doesn't count.
    pub(super) fn written(&mut self, write: &Write) {
        self.unwritten &= !matches!(write, Write::Installed(_));
    }
}

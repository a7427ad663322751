//! One value per op number: a replica that commits an op has the same op there as all others, and
//! the same log before it.

use electrode_vr::{OpNumber, Replica, View};

use super::{Committed, Rule, Verdict};

pub(super) const RULE: Rule = Rule {
    name: "a committed op has one value",
    source: "VR Revisited 8.1; docs/internals/protocol.md rule 13",
};

pub(super) fn check(
    committed: &mut Committed,
    replica: &Replica<'_>,
    before: OpNumber,
    commit: OpNumber,
    view: View,
    node: usize,
) -> Verdict {
    let mut op = before.next();
    while op <= commit {
        if let Some(digest) = replica.log_digest_at(op) {
            let agreed = committed.note(op, digest, view);
            if agreed != digest {
                return Err(format!(
                    "op {op} has another value at replica {node}, which commits it in view {view}"
                ));
            }
        }
        op = op.next();
    }
    Ok(())
}

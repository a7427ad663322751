//! At most one primary commits in a view: one replica, in one of its lives. A replica that forgot
//! that it was primary counts as another one.

use std::collections::BTreeMap;

use electrode_vr::View;

use super::{Rule, Verdict};

pub(super) const RULE: Rule = Rule {
    name: "one primary commits per view",
    source: "VR Revisited 4 and 8.1; docs/internals/protocol.md rule 6",
};

/// The replica that committed in each view, and the number of its life.
#[derive(Debug, Default)]
pub(super) struct Primaries(BTreeMap<View, (usize, u64)>);

impl Primaries {
    pub(super) fn check(&mut self, view: View, node: usize, life: u64) -> Verdict {
        let first = *self.0.entry(view).or_insert((node, life));
        if first == (node, life) {
            return Ok(());
        }
        Err(format!(
            "replica {node} (life {life}) commits in view {view} as replica {} (life {}) did",
            first.0, first.1
        ))
    }
}

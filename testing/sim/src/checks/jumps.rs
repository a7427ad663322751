//! No single message moves a replica by more views than the group has replicas.

use electrode_vr::{Status, View};

use super::{Rule, Verdict};

pub(crate) const RULE: Rule = Rule {
    name: "one message moves a replica by n views at most",
    source: "docs/internals/protocol.md rule 19",
};

/// `promised` has the promised view before a step and after it. The rule doesn't hold for a
/// recovering replica: it takes the view that f + 1 others named.
pub(crate) fn check(
    before: Option<(Status, View)>,
    promised: (View, View),
    replicas: usize,
    node: usize,
) -> Verdict {
    let takes_part = matches!(before, Some((Status::Normal | Status::ViewChange, _)));
    let (old, new) = promised;
    // The views of a later epoch begin anew.
    let old = old.max(View::first_of(new.epoch()));
    if takes_part && new.0 > old.0 + replicas as u64 {
        return Err(format!(
            "replica {node} had promised view {old} and goes to view {new} in one step, in a group of {replicas}"
        ));
    }
    Ok(())
}

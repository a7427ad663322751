//! A repeated Prepare in parts is the same message: one part of it leaves again, and others only
//! for a receiver that lacks them.

use std::collections::BTreeMap;

use electrode_vr::{OpNumber, View};

use super::{Rule, Verdict};

pub(super) const RULE: Rule = Rule {
    name: "a message in parts that is said again isn't sent again whole",
    source: "docs/internals/transport.md, \"Fragmentation\"",
};

/// Prepares that are remembered: fewer than their sender keeps.
const REMEMBERED: usize = 256;

/// The ids of Prepares that left in parts in one life, by receiver, view, last op and length.
#[derive(Clone, Debug, Default)]
pub(super) struct SaidAgain(BTreeMap<(usize, View, OpNumber, u64), u64>);

impl SaidAgain {
    /// The first part of a Prepare leaves.
    pub(super) fn note(
        &mut self,
        node: usize,
        to: usize,
        (view, op): (View, OpNumber),
        (id, total): (u64, u64),
    ) -> Verdict {
        let before = *self.0.entry((to, view, op, total)).or_insert(id);
        if self.0.len() > REMEMBERED {
            self.0.pop_first();
        }
        if before == id {
            Ok(())
        } else {
            Err(format!(
                "replica {node} sends its Prepare of op {op} to replica {to} as message {before:016x}, and again as {id:016x}"
            ))
        }
    }
}

//! To an address that hasn't shown that it receives, no answer is longer than its question. The
//! address here never asked: all questions in its name are forged.

use super::{Rule, Verdict};

pub(super) const RULE: Rule = Rule {
    name: "a forged source is sent no more than was sent in its name",
    source: "docs/internals/transport.md \"Authentication\"",
};

/// `asked` bytes came in the name of an address that receives nothing, and `answered` bytes left
/// for it.
pub(super) fn check(node: usize, asked: usize, answered: usize) -> Verdict {
    if answered <= asked {
        return Ok(());
    }
    Err(format!(
        "replica {node} sent {answered} bytes to who it heard {asked} from, all of them forged"
    ))
}

//! A read that a lease answers is answered before a newer view begins, and not by a primary that
//! resigned.

use electrode_vr::message::Resign;
use electrode_vr::{Message, View};

use super::{Life, Rule, Verdict};

pub(super) const RULE: Rule = Rule {
    name: "a lease holds while no newer view begins, and ends when its primary resigns",
    source: "VR Revisited 6.3; docs/internals/protocol.md, rules 15 and 18",
};

/// Notes whether the sender of this message has resigned.
pub(super) fn note(life: &mut Life, message: &Message) {
    match message {
        Message::Resign(Resign { view, .. }) => life.resigned = Some(*view),
        // The sender has taken up its office again.
        Message::Prepare(_) | Message::Commit(_) => life.resigned = None,
        _ => {}
    }
}

/// A primary answers a read in the step in which the request came, so by its lease.
pub(super) fn read(life: &Life, newest: Option<View>, view: View, node: usize) -> Verdict {
    if life.resigned == Some(view) {
        return Err(format!(
            "replica {node} resigned in view {view}, and answers a read by its lease"
        ));
    }
    match newest {
        Some(newest) if newest > view => Err(format!(
            "replica {node} answers a read by its lease of view {view}; view {newest} has begun"
        )),
        _ => Ok(()),
    }
}

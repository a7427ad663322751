//! No replica acknowledges an op that it hasn't: in user space only while it is normal, in the
//! kernel only for a normal backup.

use electrode_vr::message::PrepareOk;
use electrode_vr::{Message, OpNumber, Snapshot, Status};

use super::tail::stored_through;
use super::{Acked, Life, Rule, Verdict};
use crate::process::Seen;

pub(crate) const RULE: Rule = Rule {
    name: "an ack is for what is there, by who may give it",
    source: "VR Revisited 4.1 step 4; docs/internals/fast-path.md R1, R3; docs/internals/protocol.md rule 5",
};

pub(super) const ANSWERS: Rule = Rule {
    name: "a program answers with the view and the op that it was asked about",
    source: "docs/internals/fast-path.md, \"One tail word\"",
};

pub(crate) fn by_user_space(
    now: &Snapshot,
    op: OpNumber,
    last_op: OpNumber,
    node: usize,
) -> Verdict {
    if now.status != Status::Normal {
        return Err(format!(
            "replica {node} acknowledges op {op} while {:?}",
            now.status
        ));
    }
    if op > last_op || last_op > now.op {
        return Err(format!(
            "replica {node} acknowledges op {op}, newest {last_op}; its log ends at {}",
            now.op
        ));
    }
    Ok(())
}

/// A replica that becomes normal in a view has everything that it ever acknowledged in it, perhaps
/// in an earlier life.
pub(super) fn remembered(acked: &Acked, now: &Snapshot, node: usize) -> Verdict {
    let highest = acked.highest(now.view, node);
    if highest <= now.op {
        return Ok(());
    }
    Err(format!(
        "replica {node} is normal in view {} with a log up to op {}, but acknowledged op {highest} of this view before",
        now.view, now.op
    ))
}

/// A program's ack may leave late, but covers no more than the log had when the view ended at this
/// replica.
pub(super) fn by_kernel(life: &Life, process: Seen<'_>, message: &Message, node: usize) -> Verdict {
    let (Message::PrepareOk(ack) | Message::PrepareHeld(electrode_vr::message::PrepareHeld(ack))) =
        *message
    else {
        return Err(format!("the kernel of replica {node} sends {message:?}"));
    };
    let PrepareOk {
        view, op, last_op, ..
    } = ack;
    if op > last_op {
        return Err(format!(
            "the kernel of replica {node} acknowledges op {op}, newest {last_op}"
        ));
    }
    let Some(end) = life.stored.get(&view) else {
        return Err(format!(
            "the kernel of replica {node} acknowledges in view {view}, for which it wasn't armed"
        ));
    };
    let there = match end {
        Some(end) => *end,
        None => stored_through(process),
    };
    if last_op > there {
        return Err(format!(
            "the kernel of replica {node} acknowledges up to op {last_op} of view {view}; log and ring end at {there}"
        ));
    }
    Ok(())
}

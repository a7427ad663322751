//! A view is on disk before any message of it leaves, and before the programs are armed for it. No
//! promise is taken back, across restarts either.

use electrode_vr::{Message, Promise, Snapshot, Status, View};

use super::{Rule, Verdict};

pub(crate) const RULE: Rule = Rule {
    name: "a view is promised on disk first, and no promise is taken back",
    source: "Michael et al., DISC 2017; docs/internals/protocol.md rule 4; docs/internals/fast-path.md R2",
};

pub(crate) fn persisted(old: Option<Promise>, new: Promise, node: usize) -> Verdict {
    let Some(old) = old else {
        return Ok(());
    };
    if new.view < old.view || new.group != old.group {
        return Err(format!("replica {node} promised {old:?}, now {new:?}"));
    }
    Ok(())
}

pub(crate) fn normal(now: &Snapshot, disk: Option<Promise>, node: usize) -> Verdict {
    if now.status != Status::Normal {
        return Ok(());
    }
    // In the step that makes a replica normal, the promise is among the effects, which haven't run
    // yet. So the promise on disk may be below the view here, but never above it.
    match disk {
        Some(promise) if promise.view > now.view => Err(format!(
            "replica {node} is normal in view {}, below the promised {}",
            now.view, promise.view
        )),
        _ => Ok(()),
    }
}

pub(crate) fn arming(node: usize, view: View, disk: Option<Promise>) -> Verdict {
    match disk {
        Some(promise) if promise.view == view => Ok(()),
        _ => Err(format!(
            "replica {node} arms its kernel in view {view}; on disk is {disk:?}"
        )),
    }
}

/// A message that names a view as its sender's own may leave only when that view is the promised
/// one.
pub(crate) fn sent(message: &Message, disk: Option<Promise>, node: usize) -> Verdict {
    // These name a view that the sender proposes or has left, or they commit it to nothing.
    let is_exempt = matches!(
        message,
        Message::PreVote(_)
            | Message::PreVoteOk(_)
            | Message::GetState(_)
            | Message::NewState(_)
            | Message::GetCheckpoint(_)
            | Message::CheckpointChunk(_)
            | Message::Recovery(_)
            | Message::NewEpoch(_)
    );
    let Some(view) = message.view().filter(|_| !is_exempt) else {
        return Ok(());
    };
    if disk.map(|promise| promise.view) == Some(view) {
        return Ok(());
    }
    Err(format!(
        "replica {node} speaks of view {view} with {disk:?} on disk: {message:?}"
    ))
}

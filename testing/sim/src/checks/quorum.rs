//! The primary commits only ops that f + 1 replicas have: distinct backups that acknowledged them
//! in its view, and itself, in disk mode if its disk has them. A replica that acknowledged an op
//! has it in its log or its ring.

use electrode_vr::{Members, OpNumber, Snapshot, View};

use super::tail::stored_through;
use super::{Acked, Committed, Life, Rule, Verdict};
use crate::process::Seen;

pub(super) const RULE: Rule = Rule {
    name: "a quorum holds each committed op",
    source: "VR Revisited 4.1 step 5; docs/internals/fast-path.md R1, R4",
};

/// A primary believes of its backups only what they have said in this view.
pub(super) fn believed(acked: &Acked, now: &Snapshot, primary: usize) -> Verdict {
    for (node, (_, op)) in now.peers.iter().enumerate() {
        if node != primary && *op > acked.highest(now.view, node) {
            return Err(format!(
                "replica {primary} believes that replica {node} acknowledged op {op} of view {}, which it never did",
                now.view
            ));
        }
    }
    Ok(())
}

/// Checks a commit when it happens. `own` is the primary's last op, in disk mode the last one on
/// its disk.
pub(super) fn counted(
    acked: &Acked,
    members: Members,
    view: View,
    commit: OpNumber,
    own: OpNumber,
) -> Verdict {
    let primary = members.own().index();
    let votes = |node: usize| members.voting() >> node & 1 != 0;
    let backups = acked.highest.range((view, 0)..=(view, usize::MAX));
    let count = backups
        .filter(|((_, node), op)| *node != primary && votes(*node) && **op >= commit)
        .count();
    let quorum = members.quorum();
    if count + usize::from(own >= commit) >= quorum {
        return Ok(());
    }
    Err(format!(
        "replica {primary}, which has op {own}, commits op {commit} in view {view}, which {count} backups acknowledged; a quorum is {quorum}"
    ))
}

/// Checks a commit after its moment: the living replicas that acknowledged the op have it.
pub(super) fn held<'a>(
    acked: &Acked,
    lives: &[Life],
    committed: &Committed,
    view: View,
    primary: usize,
    commit: OpNumber,
    processes: &impl Fn(usize) -> Option<Seen<'a>>,
) -> Verdict {
    for (node, life) in lives.iter().enumerate() {
        // Only the present life counts, and only if the replica was normal in this view. Recovery
        // deals with the ops that it lost with an earlier life.
        let normal_here = life.entered == Some(view);
        let commit = commit.min(acked.highest(view, node));
        if node == primary || !normal_here || commit == OpNumber(0) {
            continue;
        }
        let Some(process) = processes(node) else {
            continue;
        };
        if stored_through(process) < commit {
            return Err(format!(
                "op {commit} is committed in view {view}; replica {node} acknowledged it, but its log and ring end at {}",
                stored_through(process)
            ));
        }
        let own = process.core().log_digest_at(commit);
        if own.is_some_and(|own| committed.digest(commit).is_some_and(|agreed| own != agreed)) {
            return Err(format!(
                "replica {node} acknowledged op {commit} of view {view}, but has another one there"
            ));
        }
    }
    Ok(())
}

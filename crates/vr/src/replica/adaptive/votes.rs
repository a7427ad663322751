//! Whether the logs of a quorum's votes have every committed op (rules 42, 51, 53 and 55).

use crate::ids::ReplicaId;
use crate::members::Members;
use crate::message::DoViewChange;
use crate::rules::{Rule, kept};

/// What a new primary does with the votes of at least a quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Verdict {
    /// It waits for more, since too few logs are verified.
    Wait,
    /// It waits for more, unless an operator accepts the loss of the ops that no quorum has synced (rule 55).
    NeedsPermission,
    /// It starts the view with the best log.
    Start,
    /// It does so, and records that acknowledged ops may be lost.
    StartWithLoss,
}

impl Verdict {
    /// Weighs these votes, the new primary's own among them.
    pub fn of(
        members: Members,
        votes: impl Iterator<Item = (ReplicaId, DoViewChange)> + Clone,
    ) -> Verdict {
        let (count, quorum) = (votes.clone().count(), members.quorum());
        let latest = votes
            .clone()
            .map(|(_, vote)| vote.last_normal)
            .max()
            .unwrap_or_default();
        // The ops of earlier views are in the latest one's first log, and those of an earlier epoch on a quorum's disks.
        let has_lost_ops = |vote: &DoViewChange| {
            vote.is_incomplete && vote.last_normal == latest && latest.epoch() == vote.view.epoch()
        };
        let verified = votes.clone().filter(|(_, vote)| !vote.is_unverified);
        let mut complete = verified.clone().filter(|(_, vote)| !has_lost_ops(vote));
        let has_held_ops = !votes.clone().any(|(_, vote)| has_lost_ops(&vote))
            || complete.clone().count() >= members.count() - quorum
            || complete
                .any(|(from, vote)| from == members.primary(latest) && vote.last_normal == latest)
            || !kept(Rule::CompleteVotesNeeded);
        let has_synced_ops = verified.count() >= quorum.min(count);
        match (count == members.count(), has_held_ops) {
            (true, false) => Verdict::StartWithLoss,
            (true, true) => Verdict::Start,
            (false, true) if has_synced_ops => Verdict::Start,
            (false, false) if has_synced_ops || !kept(Rule::PermissionNeedsVerifiedLogs) => {
                Verdict::NeedsPermission
            }
            (false, _) => Verdict::Wait,
        }
    }
}

//! Maps that contradict each other. Moves alone never cause that; a wrong file or a restore does. Such a conflict is
//! reported, and never decided by the shards' numbers.

use super::{Cluster, Report, Shard, Standing};
use crate::slot::SLOTS;

/// The start of every text about a conflict.
pub const CONFLICT: &str = "conflict: ";

/// What a group's problem is about. Problems cross the wire as texts, in replies and status reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProblemKind {
    /// Groups disagree about the owner of a slot. This is the most urgent kind.
    Conflict,
    /// Any other problem.
    Other,
}

impl ProblemKind {
    /// The kind of this problem, whose text may begin with the context of its cause.
    #[must_use]
    pub fn of(problem: &str) -> ProblemKind {
        if problem.contains(CONFLICT) {
            ProblemKind::Conflict
        } else {
            ProblemKind::Other
        }
    }
}

pub(super) fn two_owners(slot: u16, owners: [Shard; 2]) -> String {
    let [one, other] = owners;
    format!(
        "{CONFLICT}slot {slot} belongs to both shard {one} and shard {other}: see \"Conflicts\" in docs/cluster.md"
    )
}

impl Cluster {
    /// Why a report is that of another cluster of the same name, so that nothing may be learned from it.
    ///
    /// A group joins only when every other one knows it. If it has joined without this one, it may have
    /// no slots but those that this group's map gives it, and no later claims.
    #[must_use]
    pub fn foreign(&self, report: &Report) -> Option<String> {
        let (shard, profile) = (report.shard, &report.profile);
        if !self.is_member() || profile.standing != Standing::Member {
            return None;
        }
        let stored = self.peers.get(&shard).map(|it| &it.profile);
        if stored.is_some_and(|it| {
            it.standing == Standing::Member && it.incarnation != profile.incarnation
        }) {
            return Some(format!(
                "{CONFLICT}the group that replies as shard {shard} has been replaced, or is of another cluster: correct \
                 its `shard` line"
            ));
        }
        let stored = stored.filter(|it| it.incarnation == profile.incarnation);
        let knows_this = (report.known.get(&self.shard)).map(|it| *it == self.own.incarnation);
        if stored.is_some_and(|it| it.standing == Standing::Member || knows_this == Some(true)) {
            return None;
        }
        let differs = |slot: u16| {
            let (known, other) = (self.map.claim(slot), report.map.claim(slot));
            known != other && (other.owner == shard || other.epoch >= known.epoch)
        };
        (knows_this == Some(false) || (0..SLOTS).any(differs)).then(|| {
            format!(
                "{CONFLICT}shard {shard} and this group have formed separate clusters, and ignore each other. Give the newer \
                 group all `shard` lines, export any keys that it has, and start it with empty state directories"
            )
        })
    }

    /// A slot to which this member and another one give different owners in the same epoch.
    #[must_use]
    pub fn tie(&self, report: &Report) -> Option<String> {
        let are_members = self.is_member() && report.profile.standing == Standing::Member;
        if !are_members || self.map == report.map {
            return None;
        }
        (0..SLOTS).find_map(|slot| {
            let (known, other) = (self.map.claim(slot), report.map.claim(slot));
            (known.epoch == other.epoch && known.owner != other.owner)
                .then(|| two_owners(slot, [known.owner, other.owner]))
        })
    }
}

//! Which slots a restored group has. Each group's backup is of another moment, so a move may be in one and not in the
//! other. A slot goes to a group that has its keys.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use super::conflicts::{CONFLICT, two_owners};
use super::map::Claim;
use super::{Cluster, Phase, Ranges, Report, Shard, SlotMap, Standing};
use crate::data::keyspace::Keyspace;

/// Slots whose keys a group has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holding {
    /// The slots.
    pub slots: RangeInclusive<u16>,
    /// It rises with each move, so a higher one has later keys.
    pub epoch: u32,
    /// Whether the group has given them away. A restore takes that back unless the target has them.
    pub is_released: bool,
}

impl Keyspace {
    /// A group that has started from a backup no longer knows that it owns its slots.
    pub(crate) fn check_restored(&mut self, floor: u64) {
        let Some(mut cluster) = self.cluster().filter(|it| it.floor != floor).cloned() else {
            return;
        };
        if cluster.is_member() {
            cluster.own.standing = Standing::Restored;
        }
        (cluster.own.incarnation, cluster.own.attempt, cluster.floor) = (0, None, floor);
        // The target may lack the keys of a released move, and the source those of a sealed import.
        let released = cluster.current_move();
        if let Some(it) = released.filter(|it| it.phase == Phase::Released && cluster.keeps_copies)
        {
            cluster.map = cluster.taken_back(&it.slots);
        }
        cluster.moves.clear();
        let keeps_copies = cluster.keeps_copies;
        cluster.import.take_if(|it| !(it.is_sealed && keeps_copies));
        cluster.import.iter_mut().for_each(|it| it.attempt = 0);
        self.set_cluster(Some(cluster));
    }

    /// A restored group that leaves instead of joining keeps only the keys of its own slots.
    pub(super) fn drop_restored_copies(&mut self) {
        let restored = self
            .cluster()
            .filter(|it| it.own.standing == Standing::Restored);
        let Some(cluster) = restored.cloned() else {
            return;
        };
        let import = None;
        self.set_cluster(Some(Cluster { import, ..cluster }));
        while self.first_to_purge().is_some() {
            self.purge();
        }
    }
}

impl Cluster {
    /// The map before this group released these slots. It loses to a group that has taken them.
    fn taken_back(&self, slots: &Ranges) -> SlotMap {
        self.map.combined(&self.map, |slot, claim, _| {
            let epoch = claim.epoch.checked_sub(1).filter(|_| slots.contains(slot));
            let owner = self.shard;
            epoch.map_or(claim, |epoch| Claim { epoch, owner })
        })
    }

    /// The same for a backup of level 3, whose moves are forgotten: its hidden keys may be those of a released one.
    pub(super) fn map_with_hidden_keys(&self, space: &Keyspace) -> SlotMap {
        let hidden = (self.map.runs()).filter(|(slots, claim)| {
            claim.owner != self.shard && space.count_in(slots.clone()) > 0
        });
        let ranges: Vec<_> = hidden.map(|(slots, _)| slots.into_inner()).collect();
        self.taken_back(&ranges.try_into().expect("runs don't overlap"))
    }

    /// Whether it has started from a backup, and hasn't looked at its hidden keys yet.
    #[must_use]
    pub fn is_just_restored(&self) -> bool {
        self.own.standing == Standing::Restored && self.own.incarnation == 0
    }

    /// The slots whose keys a backup of this member has.
    #[must_use]
    pub fn holdings(&self) -> Vec<Holding> {
        let released = self.current_move().filter(|it| it.phase == Phase::Released);
        let map = released.map_or_else(|| self.map.clone(), |it| self.taken_back(&it.slots));
        let own = |map: &SlotMap, is_released| -> Vec<Holding> {
            let runs = map.runs().filter(|(_, claim)| claim.owner == self.shard);
            runs.map(|(slots, Claim { epoch, .. })| Holding {
                slots,
                epoch,
                is_released,
            })
            .collect()
        };
        // The kept slots are left out of the released ones.
        let released = map.combined(&self.map, |_, before, now| match now.owner == self.shard {
            true => Claim {
                epoch: 0,
                owner: Shard::MAX,
            },
            false => before,
        });
        [own(&self.map, false), own(&released, true)].concat()
    }

    /// The slots that a map gives this restored group, although it lacks their keys.
    #[must_use]
    pub fn lacks_of(&self, map: &SlotMap) -> Ranges {
        let has = |slot: &u16| {
            let import = self.import.as_ref();
            (self.map.owner(*slot) == self.shard
                || import.is_some_and(|it| it.slots.contains(*slot)))
                && !self.details.lost.contains(*slot)
        };
        Ranges::of(map.slots_of(self.shard).slots().filter(|slot| !has(slot)))
    }

    /// The map with which this group joins. `reports` are of all groups that aren't new, and not empty.
    ///
    /// # Errors
    /// They conflict.
    pub fn map_to_join(&self, reports: &[&Report]) -> Result<SlotMap, String> {
        if reports.iter().all(|it| it.map == reports[0].map) {
            return Ok(reports[0].map.clone());
        }
        let runs = reports.iter().flat_map(|it| it.map.runs());
        let ends: BTreeSet<u16> = runs.map(|(slots, _)| *slots.end()).collect();
        let (mut first, mut claims) = (0, Vec::new());
        for end in ends {
            claims.resize(usize::from(end) + 1, owner_among(reports, first)?);
            first = end + 1;
        }
        let map = SlotMap::of(claims.into_iter());
        // Until it has joined, a restored group keeps the standing in which it first saw another.
        let was = |shard: Shard, standing| match self.peers.get(&shard) {
            Some(peer) => peer.profile.standing == standing,
            None => shard == self.shard && self.own.standing == standing,
        };
        let restored = (reports.iter()).filter(|it| was(it.shard, Standing::Restored));
        if self.own.standing != Standing::Restored || restored.clone().count() < 2 {
            return Ok(map);
        }
        for Report {
            shard, map: own, ..
        } in restored
        {
            let slots = own.slots_of(*shard);
            let mut owners = slots.slots().map(|slot| (slot, map.owner(slot)));
            if let Some((slot, owner)) = owners.find(|it| was(it.1, Standing::Member)) {
                return Err(format!(
                    "{CONFLICT}the backup of shard {shard} has slot {slot}, and so does shard {owner}, which wasn't restored. \
                     To go back to the backup, restore shard {owner} too, or start it with empty state directories. To keep its \
                     data, see \"Conflicts\" in docs/cluster.md"
                ));
            }
        }
        Ok(map)
    }
}

/// A slot stays with a member. Otherwise it goes to the restored group with its latest keys, in a new epoch if a map
/// has a later claim. Groups that have joined with this result don't change it for the others.
fn owner_among(reports: &[&Report], slot: u16) -> Result<Claim, String> {
    let has_joined = |report: &Report| report.profile.standing == Standing::Member;
    let is_member = |claim: &Claim| {
        reports
            .iter()
            .any(|it| it.shard == claim.owner && has_joined(it))
    };
    let claims = reports.iter().map(|it| (*it, it.map.claim(slot)));
    let all = claims.clone().map(|it| it.1);
    let of_members = claims.clone().filter(|it| has_joined(it.0)).map(|it| it.1);
    let holders = claims.filter(|(it, claim)| claim.owner == it.shard && !has_joined(it));
    let mut holders = holders.map(|it| it.1);
    let rival = |of: Claim, it: &Claim| it.epoch == of.epoch && it.owner != of.owner;
    let conflict = |one: Claim, other: Claim| Err(two_owners(slot, [other.owner, one.owner]));
    let known = of_members.clone().max();
    if let Some(tied) = known.and_then(|known| {
        of_members
            .clone()
            .find(|it| rival(known, it) && is_member(it))
    }) {
        return conflict(known.unwrap_or(tied), tied);
    }
    if let Some(known) = known.filter(is_member) {
        // A backup with so late a claim is of a time that the cluster has gone back from.
        let later = holders.find(|it| it.epoch >= known.epoch);
        return later.map_or(Ok(known), |later| conflict(later, known));
    }
    let latest = all.clone().max().expect("there is one");
    let tied = all.clone().find(|it| rival(latest, it));
    let owner = match holders.clone().max() {
        Some(holder) => match holders.find(|it| rival(holder, it)) {
            Some(other) => return conflict(holder, other),
            None => holder.owner,
        },
        // Only its own moves change the slots of a member.
        None => match (known.filter(|_| is_member(&latest)), tied) {
            (Some(known), _) => known.owner,
            (None, Some(tied)) => return conflict(latest, tied),
            (None, None) => latest.owner,
        },
    };
    let is_latest = owner == latest.owner && tied.is_none();
    let epoch = latest.epoch.saturating_add(u32::from(!is_latest));
    Ok(Claim { epoch, owner })
}

//! Which slots a restored group has. Each group's backup is of another moment, so a move may be in one and not in the
//! other. A slot goes to a group that has its keys.

use super::conflicts::{CONFLICT, two_owners};
use super::map::Claim;
use super::{Cluster, Phase, Ranges, Report, Shard, SlotMap, Standing};
use crate::data::keyspace::Keyspace;
use crate::slot::SLOTS;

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

    /// The map with which this group joins. `reports` are of all groups that aren't new, and not empty.
    ///
    /// # Errors
    /// They conflict.
    pub fn map_to_join(&self, reports: &[&Report]) -> Result<SlotMap, String> {
        if reports.iter().all(|it| it.map == reports[0].map) {
            return Ok(reports[0].map.clone());
        }
        let claims = (0..SLOTS).map(|slot| owner_among(reports, slot));
        let map = SlotMap::of(claims.collect::<Result<Vec<_>, _>>()?.into_iter());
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

/// The latest claim of a slot, unless only a restored group has the slot's keys: then a later one for that group.
/// Groups that have joined with this result don't change it for the others.
fn owner_among(reports: &[&Report], slot: u16) -> Result<Claim, String> {
    let claims = reports.iter().map(|it| (*it, it.map.claim(slot)));
    let latest = claims.clone().map(|it| it.1).max().expect("there is one");
    let rival = |of: Claim, it: &Claim| it.epoch == of.epoch && it.owner != of.owner;
    let tied = claims.clone().map(|it| it.1).find(|it| rival(latest, it));
    let holders = claims.filter(|(it, claim)| claim.owner == it.shard);
    let holder = holders.clone().map(|it| it.1).max();
    let is_member = |claim: Claim| {
        (reports.iter())
            .any(|it| it.shard == claim.owner && it.profile.standing == Standing::Member)
    };
    let conflict = |one: Claim, other: Claim| Err(two_owners(slot, [other.owner, one.owner]));
    // Only its own moves change the slots of a member.
    let Some(holder) = holder.filter(|it| ![*it, latest].into_iter().chain(tied).any(is_member))
    else {
        return tied.map_or(Ok(latest), |tied| conflict(latest, tied));
    };
    match holders.map(|it| it.1).find(|it| rival(holder, it)) {
        Some(other) => conflict(holder, other),
        None if holder.owner == latest.owner && tied.is_none() => Ok(latest),
        None => Ok(Claim {
            epoch: latest.epoch.saturating_add(1),
            owner: holder.owner,
        }),
    }
}

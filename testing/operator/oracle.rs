//! What is true of the cluster, whatever its commands report.

use electrode_redis_machine::settings::catalog::{self, Head};
use electrode_store::cluster::Shard;
use electrode_store::slot::SLOTS;
use electrode_vr::Standing;

use super::world::{Replicated, World};
use crate::replica::directories::shards_in;

/// They are in different quarters of the slots.
const KEYS: [&str; 4] = ["a", "b", "c", "d"];

/// A client that counts its writes of each key.
#[derive(Default)]
pub(super) struct Keys([u64; KEYS.len()]);

impl Keys {
    /// At most one group takes a key, and has its last value. Returns whether some group has taken each.
    pub(super) fn write(&mut self, groups: &mut [Replicated]) -> bool {
        let mut served = 0;
        for (key, count) in KEYS.iter().zip(&mut self.0) {
            let (last, next) = (
                (*count > 0).then(|| count.to_string()),
                (*count + 1).to_string(),
            );
            let members = groups.iter_mut().filter(|it| serves(it));
            let found = Vec::from_iter(
                members.filter_map(|it| it.state.run(&["set", key, &next, "get"]).ok()),
            );
            assert!(
                found.is_empty() || found == [last],
                "key {key} was {count}, and is {found:?}"
            );
            *count += found.len() as u64;
            served += found.len();
        }
        served == KEYS.len()
    }
}

fn serves(group: &Replicated) -> bool {
    let store = group.state.machine.store();
    group.primary.is_some() && store.cluster().is_some_and(|it| it.is_member())
}

impl World {
    /// The number of shards in the latest catalog.
    pub(super) fn count(&self) -> Shard {
        let stores = self.groups.iter().map(|it| it.state.machine.store());
        let latest = stores.max_by_key(|store| Head::of(store).map(|it| it.version));
        latest.and_then(|it| catalog::shards(&it)).unwrap_or(0)
    }

    /// The latest group with this number.
    fn group_of(&self, shard: Shard) -> Option<&Replicated> {
        self.groups.iter().rfind(|group| group.shard == shard)
    }

    /// The slots of each shard, by its own state.
    pub(super) fn slots(&self) -> Vec<usize> {
        let slots = |shard| {
            let state = self
                .group_of(shard)?
                .state
                .cluster()
                .filter(|it| it.is_member())?;
            Some(state.map.slots_of(shard).count())
        };
        (0..self.count())
            .map(|shard| slots(shard).unwrap_or(0))
            .collect()
    }

    /// Whether every shard serves as a member.
    pub(super) fn is_sound(&self) -> bool {
        let count = self.count();
        count > 0 && (0..count).all(|shard| self.group_of(shard).is_some_and(serves))
    }

    /// Whether this machine's file lists a member that is up. Otherwise no command can reach the cluster by it.
    pub(super) fn finds_cluster(&self, machine: usize) -> bool {
        let lines = &self.machines[machine].file.replicas;
        let is_found = |index: &usize| {
            lines.get(*index).is_some_and(|it| !it.is_none())
                && self.machines[*index].supervisor.is_some()
        };
        self.members(0)[1].iter().any(is_found)
    }

    /// The voters of a shard, and all its members.
    pub(super) fn members(&self, shard: Shard) -> [Vec<usize>; 2] {
        let members = || {
            self.group_of(shard)
                .into_iter()
                .flat_map(|it| it.epoch.current())
        };
        let voters = members().filter(|it| it.standing == Standing::Voter);
        [
            voters.map(|it| it.replica.index()).collect(),
            members().map(|it| it.replica.index()).collect(),
        ]
    }

    /// Whether the cluster is what this command, which has succeeded, has asked for.
    pub(super) fn has_reached(&self, words: &[&str]) -> bool {
        let (slots, all) = (self.slots(), usize::from(SLOTS));
        let number = || words[2].parse::<usize>().unwrap();
        let filled = || slots.iter().copied().filter(|it| *it > 0);
        let (least, most) = (filled().min().unwrap_or(0), filled().max().unwrap_or(0));
        let mut groups = (0..self.count()).filter(|it| self.group_of(*it).is_some_and(serves));
        let is_whole = slots.iter().sum::<usize>() == all;
        match words[..2] {
            ["cluster", "resize"] => {
                slots.len() == number() && slots.iter().all(|it| it.abs_diff(all / number()) <= 1)
            }
            ["cluster", "add"] => is_whole && slots.get(number()).is_some_and(|it| it + 1 >= most),
            ["cluster", "remove"] => is_whole && slots.len() == number(),
            ["cluster", "drain"] => is_whole && slots.get(number()).is_none_or(|it| *it == 0),
            ["cluster", "rebalance"] => is_whole && most - least <= 1,
            ["member", "replace"] => groups.all(|shard| {
                let [voters, members] = self.members(shard);
                !members.contains(&number()) && voters.contains(&(self.machines.len() - 1))
            }),
            _ => unreachable!("{words:?}"),
        }
    }

    /// Whether these machines have the cluster's shards and nothing else, and are the members of each.
    pub(super) fn is_tidy(&self, machines: &[usize]) -> bool {
        let shards = Vec::from_iter(0..self.count());
        let has_shards = |index: &usize| {
            let machine = &self.machines[*index];
            machine.processes.keys().eq(&shards)
                && machine.disks.keys().eq(&shards)
                && shards_in(&machine.directory) == shards
        };
        let knows_only_them = |group: &Replicated| {
            (group.state.cluster()).is_some_and(|it| it.peers.len() + 1 == shards.len())
        };
        machines.iter().all(has_shards)
            && (shards.iter()).all(|shard| self.members(*shard) == [machines, machines])
            && (shards.iter()).all(|shard| self.group_of(*shard).is_some_and(knows_only_them))
    }
}

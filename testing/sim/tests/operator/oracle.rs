//! The rules that hold whatever the operator does.
//!
//! Groups that join with each other form a *cluster*. One that joins without any other forms a new one.

use std::collections::BTreeMap;

use electrode_store::cluster::{Amendment, Cluster, Shard, Standing};
use electrode_store::slot::slot_of;

use crate::group::Group;

/// Each is in a slot of its own.
pub(crate) const KEYS: [&str; 4] = ["a", "b", "c", "d"];

pub(crate) fn slot(key: usize) -> u16 {
    slot_of(KEYS[key].as_bytes())
}

#[derive(Default)]
pub(crate) struct Oracle {
    /// The cluster of each incarnation that has joined.
    clusters: BTreeMap<u64, usize>,
    /// The incarnations that have started from a backup.
    restored: Vec<u64>,
    /// Each shard's last incarnation, by its cluster.
    latest: BTreeMap<(usize, Shard), u64>,
    /// The keys that have to exist, by their clusters. Some have a last value, with the incarnation that took it.
    values: BTreeMap<(usize, usize), Option<(String, u64)>>,
    /// The incarnation that last served each.
    servers: BTreeMap<(usize, usize), u64>,
    writes: u64,
    /// The cluster and the state of each member that isn't replaced, by its address.
    pub(crate) members: BTreeMap<usize, (usize, Cluster)>,
    pub(crate) losses: u64,
}

impl Oracle {
    /// That of a member that hasn't been replaced.
    pub(crate) fn cluster_of(&self, state: &Cluster) -> Option<usize> {
        let (incarnation, shard) = (state.own.incarnation, state.shard);
        let cluster = *self.clusters.get(&incarnation)?;
        (self.latest[&(cluster, shard)] == incarnation).then_some(cluster)
    }

    /// Whether all other members that run have accepted another group in its place. It can't know that while it is cut off.
    fn is_fenced(&self, state: &Cluster, states: &[Option<Cluster>]) -> bool {
        let members = states
            .iter()
            .flatten()
            .filter(|it| self.cluster_of(it) == self.cluster_of(state));
        let known: Vec<_> = members
            .filter_map(|it| Some(it.peers.get(&state.shard)?.profile.incarnation))
            .collect();
        !known.is_empty() && !known.contains(&state.own.incarnation)
    }

    fn on_join(&mut self, state: &Cluster, states: &[Option<Cluster>]) {
        let (own, peers) = (
            state.own.incarnation,
            state.peers.values().map(|it| it.profile.incarnation),
        );
        let knows = |one: &Cluster, other: &Cluster| {
            one.incarnation_of(other.shard) == Some(other.own.incarnation)
        };
        let mut linked = states
            .iter()
            .flatten()
            .filter(|it| knows(it, state) && knows(state, it));
        let known = linked.find_map(|it| self.clusters.get(&it.own.incarnation).copied());
        let cluster = known.unwrap_or(self.clusters.len());
        if known.is_none() && peers.chain([own]).any(|it| self.restored.contains(&it)) {
            self.values
                .extend((0..KEYS.len()).map(|key| ((cluster, key), None)));
        }
        self.clusters.insert(own, cluster);
        // Only the keys that the replaced group has served, or was about to, may be older now.
        if self.latest.insert((cluster, state.shard), own).is_some() {
            for key in (0..KEYS.len()).filter(|key| state.map.owner(slot(*key)) == state.shard) {
                self.values
                    .entry((cluster, key))
                    .and_modify(|it| *it = None);
            }
        }
    }

    /// Reads and writes each key at each group that serves it.
    pub(crate) fn check(&mut self, groups: &mut [Group]) -> Result<(), String> {
        let states: Vec<_> = groups.iter().map(Group::cluster).collect();
        for state in states.iter().flatten() {
            let own = state.own.incarnation;
            match state.own.standing {
                Standing::Restored if !self.restored.contains(&own) => self.restored.push(own),
                Standing::Member if !self.clusters.contains_key(&own) => {
                    self.on_join(state, &states)
                }
                _ => {}
            }
        }
        self.servers.clear();
        let running: Vec<_> = groups
            .iter()
            .map(|it| it.primary.as_ref().and_then(|_| it.cluster()))
            .collect();
        let exists = |incarnation: u64| {
            states
                .iter()
                .flatten()
                .any(|it| it.own.incarnation == incarnation && !self.is_fenced(it, &running))
        };
        let gone: Vec<_> = self
            .values
            .iter()
            .filter(|(_, it)| it.as_ref().is_some_and(|it| !exists(it.1)))
            .map(|it| *it.0)
            .collect();
        // The last writes are lost with their group, even if another one has an earlier copy.
        self.values.extend(gone.into_iter().map(|key| (key, None)));
        self.members.clear();
        for (address, (group, state)) in groups.iter_mut().zip(&states).enumerate() {
            if let Some((state, cluster)) = state.as_ref().and_then(|it| {
                Some((
                    it,
                    self.cluster_of(it)
                        .filter(|_| !self.is_fenced(it, &running))?,
                ))
            }) {
                self.members.insert(address, (cluster, state.clone()));
                let owned =
                    (0..KEYS.len()).filter(|key| state.map.owner(slot(*key)) == state.shard);
                owned
                    .into_iter()
                    .try_for_each(|key| self.visit(group, state, (cluster, key)))?;
                if state.loss().is_some() && !state.details.is_superseded {
                    self.losses += 1;
                    group.execute(&Amendment::AcceptLoss(state.details.lost.clone()).encode(1));
                }
            }
        }
        Ok(())
    }

    fn visit(
        &mut self,
        group: &mut Group,
        state: &Cluster,
        (cluster, key): (usize, usize),
    ) -> Result<(), String> {
        let (name, shard) = (KEYS[key], state.shard);
        let Ok(found) = group.run(&["get", name]) else {
            return Ok(());
        };
        if self
            .servers
            .insert((cluster, key), state.own.incarnation)
            .is_some()
        {
            return Err(format!(
                "the key {name} has two owners, one of them shard {shard}"
            ));
        }
        match (self.values.get(&(cluster, key)), &found) {
            _ if state.details.lost.contains(slot(key)) => {}
            (Some(_), None) => {
                return Err(format!(
                    "shard {shard} lacks the key {name}, and reports no loss"
                ));
            }
            (Some(Some((last, _))), Some(found)) if last != found => {
                return Err(format!(
                    "shard {shard} has {found:?} in the key {name}, not {last:?}"
                ));
            }
            _ => {}
        }
        self.writes += 1;
        group.run(&["set", name, &self.writes.to_string()])?;
        self.values.insert(
            (cluster, key),
            Some((self.writes.to_string(), state.own.incarnation)),
        );
        Ok(())
    }
}

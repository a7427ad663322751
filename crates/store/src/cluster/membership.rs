//! How a group joins and leaves a cluster, and what it learns from the others.

use std::collections::BTreeMap;

use super::map::Claim;
use super::{Cluster, Node, Peer, Profile, Reply, Report, Shard, SlotMap, Standing};
use crate::data::keyspace::{INTERNAL, Keyspace};
use crate::level;
use crate::slot::{SLOTS, slot_of};

impl Keyspace {
    pub(super) fn propose(
        &mut self,
        (name, shard): (String, Shard),
        (incarnation, floor): (u64, u64),
        map: SlotMap,
        level: u32,
    ) -> Result<(), Reply> {
        let (standing, map) = match self.cluster() {
            Some(known) if known.is_member() => {
                return Err(Reply::refused("it has joined already"));
            }
            Some(known) if known.own.standing == Standing::Restored && known.shard != shard => {
                return Err(Reply::Refused(format!(
                    "its state is a backup of shard {}: restore that of shard {shard}",
                    known.shard
                )));
            }
            Some(known) if known.own.standing == Standing::Restored => {
                match level >= level::CHAINS && !known.keeps_copies {
                    true => (Standing::Restored, known.map_with_hidden_keys(self)),
                    false => (Standing::Restored, known.map.clone()),
                }
            }
            _ => {
                self.check_fit(shard, &map)?;
                (Standing::Proposed, map)
            }
        };
        let known = self.cluster();
        let import = known.and_then(|it| it.import.clone());
        let keeps_copies = known.is_some_and(|it| it.keeps_copies);
        let mut details = known.map(|it| it.details.clone()).unwrap_or_default();
        // The file of a restored group may have other addresses.
        details.addresses.clear();
        details.founders.clear();
        details.is_superseded = false;
        self.set_cluster(Some(Cluster {
            name,
            shard,
            own: Profile {
                incarnation,
                version: 1,
                standing,
                nodes: Vec::new(),
                attempt: None,
            },
            announced: 1,
            map,
            peers: BTreeMap::new(),
            moves: Vec::new(),
            step: 0,
            import,
            floor,
            keeps_copies,
            details,
        }));
        Ok(())
    }

    /// Whether a group with this data can own the slots that a map gives it, and no others.
    fn check_fit(&self, shard: Shard, map: &SlotMap) -> Result<(), Reply> {
        if self.is_following {
            return Err(Reply::refused("it follows another server: cut over first"));
        }
        if let Some((db, _)) = self.databases().find(|it| (1..INTERNAL).contains(&it.0)) {
            return Err(Reply::Refused(format!(
                "database {db} has keys, and a cluster has only database 0: move or delete them"
            )));
        }
        let mut slots =
            (self.database(0).entries().iter()).map(|entry| slot_of(&entry.key.whole()));
        match slots.find(|slot| map.owner(*slot) != shard) {
            None => Ok(()),
            Some(slot) => Err(Reply::Refused(format!(
                "it has a key in slot {slot}, which would belong to shard {}: give this group slots=0-{} in every \
                 group's configuration, and rebalance afterwards",
                map.owner(slot),
                SLOTS - 1
            ))),
        }
    }

    pub(super) fn leave(&mut self, level: u32) -> Result<(), Reply> {
        if level >= level::CHAINS {
            self.drop_restored_copies();
        }
        let Some(cluster) = self.cluster() else {
            return Ok(());
        };
        let owned = cluster.map.slots_of(cluster.shard).count();
        if cluster.is_member() && owned > 0 && owned < usize::from(SLOTS) {
            return Err(Reply::refused(
                "ERR the group shares the slots with others: move all of them to it, or away from it",
            ));
        }
        if cluster.current_move().is_some() || cluster.import.is_some() || self.hidden_keys() > 0 {
            return Err(Reply::later("slots are still moving"));
        }
        self.set_cluster(None);
        Ok(())
    }
}

impl Cluster {
    pub(super) fn join(
        &mut self,
        incarnation: u64,
        map: SlotMap,
        space: &mut Keyspace,
    ) -> Result<(), Reply> {
        if self.is_member() || incarnation != self.own.incarnation {
            return Err(Reply::later("the group has changed meanwhile"));
        }
        if space.first_to_purge().is_some() {
            return Err(Reply::later(
                "it is removing the keys of other groups' slots",
            ));
        }
        if self.own.standing == Standing::Proposed {
            space.check_fit(self.shard, &map)?;
        }
        (self.own.standing, self.map) = (Standing::Member, map);
        // The keys of a restored import are its own now, or are purged.
        self.import = None;
        self.announce();
        Ok(())
    }

    pub(super) fn describe(&mut self, nodes: Vec<Node>) -> Result<(), Reply> {
        if nodes.is_empty() {
            return Err(Reply::refused("a group has a primary"));
        }
        if std::mem::replace(&mut self.own.nodes, nodes) != self.own.nodes {
            self.announce();
        }
        Ok(())
    }

    pub(super) fn learn(
        &mut self,
        report: Report,
        replaces: Option<Option<u64>>,
        level: u32,
        space: &mut Keyspace,
    ) -> Result<(), Reply> {
        let is_strict = level >= level::CHAINS;
        let (shard, profile) = (report.shard, &report.profile);
        if report.name != self.name || shard == self.shard {
            return Err(Reply::Refused(format!(
                "it is shard {} of the cluster {}: correct the `shard` lines",
                self.shard, self.name
            )));
        }
        if let Some(conflict) = is_strict.then(|| self.foreign(&report)).flatten() {
            return Err(Reply::Later(conflict));
        }
        let known = self.peers.get(&shard).map(|it| &it.profile);
        match known.map(|it| (it.incarnation, it.version)) {
            Some((same, version)) if same == profile.incarnation && version > profile.version => {
                return Ok(());
            }
            Some((same, _)) if same == profile.incarnation => {}
            other if replaces == Some(other.map(|it| it.0)) => {
                self.fail_moves_to(shard, space.now());
                if profile.standing == Standing::Proposed {
                    self.inherit_from(shard);
                }
            }
            _ => {
                return Err(Reply::Later(format!(
                    "it doesn't know shard {shard} yet: add that line to its configuration"
                )));
            }
        }
        if self.is_member() && profile.standing == Standing::Member {
            self.end_import(&report);
            let own = self.shard;
            // A slot comes only by an import, and goes only by a release.
            let later = |_, known: Claim, other: Claim| {
                let is_tie = is_strict && known.epoch == other.epoch;
                match known.owner == own || other.owner == own || is_tie {
                    true => known,
                    false => known.max(other),
                }
            };
            self.map = self.map.combined(&report.map, later);
        }
        let profile = match is_strict {
            true => self.profile_to_store(&report),
            false => report.profile,
        };
        let is_silent = false;
        self.peers.insert(shard, Peer { profile, is_silent });
        Ok(())
    }

    /// Another group's profile as this one stores it. A restored group keeps the standing in which it first saw the
    /// other, which shows whether they were restored together.
    #[must_use]
    pub fn profile_to_store(&self, report: &Report) -> Profile {
        let mut profile = report.profile.clone();
        let known = self.peers.get(&report.shard).map(|it| &it.profile);
        if let Some(known) = known.filter(|it| it.incarnation == profile.incarnation)
            && self.own.standing == Standing::Restored
        {
            profile.standing = known.standing;
        }
        profile
    }

    pub(super) fn note_silence(&mut self, shard: Shard) -> Result<(), Reply> {
        let peer = self.peers.get_mut(&shard);
        peer.ok_or_else(|| Reply::refused("it is unknown"))?
            .is_silent = true;
        Ok(())
    }

    /// Whether a group owns slots, or takes part in a move.
    #[must_use]
    pub fn needs(&self, shard: Shard) -> bool {
        self.map.slots_of(shard).count() > 0
            || self
                .moves
                .iter()
                .any(|it| it.target == shard && !it.phase.is_final())
            || self.import.as_ref().is_some_and(|it| it.source == shard)
    }

    pub(super) fn forget(&mut self, shard: Shard) -> Result<(), Reply> {
        if self.needs(shard) {
            return Err(Reply::refused("it has slots"));
        }
        self.peers.remove(&shard);
        self.details.addresses.remove(&shard);
        Ok(())
    }
}

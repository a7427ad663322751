//! A group's part in a cluster (docs/internals/cluster.md): which slots it owns, what it knows of the other
//! groups, and the moves under way.
//!
//! All of that is one key of the internal database, in postcard's format behind a format byte. So the order of
//! the fields and variants here is stored data. Only an [`Op`] changes it.

mod conflicts;
mod copy;
mod details;
mod gate;
mod import;
mod map;
mod membership;
mod moves;
mod op;
mod patch;
mod restore;
mod survey;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use conflicts::{CONFLICT, ProblemKind};
pub use copy::Copier;
pub use details::{Amendment, Details, Supplement};
pub(crate) use gate::{Place, Table};
pub use map::{Ranges, SlotMap};
pub(crate) use op::RELAY;
pub use op::{Op, Reply, Seal, Size, Transition, relay_ops};
pub use restore::Holding;
pub use survey::Survey;

/// A group's number in its cluster.
pub type Shard = u16;

/// How far a group has joined.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Standing {
    /// It is new, and its map is that of its configuration.
    Proposed,
    /// It has started from a backup, so its map may be outdated.
    Restored,
    /// It serves its slots.
    Member,
}

/// A replica's Redis port.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// The replica's index.
    pub index: u8,
    /// A name, or an IP address without brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
    /// Whether it doesn't respond to its primary.
    pub is_down: bool,
}

/// What the other groups store of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Profile {
    /// A random number. A group that is restored or replaced has another.
    pub incarnation: u64,
    /// It rises with each change of the group's [`Report`].
    pub version: u64,
    /// How far it has joined.
    pub standing: Standing,
    /// Its replicas, the primary first.
    pub nodes: Vec<Node>,
    /// The attempt to move slots away that it may still release.
    pub attempt: Option<u64>,
}

/// What a group tells the others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The cluster's name.
    pub name: String,
    /// The group's number.
    pub shard: Shard,
    /// The group.
    pub profile: Profile,
    /// The owners of all slots, as far as it knows. It is never wrong about its own.
    pub map: SlotMap,
    /// The incarnations of the other groups that it knows.
    pub known: BTreeMap<Shard, u64>,
}

/// Another group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// As it has last reported.
    pub profile: Profile,
    /// Whether this group's primary gets no reply from it.
    pub is_silent: bool,
}

/// How far a move has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// It waits for the moves before it.
    Queued,
    /// The keys are copied while the source serves them.
    Copying,
    /// Commands for the slots wait, and the last changes are copied.
    Frozen,
    /// The slots belong to the target, which may not know that yet.
    Released,
    /// The target serves them.
    Done,
    /// They stay, for the reason in the message.
    Failed,
    /// They stay, as an operator has asked.
    Cancelled,
}

impl Phase {
    /// Whether the move has ended.
    #[must_use]
    pub fn is_final(self) -> bool {
        matches!(self, Phase::Done | Phase::Failed | Phase::Cancelled)
    }
}

/// A move of slots to another group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// Its number, from 1.
    pub id: u64,
    /// The slots.
    pub slots: Ranges,
    /// The group that gets them.
    pub target: Shard,
    /// How far it has come.
    pub phase: Phase,
    /// When it was requested, in milliseconds since 1970.
    pub created: u64,
    /// When its phase last changed.
    pub updated: u64,
    /// Why it has failed.
    pub message: String,
}

/// Slots on their way to this group. Their keys are hidden.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Import {
    /// The group that owns them.
    pub source: Shard,
    /// The slots.
    pub slots: Ranges,
    attempt: u64,
    /// The number of the next batch.
    next: u64,
    /// Whether it has every key, so that the source may have released the slots.
    pub is_sealed: bool,
    /// Why it takes no more batches.
    pub error: Option<String>,
    /// When it began, in milliseconds since 1970.
    pub created: u64,
}

/// A group's state as a part of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    /// The cluster's name.
    pub name: String,
    /// The group's number.
    pub shard: Shard,
    /// The group.
    pub own: Profile,
    /// The last version that the other groups have to learn at once.
    pub announced: u64,
    /// The owners of all slots.
    pub map: SlotMap,
    /// The other groups.
    pub peers: BTreeMap<Shard, Peer>,
    /// The latest moves to other groups, oldest first.
    pub moves: Vec<Move>,
    /// It rises with each step of those.
    pub step: u64,
    /// The move to this group.
    pub import: Option<Import>,
    /// [`electrode_vr::Context::floor`] when the group joined. It differs after a restore.
    floor: u64,
    /// Whether a restore keeps the keys of a move that is under way. The first op of a restored group has level 0, so
    /// a move at level 4 sets this. The format byte stores it.
    #[serde(skip)]
    pub(crate) keeps_copies: bool,
    /// What level 4 adds. It is stored behind the other fields.
    #[serde(skip)]
    pub details: Details,
}

impl Cluster {
    /// Whether the group serves its slots.
    #[must_use]
    pub fn is_member(&self) -> bool {
        self.own.standing == Standing::Member
    }

    /// The first move that hasn't ended.
    #[must_use]
    pub fn current_move(&self) -> Option<&Move> {
        self.moves.iter().find(|it| !it.phase.is_final())
    }

    /// All known groups with their numbers, in order, and whether each is silent.
    #[must_use]
    pub fn groups(&self) -> Vec<(Shard, &Profile, bool)> {
        let peers = self.peers.iter();
        let mut all: Vec<_> = (peers.map(|(at, it)| (*at, &it.profile, it.is_silent))).collect();
        let before = all.partition_point(|it| it.0 < self.shard);
        all.insert(before, (self.shard, &self.own, false));
        all
    }

    /// The Redis port of a group's primary.
    #[must_use]
    pub fn primary_of(&self, shard: Shard) -> Option<&Node> {
        match shard == self.shard {
            true => self.own.nodes.first(),
            false => self.peers.get(&shard)?.profile.nodes.first(),
        }
    }

    /// What it tells the others.
    #[must_use]
    pub fn report(&self) -> Report {
        let known = self.peers.iter();
        Report {
            name: self.name.clone(),
            shard: self.shard,
            profile: self.own.clone(),
            map: self.map.clone(),
            known: (known.map(|(at, it)| (*at, it.profile.incarnation))).collect(),
        }
    }

    /// The other groups have to learn of the present change at once.
    fn announce(&mut self) {
        self.own.version += 1;
        self.announced = self.own.version;
    }
}

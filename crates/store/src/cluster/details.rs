//! What level 4 adds to a group's [`Cluster`], and the ops that change it. Earlier releases ignore the end of a
//! report, so the other groups get it there.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use serde::{Deserialize, Serialize};

use super::{Cluster, Ranges, Reply, Shard, SlotMap, Standing};
use crate::batch::{Header, Kind, Marks};
use crate::data::keyspace::Keyspace;
use crate::pipeline::{put, take};
use crate::slot::{DRAINED, INCARNATION, SHARDS};

/// The first byte of an amendment. No [`Op`](super::Op) starts so, and lower levels refuse it alike.
pub(super) const AMENDMENT: u8 = 0xfe;

/// The part of a group's state that needs level 4.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Details {
    /// A random number that tells clusters of one name apart, also in their backups; 0: there is none yet.
    pub identity: u64,
    /// The replicas of this group and of others, as in a `shard` line.
    pub addresses: BTreeMap<Shard, String>,
    /// The incarnations that have created the cluster. Any later one without a backup lacks keys.
    pub founders: BTreeSet<u64>,
    /// The slots that it has taken without their keys, until an operator accepts that.
    pub lost: Ranges,
    /// Whether users, functions and settings belong to the whole cluster.
    pub shares: bool,
    /// Whether the other groups have accepted another one in its place. It then serves nothing.
    pub is_superseded: bool,
}

/// What follows a report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Supplement {
    /// The group's details.
    pub details: Details,
    /// The other groups that it has seen join.
    pub members: BTreeSet<Shard>,
}

impl Supplement {
    /// That in the result of [`Op::Report`](super::Op::Report), and the bytes after it.
    #[must_use]
    pub fn decode(result: &[u8]) -> Option<(Supplement, &[u8])> {
        let (_, rest): (Reply, _) = take(result.get(1..)?)?;
        take(rest)
    }
}

/// An admin request. Each may be repeated or arrive late.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Amendment {
    /// As [`Op::Join`](super::Op::Join).
    Join {
        /// The group's incarnation.
        incarnation: u64,
        /// The map.
        map: SlotMap,
        /// Its new details, but for the addresses.
        details: Details,
    },
    /// The replicas of a group, which may be this one.
    Addresses {
        /// Its number.
        shard: Shard,
        /// Its incarnation.
        incarnation: u64,
        /// As in a `shard` line.
        addresses: String,
    },
    /// The same for a shard that the cluster doesn't have yet.
    Introduce(Shard, String),
    /// The cluster's identity. Of two the lower one stays.
    Identity(u64),
    /// Whether this incarnation is superseded.
    Supersede(u64, bool),
    /// The group's users, functions and settings are the cluster's from now on.
    Share,
    /// Those have changed, so the other groups should fetch its report.
    Announce,
    /// An operator accepts that these slots have lost their keys.
    AcceptLoss(Ranges),
}

impl Amendment {
    /// Its bytes.
    #[must_use]
    pub fn encode(&self, seed: u64) -> Vec<u8> {
        let (kind, marks) = (Kind::Cluster, Marks::ADMIN | Marks::URGENT);
        let header = Header { kind, marks, seed }.encode();
        put(self, [&header[..], &[AMENDMENT]].concat())
    }
}

impl Cluster {
    /// `None` until the group has executed an amendment.
    #[must_use]
    pub fn supplement(&self) -> Option<Supplement> {
        let members = (self.peers.iter()).filter(|it| it.1.profile.standing == Standing::Member);
        (self.details != Details::default()).then(|| Supplement {
            details: self.details.clone(),
            members: members.map(|(shard, _)| *shard).collect(),
        })
    }

    /// The reply to [`SHARDS_REQUEST`](crate::slot::SHARDS_REQUEST).
    #[must_use]
    pub fn shard_lines(&self) -> String {
        let mut lines = String::new();
        for (shard, addresses) in &self.details.addresses {
            if let Some(incarnation) = self.incarnation_of(*shard) {
                let _ = writeln!(lines, "{SHARDS}{shard} {addresses}");
                let _ = writeln!(lines, "{INCARNATION}{shard} {incarnation}");
            }
        }
        if !self.needs(self.shard) && self.import.is_none() {
            let _ = writeln!(lines, "{DRAINED}");
        }
        lines
    }

    /// That of this group, or of another one that it knows.
    #[must_use]
    pub fn incarnation_of(&self, shard: Shard) -> Option<u64> {
        match shard == self.shard {
            true => Some(self.own.incarnation),
            false => Some(self.peers.get(&shard)?.profile.incarnation),
        }
    }

    /// The report of lost keys, if there are some.
    #[must_use]
    pub fn loss(&self) -> Option<String> {
        let (shard, count) = (self.shard, self.details.lost.count());
        (count > 0).then(|| {
            format!(
                "shard {shard} has lost the keys of {count} slots: it has started empty, or from a backup that lacks \
                 them. Restore it, or run `electrode cluster accept-loss {shard}`"
            )
        })
    }

    pub(super) fn amend(
        &mut self,
        amendment: Amendment,
        space: &mut Keyspace,
    ) -> Result<(), Reply> {
        match amendment {
            Amendment::Join {
                incarnation,
                map,
                details,
            } => {
                self.join(incarnation, map, space)?;
                let addresses = std::mem::take(&mut self.details.addresses);
                self.details = Details {
                    addresses,
                    ..details
                };
            }
            Amendment::Addresses {
                shard,
                incarnation,
                addresses,
            } if self.incarnation_of(shard) == Some(incarnation) => {
                self.details.addresses.insert(shard, addresses);
            }
            Amendment::Introduce(shard, addresses) if self.incarnation_of(shard).is_none() => {
                self.details.addresses.insert(shard, addresses);
            }
            Amendment::Supersede(incarnation, is_superseded)
                if incarnation == self.own.incarnation =>
            {
                self.details.is_superseded = is_superseded;
            }
            Amendment::Addresses { .. } | Amendment::Introduce(..) | Amendment::Supersede(..) => {}
            _ if !self.is_member() => return Err(Reply::later("it hasn't joined the cluster yet")),
            Amendment::Identity(other) => {
                let own = &mut self.details.identity;
                *own = if *own == 0 { other } else { other.min(*own) };
            }
            Amendment::Share => {
                self.details.shares = true;
                self.announce();
            }
            Amendment::Announce => self.announce(),
            Amendment::AcceptLoss(slots) => {
                let lost = &self.details.lost;
                self.details.lost = Ranges::of(lost.slots().filter(|slot| !slots.contains(*slot)));
            }
        }
        Ok(())
    }
}

//! Whether this group executes a command: it has to own the slots of its keys, and they must not be paused.

use std::borrow::Cow;

use bitflags::bitflags;
use electrode_vr::rules::{Rule, kept};

use super::{Cluster, Phase};
use crate::Kv;
use crate::batch::{Unit, Words};
use crate::command::Flags;
use crate::commands::{find, integer, patterns};
use crate::data::keyspace::Keyspace;
use crate::kv::{KvOp, Operation};
use crate::slot::{self, Moved, PAUSED, SLOTS, hash_tag, slot_of};

const NO_DATABASE: &str = "ERR DB index is out of range";

bitflags! {
    /// What a slot is to this group.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub(crate) struct Place: u8 {
        /// Its own. The keys of other slots are hidden.
        const OWNED = 1;
        /// Commands for it wait.
        const PAUSED = 1 << 1;
        /// Its keys are arriving.
        const ARRIVING = 1 << 2;
    }
}

/// A cluster's state, with each slot's place.
#[derive(Debug)]
pub(crate) struct Table {
    pub(crate) cluster: Cluster,
    places: Vec<Place>,
    /// Whether a move pauses some slots.
    has_paused: bool,
}

impl Table {
    pub(crate) fn of(cluster: Cluster) -> Table {
        let mut places = vec![Place::empty(); SLOTS.into()];
        let mut mark = |slots: &super::Ranges, place| {
            for range in slots.iter() {
                let range = usize::from(*range.start())..=usize::from(*range.end());
                places[range].iter_mut().for_each(|it| *it |= place);
            }
        };
        mark(&cluster.map.slots_of(cluster.shard), Place::OWNED);
        let frozen = cluster
            .current_move()
            .filter(|it| it.phase == Phase::Frozen && kept(Rule::FrozenSlotPaused));
        let sealed = cluster
            .import
            .as_ref()
            .filter(|it| it.is_sealed && kept(Rule::ActivatedAfterRelease));
        let paused = [frozen.map(|it| &it.slots), sealed.map(|it| &it.slots)];
        (paused.iter().flatten()).for_each(|slots| mark(slots, Place::PAUSED));
        (cluster.import.iter()).for_each(|it| mark(&it.slots, Place::ARRIVING));
        if !cluster.is_member() || cluster.details.is_superseded {
            places.iter_mut().for_each(|it| *it |= Place::PAUSED);
        }
        let has_paused = paused.iter().any(Option::is_some);
        Table {
            cluster,
            places,
            has_paused,
        }
    }

    #[inline]
    pub(crate) fn place(&self, slot: u16) -> Place {
        self.places[usize::from(slot)]
    }

    /// Whether it serves all slots, so that no key can be refused.
    pub(crate) fn serves_all(&self) -> bool {
        let cluster = &self.cluster;
        cluster.is_member()
            && cluster.peers.is_empty()
            && cluster.map.owners().iter().all(|it| it.1 == cluster.shard)
    }

    #[inline]
    pub(crate) fn admit_key(&self, key: &[u8]) -> Verdict {
        let slot = slot_of(key);
        match self.place(slot) {
            place if place.contains(Place::PAUSED) => Err(PAUSED.into()),
            place if place.contains(Place::OWNED) || !kept(Rule::OwnerCheckedInLog) => Ok(()),
            _ => {
                let shard = self.cluster.map.owner(slot);
                Err(Moved { slot, shard }.to_string().into())
            }
        }
    }

    /// Whether a command's keys are served here now.
    pub(crate) fn admit_keys(&self, words: &[&[u8]], level: u32) -> Verdict {
        match find(words[0]).filter(|command| command.level <= level) {
            Some(command) if command.flags.contains(Flags::FLUSHES) && self.has_paused => {
                Err(PAUSED.into())
            }
            Some(command) => command.try_each_routed(words, |key| self.admit_key(key)),
            None => Ok(()),
        }
    }

    /// The same for all of a transaction.
    pub(crate) fn admit_unit(&self, unit: &Unit<'_>, level: u32) -> Verdict {
        let (mut watched, mut commands, mut words) = (unit.watched, unit.commands, Words::new());
        while watched.next_into(&mut words) {
            words.get(1).map_or(Ok(()), |key| self.admit_key(key))?;
        }
        while commands.next_into(&mut words) {
            self.admit_keys(&words, level)?;
        }
        Ok(())
    }
}

/// The error of what isn't executed here, or not now.
pub(crate) type Verdict = Result<(), Cow<'static, str>>;

impl Keyspace {
    /// The error for a command that no group of a cluster executes.
    #[cold]
    pub(crate) fn refusal_in_cluster(
        &self,
        name: &str,
        words: &[&[u8]],
    ) -> Option<Cow<'static, str>> {
        let is_other = |word: &[u8]| integer(word).is_some_and(|db| db != 0);
        let names_other = |pair: &[&[u8]]| pair[0].eq_ignore_ascii_case(b"db") && is_other(pair[1]);
        match name {
            _ if self.selected() != 0 => Some(NO_DATABASE.into()),
            "swapdb" => Some("ERR SWAPDB is not allowed in cluster mode".into()),
            "move" => is_other(words[2]).then_some(NO_DATABASE.into()),
            "copy" => words[3..]
                .windows(2)
                .any(names_other)
                .then_some(NO_DATABASE.into()),
            _ => {
                let is_near = |pattern: &[u8]| {
                    let fixed = pattern
                        .split(|byte| *byte == b'*')
                        .next()
                        .and_then(hash_tag);
                    pattern == b"#" || fixed.is_some_and(|_| slot_of(pattern) == slot_of(words[1]))
                };
                let (option, _) = patterns(words).find(|(_, pattern)| !is_near(pattern))?;
                Some(format!("ERR {option} option of SORT denied in Cluster mode when keys formed by the pattern may be in different slots.").into())
            }
        }
    }
}

impl Kv {
    /// Whether these bytes are an op of a native client.
    #[must_use]
    pub fn is_native(op: &[u8]) -> bool {
        Operation::decode(op).is_some()
    }

    /// The result of a native op with a key that isn't served here now.
    pub(crate) fn refusal_of(&self, operation: &Operation<'_>, level: u32) -> Option<Vec<u8>> {
        let table = self.space.table()?;
        let admit = |op: &KvOp<'_>| match op {
            KvOp::Scan { .. } | KvOp::Count { .. } | KvOp::Changes { .. } => Ok(()),
            _ => table.admit_key(op.key()),
        };
        let verdict = match operation {
            Operation::Single(op) => admit(op),
            Operation::Txn(txn) => (txn.compares.iter())
                .try_for_each(|it| table.admit_key(it.key))
                .and_then(|()| txn.success.iter().chain(&txn.failure).try_for_each(admit)),
            Operation::Pipeline(pipeline) => (pipeline.watched.iter())
                .try_for_each(|it| table.admit_key(it.0))
                .and_then(|()| {
                    pipeline
                        .commands()
                        .try_for_each(|words| table.admit_keys(words, level))
                }),
        };
        verdict.err().map(|error| slot::refusal(&error))
    }

    /// The owner of a slot that this group neither owns nor imports, as far as this replica knows.
    #[must_use]
    #[inline]
    pub fn foreign(&self, slot: u16) -> Option<Moved> {
        let table = self.space.table().filter(|it| it.place(slot).is_empty())?;
        let shard = table.cluster.map.owner(slot);
        Some(Moved { slot, shard })
    }

    /// The same for a subscription. No log entry checks that again, so an import doesn't count.
    #[must_use]
    pub fn foreign_channel(&self, slot: u16) -> Option<Moved> {
        let cluster = self.cluster().filter(|it| it.is_member())?;
        let shard = cluster.map.owner(slot);
        (shard != cluster.shard).then_some(Moved { slot, shard })
    }

    /// The number of keys in a slot, and the first of them. The slot of another group has none.
    pub fn keys_in_slot(&self, slot: u16) -> (usize, impl Iterator<Item = Vec<u8>>) {
        let is_owned = self
            .space
            .table()
            .is_some_and(|it| it.place(slot).contains(Place::OWNED));
        let count = if is_owned {
            self.space.count_in(slot..=slot)
        } else {
            0
        };
        let keys = self.space.names_in(slot..=slot).take(count);
        (count, keys.map(|key| key.as_ref().to_vec()))
    }

    /// Whether it has keys that [`Op::Purge`](super::Op::Purge) would remove.
    #[must_use]
    pub fn has_foreign_keys(&self) -> bool {
        self.space.first_to_purge().is_some()
    }
}

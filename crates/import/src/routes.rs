//! Sends each write of a replication stream to the groups that it concerns.

use anyhow::{Result, bail};
use electrode_redis_machine::table;
use electrode_store::cluster::Ranges;
use electrode_store::slot::{SLOTS, slot_of};

use super::commands::{Outdated, SLOTS_MOVED, Sink};
use super::nodes::Node;
use super::target::{Batch, End};
use super::writers::Destination;

/// The hash of [`Offsets::layout`](super::position::Offsets::layout).
pub(super) fn layout(nodes: &[Node], destination: &Destination) -> u64 {
    let sources = nodes
        .iter()
        .filter_map(|it| Some(format!("{};", it.slots.as_ref()?)));
    let mut text: String = sources.collect();
    if let Destination::Cluster(map, groups) = destination {
        text.extend(
            groups
                .keys()
                .map(|shard| format!("{shard}:{};", map.slots_of(*shard))),
        );
    }
    // FNV-1, which stays the same in every release.
    text.bytes().fold(0, |hash, byte| {
        hash.wrapping_mul(0x0100_0000_01b3) ^ u64::from(byte)
    })
}

/// For each slot, the place of its group among [`Destination::clients`].
pub(super) fn owners(destination: &Destination) -> Vec<usize> {
    let place = |slot| match destination {
        Destination::Group(_) => 0,
        Destination::Cluster(map, groups) => groups.range(..map.owner(slot)).count(),
    };
    (0..SLOTS).map(place).collect()
}

/// Some writes of one server, as a batch for each group.
pub(super) struct Round<'a> {
    pub(super) owners: &'a [usize],
    /// The server's slots, if there are other servers.
    pub(super) slots: Option<&'a Ranges>,
    /// Each group's batch, and the offset that it has already.
    pub(super) batches: Vec<(Batch, u64)>,
    /// The offset at which the present command or transaction starts.
    pub(super) start: u64,
}

impl Round<'_> {
    fn push(&mut self, group: usize, database: u8, words: &[&[u8]]) {
        let (batch, applied) = &mut self.batches[group];
        if *applied <= self.start {
            batch.push(database, words);
        }
    }

    fn owner(&self, key: &[u8]) -> usize {
        self.owners[usize::from(slot_of(key))]
    }

    fn take_keyless(&mut self, name: &[u8], database: u8, words: &[&[u8]]) -> Result<()> {
        let groups = match (name, words) {
            (b"flushall" | b"flushdb", _) if self.slots.is_some() => {
                bail!(Outdated("a master has removed all its keys"))
            }
            // Every master gets the same libraries.
            (b"function", _) if self.slots.is_some_and(|it| !it.contains(0)) => 0..0,
            (b"publish", _) => 0..1,
            (b"spublish", [_, channel, ..]) => self.owner(channel)..self.owner(channel) + 1,
            _ => 0..self.batches.len(),
        };
        groups.for_each(|group| self.push(group, database, words));
        Ok(())
    }
}

impl Sink for Round<'_> {
    fn take(&mut self, database: u8, words: &[Vec<u8>]) -> Result<()> {
        let words: Vec<_> = words.iter().map(Vec::as_slice).collect();
        if self.slots.is_none() && self.batches.len() == 1 {
            self.push(0, database, &words);
            return Ok(());
        }
        let name = words[0].to_ascii_lowercase();
        let keys = table::find(&name).map_or(Vec::new(), |command| command.keys(&words));
        let Some(first) = keys.first() else {
            return self.take_keyless(&name, database, &words);
        };
        if self.slots.is_some_and(|own| !own.contains(slot_of(first))) {
            bail!(SLOTS_MOVED);
        }
        let (single, each): (&[u8], _) = match (
            keys.iter().find(|it| self.owner(it) != self.owner(first)),
            &name[..],
        ) {
            (None, _) => (words[0], words.len() - 1),
            (_, b"del" | b"unlink") => (b"del", 1),
            // Only an MSETNX that has succeeded is replicated.
            (_, b"mset" | b"msetnx") => (b"set", 2),
            (Some(other), _) => bail!(
                "{} has the keys \"{}\" and \"{}\" of different shards. In a cluster they need a common hash tag: change \
                 the program, or follow with one group",
                name.to_ascii_uppercase().escape_ascii(),
                first[..first.len().min(200)].escape_ascii(),
                other[..other.len().min(200)].escape_ascii()
            ),
        };
        for (key, arguments) in keys.iter().zip(words[1..].chunks(each)) {
            self.push(self.owner(key), database, &[&[single], arguments].concat());
        }
        Ok(())
    }

    fn end(&mut self, end: End) {
        let lacking = self
            .batches
            .iter_mut()
            .filter(|(_, applied)| *applied <= self.start);
        lacking.for_each(|(batch, _)| batch.end(end));
        self.start = end.0;
    }
}

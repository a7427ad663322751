//! A number for each key that was used, by the key's hash: the time of its last read, or its LFU counter.
//!
//! They take room from the data, so they are packed, and their number follows that of the keys.

use electrode_vr::SplitMix64;

use crate::data::allocated::Allocated;
use crate::data::defrag::{Pass, Relocate};
use crate::data::element::{Writer, little_endian, width_of};
use crate::data::tree::{Raw, Row, SortKey, Tree};

/// The highest bytes of a hash that are stored. Among a billion keys, one in a thousand shares its rank with another.
const HASH_BYTES: usize = 5;

/// Ranks have at least so many bytes, so that more pages have rows of one length.
const LEAST_WIDTH: usize = 4;

/// Any store may have so many ranks.
const SPARE: usize = 8;

/// So many ranks show which ones are low.
const SAMPLES: usize = 256;

#[derive(Clone, Debug)]
struct RankRow;

impl Row for RankRow {
    /// The shortened hash and the rank.
    type View<'a> = (u64, u64);
    type Spill = ();
    const MOST_ROWS: usize = 120;

    #[inline]
    fn read(raw: Raw<'_, ()>) -> (u64, u64) {
        (Self::number(raw), little_endian(&raw.bytes[HASH_BYTES..]))
    }

    fn write((hash, rank): (u64, u64), out: &mut Writer) -> Option<()> {
        out.little_endian(hash, HASH_BYTES);
        out.little_endian(rank, width_of(rank).max(LEAST_WIDTH));
        None
    }

    /// No snapshot has these.
    fn bytes(_: Raw<'_, ()>) -> u64 {
        0
    }

    #[inline(always)]
    fn number(raw: Raw<'_, ()>) -> u64 {
        little_endian(&raw.bytes[..HASH_BYTES])
    }
}

/// The ranks. Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct Ranks {
    rows: Tree<RankRow>,
    sweep: Option<Sweep>,
}

/// A walk through all rows, which drops those whose [`order_of`] is at most the floor.
#[derive(Clone, Copy, Debug)]
struct Sweep {
    position: usize,
    floor: (u64, u64),
}

/// Chance decides among equal ranks.
fn order_of((hash, rank): (u64, u64)) -> (u64, u64) {
    (rank, SplitMix64(hash).next())
}

fn key_of(hash: u64) -> SortKey<'static> {
    SortKey::new(hash >> (u64::BITS as usize - 8 * HASH_BYTES), &[])
}

impl Allocated for Ranks {
    fn allocated(&self) -> usize {
        self.rows.allocated()
    }
}

impl Ranks {
    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(super) fn get(&self, hash: u64) -> Option<u64> {
        self.rows.lookup(key_of(hash)).map(|(_, rank)| rank)
    }

    /// Sets a rank in a store with so many keys.
    pub(super) fn set(&mut self, hash: u64, rank: u64, keys: usize) {
        let key = key_of(hash);
        match self.rows.find(key) {
            Ok(place) => self.rows.replace(&place, (key.number, rank)),
            Err(place) => self.rows.insert(&place, (key.number, rank)),
        }
        // The new row may have moved a sweep back into its last leaf.
        self.trim(keys, 2);
    }

    pub(super) fn remove(&mut self, hash: u64) {
        if let Ok(place) = self.rows.find(key_of(hash)) {
            self.rows.remove(&place);
        }
    }

    /// Drops the lowest ranks from so many leaves, if there are too many for so many keys. The ranks of removed keys
    /// don't rise, so they become the lowest. Returns whether nothing is left to do.
    pub(super) fn trim(&mut self, keys: usize, leaves: usize) -> bool {
        for _ in 0..leaves {
            let known = self
                .sweep
                .take()
                .filter(|sweep| sweep.position < self.len());
            let Some(Sweep { position, floor }) = known.or_else(|| self.plan_sweep(keys)) else {
                return true;
            };
            let keeps = |raw: Raw<'_, ()>| order_of(RankRow::read(raw)) > floor;
            let position = self.rows.retain_in_leaf(position, keeps);
            self.sweep = (position < self.len()).then_some(Sweep { position, floor });
        }
        false
    }

    /// A sweep begins at a quarter more ranks than keys, and leaves about an eighth more.
    fn plan_sweep(&self, keys: usize) -> Option<Sweep> {
        let count = self.len();
        if count <= keys + keys / 4 + SPARE {
            return None;
        }
        let positions = (0..count).step_by(count.div_ceil(SAMPLES));
        let rows = positions.filter_map(|position| self.rows.get(position));
        let mut sample: Vec<_> = rows.map(order_of).collect();
        // The sample is too coarse to keep less than an eighth.
        let kept = (keys + keys / 8).max(count / 8);
        let dropped = (sample.len() * (count - kept) / count).max(1);
        let floor = *sample.select_nth_unstable(dropped - 1).1;
        Some(Sweep { position: 0, floor })
    }
}

impl Relocate for Ranks {
    fn relocate(&mut self, pass: &mut Pass) {
        self.rows.relocate(pass);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(number: u64) -> u64 {
        SplitMix64(number).next()
    }

    #[test]
    fn ranks_of_every_width_are_kept_until_they_are_removed() {
        let mut ranks = Ranks::default();
        for round in 0..3 {
            let rank = |number: u64| u64::MAX >> ((number + 23 * round) % 64);
            (0..5000).for_each(|number| ranks.set(hash(number), rank(number), 5000));
            (0..5000)
                .step_by(3)
                .for_each(|number| ranks.remove(hash(number)));
            for number in 0..5000 {
                let expected = (number % 3 != 0).then(|| rank(number));
                assert_eq!(ranks.get(hash(number)), expected);
            }
        }
    }

    #[test]
    fn new_ranks_displace_the_oldest() {
        for keys in [0, 1, 100, 5000] {
            let mut ranks = Ranks::default();
            for number in 0..30_000 {
                ranks.set(hash(number), number, keys);
                assert!(ranks.len() <= keys + keys / 3 + 2 * SPARE, "{keys}");
            }
            let mut latest = (0..30_000).rev().take(keys * 3 / 4);
            assert!(latest.all(|number| ranks.get(hash(number)) == Some(number)));
        }
    }

    #[test]
    fn the_highest_ranks_stay_when_the_store_shrinks() {
        let mut ranks = Ranks::default();
        (0..10_000).for_each(|number| ranks.set(hash(number), number, 10_000));
        assert!(!ranks.trim(1000, 1) && ranks.len() >= 10_000 - RankRow::MOST_ROWS);
        assert!(ranks.trim(1000, 400) && ranks.len() <= 1250 + SPARE);
        let kept = (9500..10_000).filter_map(|number| ranks.get(hash(number)));
        assert_eq!(kept.count(), 500);
    }
}

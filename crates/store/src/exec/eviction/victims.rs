//! Chooses the keys to evict: the worst of a sample, as Redis does.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Range;

use electrode_vr::SplitMix64;

use super::{LOCKS, Policy, Quota, is_lock};
use crate::Kv;
use crate::batch::commands::put_words;
use crate::batch::{Header, Kind, Marks};

use crate::data::keyspace::{Entry, INTERNAL};

/// At most one in so many sampled keys is evicted.
const SAMPLES_PER_VICTIM: usize = 8;

/// The fewest and the most samples for one op.
const LEAST_SAMPLES: usize = 64;
const MOST_SAMPLES: usize = 2048;

/// A large sample takes up to so many neighbours at each place, since finding a place costs far more than reading a key.
const LONGEST_RUN: usize = 16;

/// An op takes no further key at this size, so that it stays on the fast path.
const OP_BYTES: usize = 9000;

/// Eviction frees one part in so many of the quota more than it must, up to so many bytes. So not
/// every write needs an op of its own.
const MARGIN: u64 = 256;
const MARGIN_BYTES: u64 = 64 << 10;

impl Quota {
    pub(super) fn margin(self) -> u64 {
        (self.bytes.min(self.footprint) / MARGIN).clamp(1, MARGIN_BYTES)
    }
}

impl Kv {
    /// The op that evicts the next keys. `None`: there is no need, or no key was found this time.
    #[must_use]
    pub fn eviction_op(&self, seed: u64) -> Option<Vec<u8>> {
        let (quota, excess) = (self.quota?.for_eviction(), self.evictable_excess()?);
        let margin = quota.margin();
        let mut missing = excess + margin;
        let by_bytes = self.used_bytes().checked_sub(quota.bytes) == Some(excess);
        let used = if by_bytes {
            self.used_bytes()
        } else {
            self.space.footprint()
        };
        let weight = |entry: Entry<'_>| {
            if by_bytes {
                entry.bytes()
            } else {
                self.space.estimate().of(&entry)
            }
        };
        let average = (used / self.len() as u64).max(1);
        let victims = usize::try_from(missing.div_ceil(average)).unwrap_or(usize::MAX);
        let count = victims.saturating_mul(SAMPLES_PER_VICTIM);
        let mut random = SplitMix64(seed);
        let count = count.clamp(LEAST_SAMPLES, MOST_SAMPLES);
        let sample = self.sample(quota.policy, count, &mut random);

        // The lowest rank goes first. Reads only raise a rank, so they are looked up late.
        let rank = |(at, (db, entry)): (usize, &(u8, Entry<'_>))| {
            let rank = match quota.policy {
                Policy::AllKeysLru | Policy::VolatileLru => entry.version,
                Policy::AllKeysLfu | Policy::VolatileLfu => {
                    // Of keys with the same counter, the one that was written first goes first.
                    let counter = self
                        .uses
                        .frequencies
                        .of(&self.space, *db, &entry.key.whole());
                    u64::from(counter) << 56 | entry.version.min(u64::MAX >> 8)
                }
                Policy::VolatileTtl => self.space.clocks().left(entry.expires),
                _ => random.next(),
            };
            Reverse(((rank, false), !quota.policy.is_lru(), at))
        };
        let mut ranks: BinaryHeap<_> = sample.iter().enumerate().map(rank).collect();
        // Backups delay their clients' writes until they have executed it.
        let (kind, marks) = (Kind::Evict, Marks::URGENT);
        let mut op = Header { kind, marks, seed }.encode().to_vec();
        op.extend(quota.bytes.saturating_sub(margin).to_le_bytes());
        let mut left = sample.len().div_ceil(SAMPLES_PER_VICTIM);
        while left > 0 && missing > 0 && op.len() < OP_BYTES {
            let Reverse((_, is_final, at)) = ranks.pop()?;
            let (db, entry) = sample[at];
            if is_final {
                put_words(
                    &[&[db], &entry.key.whole(), &entry.version.to_le_bytes()],
                    &mut op,
                );
                (left, missing) = (left - 1, missing.saturating_sub(weight(entry)));
            } else {
                ranks.push(Reverse((self.uses.last(db, &entry), true, at)));
            }
        }
        (!sample.is_empty()).then_some(op)
    }

    /// About so many different keys that the policy may evict, evenly from all databases.
    fn sample(
        &self,
        policy: Policy,
        count: usize,
        random: &mut SplitMix64,
    ) -> Vec<(u8, Entry<'_>)> {
        let mut ranges: Vec<(u8, Range<usize>)> = Vec::new();
        for (db, database) in self.space.databases().filter(|(db, _)| *db != INTERNAL) {
            let keys = database.entries().len();
            match (policy.takes_all_keys(), db) {
                (true, 0) => {
                    let locks = database.positions_with(LOCKS);
                    ranges.extend([(db, 0..locks.start), (db, locks.end..keys)]);
                }
                (true, _) => ranges.push((db, 0..keys)),
                (false, _) => ranges.push((db, 0..database.expiring())),
            }
        }
        let total: usize = ranges.iter().map(|(_, range)| range.len()).sum();
        let count = count.min(total);
        let runs = count.div_ceil((count / LEAST_SAMPLES).clamp(1, LONGEST_RUN));
        let mut sample = Vec::with_capacity(count);
        for stratum in 0..runs {
            let (start, end) = (stratum * total / runs, (stratum + 1) * total / runs);
            // A run may start before its stratum, so that all keys have the same chance.
            let length = count.div_ceil(runs);
            let last = start + (random.next() >> 1) as usize % (end - start + length - 1);
            let mut run = (last + 1).saturating_sub(length).max(start)..end.min(last + 1);
            for (db, range) in &ranges {
                let positions = range.start + run.start..range.end.min(range.start + run.end);
                if !positions.is_empty() {
                    self.add_to_sample(policy, *db, positions, &mut sample);
                }
                run = run.start.saturating_sub(range.len())..run.end.saturating_sub(range.len());
            }
        }
        // A key of a slot that is arriving has never been used, so it would be every op's victim, and stay.
        sample.retain(|(db, entry)| !self.space.hides(*db, entry.key));
        sample
    }

    /// Adds the keys at these positions among all keys, or for a volatile policy among those that expire.
    fn add_to_sample<'a>(
        &'a self,
        policy: Policy,
        db: u8,
        positions: Range<usize>,
        sample: &mut Vec<(u8, Entry<'a>)>,
    ) {
        let database = self.space.database(db);
        if policy.takes_all_keys() {
            let entries = database.entries().iter_from(positions.start);
            entries.prefetch_rows(positions.len());
            return sample.extend(entries.take(positions.len()).map(|entry| (db, entry)));
        }
        let entries = database.entries().expiring_from(positions.start);
        let entries = entries.take(positions.len()).map(|entry| (db, entry));
        sample.extend(entries.filter(|(db, entry)| !is_lock(*db, &entry.key.whole())));
    }
}

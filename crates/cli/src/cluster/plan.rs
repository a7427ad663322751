//! Which slots go where. No slot moves twice, and none without need.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use electrode_store::cluster::{Ranges, Shard, SlotMap};

/// What an operator asks for. If both sets are empty, no slot moves.
#[derive(Debug, Default)]
pub(super) struct Goal {
    /// These shards get an equal share. `None`: those that have slots, since an empty one may have been drained.
    pub(super) filled: Option<BTreeSet<Shard>>,
    /// These give up all their slots.
    pub(super) drained: BTreeSet<Shard>,
}

impl Goal {
    pub(super) fn add(filled: BTreeSet<Shard>) -> Goal {
        Goal {
            filled: Some(filled),
            ..Goal::default()
        }
    }

    pub(super) fn drain(drained: BTreeSet<Shard>) -> Goal {
        Goal {
            filled: Some(BTreeSet::new()),
            drained,
        }
    }

    pub(super) fn rebalance() -> Goal {
        Goal::default()
    }
}

/// Slots that go from one shard to another.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Transfer {
    pub(super) source: Shard,
    pub(super) target: Shard,
    /// In ascending order.
    pub(super) slots: Vec<u16>,
}

/// The transfers that reach the goal in a cluster of these shards.
pub(super) fn plan(goal: &Goal, map: &SlotMap, shards: &BTreeSet<Shard>) -> Result<Vec<Transfer>> {
    let slots_of = |shard: &Shard| (*shard, map.slots_of(*shard).slots().collect());
    let mut slots: BTreeMap<Shard, Vec<u16>> = shards.iter().map(slots_of).collect();
    let mut counts: BTreeMap<_, _> = slots
        .iter()
        .map(|(shard, own)| (*shard, own.len()))
        .collect();
    let serving: BTreeSet<Shard> = shards
        .iter()
        .copied()
        .filter(|shard| counts[shard] > 0)
        .collect();
    let (filled, drained) = (
        goal.filled.as_ref().unwrap_or(&serving),
        &goal.drained & shards,
    );
    let mut staying = &(&serving | filled) - &drained;
    if staying.is_empty() {
        staying = shards - &drained;
    }
    ensure!(
        !staying.is_empty(),
        "no other shard could take the slots: add one first"
    );

    let mut amounts: BTreeMap<(Shard, Shard), usize> = BTreeMap::new();
    // A source keeps one slot more than its target, unless it is drained.
    for (sources, targets, keeps_share) in [(&drained, &staying, false), (&staying, filled, true)] {
        while let Some(&source) = (sources.iter()).max_by_key(|it| (counts[it], Reverse(**it)))
            && let Some(&target) = targets.iter().min_by_key(|shard| counts[shard])
            && counts[&source] > if keeps_share { counts[&target] + 1 } else { 0 }
        {
            counts.entry(source).and_modify(|count| *count -= 1);
            counts.entry(target).and_modify(|count| *count += 1);
            *amounts.entry((source, target)).or_default() += 1;
        }
    }
    let transfers = amounts.into_iter().map(|((source, target), amount)| {
        let own = slots.entry(source).or_default();
        let slots = own.split_off(own.len() - amount);
        Transfer {
            source,
            target,
            slots,
        }
    });
    Ok(transfers.collect())
}

/// The ranges of ascending slots.
pub(super) fn ranges(slots: &[u16]) -> Ranges {
    let runs = slots.chunk_by(|one, next| one + 1 == *next);
    let ends: Vec<_> = runs.map(|run| (run[0], run[run.len() - 1])).collect();
    ends.try_into().expect("the slots are those of a map")
}

#[cfg(test)]
mod tests {
    use electrode_store::slot::SLOTS;
    use electrode_vr::SplitMix64;

    use super::*;

    /// The map after the transfers, which are checked on the way.
    fn after(goal: &Goal, map: &SlotMap, shards: &BTreeSet<Shard>) -> SlotMap {
        let mut owners: Vec<_> = (0..SLOTS).map(|slot| map.owner(slot)).collect();
        let transfers = plan(goal, map, shards).unwrap();
        for Transfer {
            source,
            target,
            slots,
        } in &transfers
        {
            assert!(
                transfers.iter().all(|other| other.target != *source),
                "{goal:?}"
            );
            for slot in ranges(slots).slots() {
                assert_eq!(
                    std::mem::replace(&mut owners[usize::from(slot)], *target),
                    *source
                );
            }
        }
        let map = SlotMap::first(|slot| owners[usize::from(slot)]);
        assert_eq!(plan(goal, &map, shards).unwrap(), [], "{goal:?}");
        map
    }

    #[test]
    fn every_goal_is_reached_from_uneven_maps_and_then_moves_nothing() {
        let mut random = SplitMix64(7);
        for _ in 0..12 {
            let serving = 1 + (random.next() % 6) as u16;
            let mut lower = || (random.next() % 6).min(random.next() % 6) as u16 % serving;
            let runs: Vec<_> = (0..SLOTS / 64).map(|_| lower()).collect();
            let map = SlotMap::first(|slot| runs[usize::from(slot / 64)]);
            let shards = (0..serving + 2).collect();
            let counts = |map: &SlotMap| {
                (0..serving + 2)
                    .map(|shard| map.slots_of(shard).count())
                    .collect()
            };

            let even: Vec<usize> = counts(&after(&Goal::rebalance(), &map, &shards));
            let most = *even.iter().max().unwrap();
            assert!(
                even.iter().all(|count| *count == 0 || count + 1 >= most),
                "{even:?}"
            );
            assert_eq!(even[usize::from(serving)..], [0, 0]);

            let grown: Vec<usize> = counts(&after(&Goal::add([serving].into()), &map, &shards));
            assert!(
                grown[usize::from(serving)] + 1 >= *grown.iter().max().unwrap(),
                "{grown:?}"
            );
            assert_eq!(grown.last(), Some(&0));

            let drained: Vec<usize> = counts(&after(&Goal::drain([0].into()), &map, &shards));
            assert_eq!((drained[0], drained.last() == Some(&0)), (0, serving > 1));

            let count = 1 + (random.next() % u64::from(serving + 2)) as u16;
            let resize = Goal {
                filled: Some((0..count).collect()),
                drained: (count..serving + 2).collect(),
            };
            let resized: Vec<usize> = counts(&after(&resize, &map, &shards));
            let share = usize::from(SLOTS / count);
            let (staying, leaving) = resized.split_at(count.into());
            assert!(
                staying.iter().all(|it| (share..=share + 1).contains(it)),
                "{resized:?}"
            );
            assert_eq!(leaving.iter().sum::<usize>(), 0);
        }
    }

    #[test]
    fn the_last_shard_is_not_drained() {
        let error = plan(
            &Goal::drain([0].into()),
            &SlotMap::first(|_| 0),
            &[0].into(),
        )
        .unwrap_err();
        assert!(error.to_string().contains("add one first"));
    }
}

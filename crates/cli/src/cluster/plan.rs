//! Which slots go where. No slot moves twice, and none without need.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use electrode_store::cluster::{Ranges, Shard, SlotMap};

/// What an operator asks for.
#[derive(Debug)]
pub(super) enum Goal {
    /// These shards get an equal share.
    Add(BTreeSet<Shard>),
    /// These give up all their slots.
    Drain(BTreeSet<Shard>),
    /// The shards that have slots get equal shares. An empty one may have been drained.
    Rebalance,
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
    let (sources, targets) = match goal {
        Goal::Drain(drained) if drained.is_empty() => return Ok(Vec::new()),
        Goal::Add(added) => (&serving | added, added.clone()),
        Goal::Drain(drained) if serving.is_subset(drained) => (drained.clone(), shards - drained),
        Goal::Drain(drained) => (drained.clone(), &serving - drained),
        Goal::Rebalance => (serving.clone(), serving),
    };
    ensure!(
        !targets.is_empty(),
        "no other shard could take the slots: add one first"
    );

    let mut amounts: BTreeMap<(Shard, Shard), usize> = BTreeMap::new();
    loop {
        let source = sources
            .iter()
            .max_by_key(|shard| (counts[shard], Reverse(**shard)));
        let target = targets.iter().min_by_key(|shard| counts[shard]);
        let (source, target) = (
            *source.expect("a goal names a shard"),
            *target.expect("checked above"),
        );
        let keeps = match goal {
            Goal::Drain(_) => 0,
            _ => counts[&target] + 1,
        };
        if counts[&source] <= keeps {
            break;
        }
        counts.entry(source).and_modify(|count| *count -= 1);
        counts.entry(target).and_modify(|count| *count += 1);
        *amounts.entry((source, target)).or_default() += 1;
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

            let even: Vec<usize> = counts(&after(&Goal::Rebalance, &map, &shards));
            let most = *even.iter().max().unwrap();
            assert!(
                even.iter().all(|count| *count == 0 || count + 1 >= most),
                "{even:?}"
            );
            assert_eq!(even[usize::from(serving)..], [0, 0]);

            let grown: Vec<usize> = counts(&after(&Goal::Add([serving].into()), &map, &shards));
            assert!(
                grown[usize::from(serving)] + 1 >= *grown.iter().max().unwrap(),
                "{grown:?}"
            );
            assert_eq!(grown.last(), Some(&0));

            let drained: Vec<usize> = counts(&after(&Goal::Drain([0].into()), &map, &shards));
            assert_eq!((drained[0], drained.last() == Some(&0)), (0, serving > 1));
        }
    }

    #[test]
    fn the_last_shard_is_not_drained() {
        let error = plan(
            &Goal::Drain([0].into()),
            &SlotMap::first(|_| 0),
            &[0].into(),
        )
        .unwrap_err();
        assert!(error.to_string().contains("add one first"));
    }
}

//! Wrong files, and restores to any moments of a move.

use super::*;

impl Group {
    fn copy(&self) -> Group {
        Group {
            store: self.store.clone(),
            context: self.context,
        }
    }

    fn at(mut self, level: u32) -> Group {
        self.context.level = level;
        self
    }

    /// A new group from a backup of this one. Its first op has level 0.
    fn restored(&self) -> Group {
        let mut group = self.copy().at(level::FIRST);
        group.context = group.context.above(group.context.floor + (1 << 40));
        group.store.advance(&group.context);
        let (mut group, shard) = (group.at(level::CHAINS), self.cluster().shard);
        group.done(&Op::Purge);
        assert_eq!(group.propose(shard, 20 + u64::from(shard)), Reply::Done);
        group
    }

    fn purge(&mut self) {
        while self.store.has_foreign_keys() {
            self.done(&Op::Purge);
        }
    }
}

fn exchange(groups: &mut [Group]) {
    for from in 0..groups.len() {
        let sender = groups[from].copy();
        let others = groups.iter_mut().enumerate().filter(|it| it.0 != from);
        others.for_each(|(_, group)| group.learn(&sender));
    }
}

/// Those that aren't members join, in this order, as their primaries have them do.
fn join_all(groups: &mut [Group]) -> Result<(), String> {
    for at in 0..groups.len() {
        exchange(groups);
        let reports: Vec<_> = groups.iter().map(|it| it.cluster().report()).collect();
        let earlier = (reports.iter()).filter(|it| it.profile.standing != Standing::Proposed);
        if !groups[at].cluster().is_member() {
            let map = (groups[at].cluster()).map_to_join(&earlier.collect::<Vec<_>>())?;
            groups[at].purge();
            groups[at].join(map);
        }
    }
    exchange(groups);
    groups.iter_mut().for_each(Group::purge);
    Ok(())
}

fn new_group(shard: Shard) -> Group {
    let mut group = Group::new(0).at(level::CHAINS);
    assert_eq!(group.propose(shard, 30), Reply::Done);
    group
}

/// Source, target and a bystander after each step of a move of all slots with two keys.
fn moments(level: u32) -> Vec<[Group; 3]> {
    let (source, target) = pair("set a 1;set b 2");
    let mut groups = [source, target, new_group(2)].map(|it| it.at(level));
    join_all(&mut groups).unwrap();
    let [mut source, mut target, mut third] = groups;
    let mut all = vec![[&source, &target, &third].map(Group::copy)];
    let mut copier = begin(&mut source, &mut target, 1);
    for step in 0..7 {
        match step {
            0 => send_round(&mut copier, &source, &mut target, false),
            1 => drop(source.advance(Transition::Freeze)),
            2 => send_round(&mut copier, &source, &mut target, true),
            3 => drop(source.advance(Transition::Release)),
            4 => third.learn(&source),
            5 => target.learn(&source),
            _ => {
                source.advance(Transition::Finish);
                source.purge();
            }
        }
        all.push([&source, &target, &third].map(Group::copy));
    }
    all
}

#[track_caller]
fn expect_keys_once(groups: &mut [Group], case: &str) {
    let map = groups[0].cluster().map.clone();
    assert!(groups.iter().all(|it| it.cluster().map == map), "{case}");
    let values = groups.iter_mut().map(|it| it.run("get a;get b"));
    assert_eq!(values.filter(|it| it == "1 2").count(), 1, "{case}");
}

#[test]
fn groups_that_are_restored_to_any_moments_of_a_move_keep_every_whole_copy() {
    const SEALED: usize = 3;
    const ACTIVATED: usize = 6;
    const PURGED: usize = 7;
    // A restore forgets the seal of level 3.
    for (level, target_has_keys) in [(level::CHAINS, SEALED), (level::SETTINGS, ACTIVATED)] {
        let moments = moments(level);
        for (source, target) in
            (0..=PURGED).flat_map(|it| (0..=PURGED).map(move |other| (it, other)))
        {
            if source == PURGED && target < target_has_keys {
                continue;
            }
            let third = if (source + target) % 2 == 0 {
                source.max(target)
            } else {
                PURGED
            };
            let mut groups =
                [(source, 0), (target, 1), (third, 2)].map(|(at, it)| moments[at][it].restored());
            groups.rotate_left((source + 2 * target) % 3);
            join_all(&mut groups).unwrap();
            expect_keys_once(
                &mut groups,
                &format!("level {level}: {source}, {target}, {third}"),
            );
        }
    }
}

#[test]
fn restored_groups_give_no_slot_to_one_that_was_left_running() {
    let moments = moments(level::CHAINS);
    let (first, last) = (&moments[0], &moments[moments.len() - 1]);
    let mut groups = [first[2].restored(), first[0].restored(), last[1].copy()];
    let conflict = join_all(&mut groups).unwrap_err();
    assert!(
        conflict.contains("shard 1, which wasn't restored"),
        "{conflict}"
    );
    assert!(!groups[0].cluster().is_member());
    groups[2] = new_group(1);
    join_all(&mut groups).unwrap();
    expect_keys_once(&mut groups, "with an empty one");
}

#[test]
fn a_group_that_is_restored_within_a_move_can_leave_its_cluster() {
    let [source, target, _] = moments(level::CHAINS).swap_remove(4);
    for (group, keys) in [(source, "Integer(2)"), (target, "Integer(0)")] {
        let mut group = group.restored();
        group.done(&Op::Leave);
        assert_eq!(group.run("dbsize"), keys);
    }
}

/// A group that has all slots, since its file lists no other.
fn loner(shard: Shard) -> Group {
    let mut group = new_group(shard);
    group.join(SlotMap::first(|_| shard));
    group
}

#[test]
fn nothing_is_learned_from_a_group_that_has_joined_on_its_own() {
    let moments = moments(level::CHAINS);
    // Its claims tie with the cluster's, or are older. It may have been seen before it joined.
    for (moment, was_seen) in [(0, false), (0, true), (7, false), (7, true)] {
        let mut group = moments[moment][2].copy();
        if was_seen {
            group.learn(&new_group(3));
        }
        let (before, report) = (group.cluster().clone(), loner(3).cluster().report());
        let replaces = Some(was_seen.then_some(30));
        let reply = group.ask(&Op::Learn { report, replaces });
        assert!(matches!(reply, Reply::Later(why) if why.starts_with(CONFLICT)));
        assert_eq!(group.cluster(), &before);
    }
}

#[test]
fn a_cluster_that_was_split_at_level_3_reports_it_and_is_repaired_by_a_restore() {
    let [source, mut target, third] = moments(level::SETTINGS).swap_remove(0);
    target.learn(&loner(3));
    assert_eq!(target.cluster().map.owner(0), 3);
    let mut third = third.at(level::CHAINS);
    third.learn(&target);
    assert_eq!(third.cluster().map.owner(0), 0);
    assert!(third.cluster().tie(&target.cluster().report()).is_some());

    let mut groups = [source.restored(), target.restored(), loner(3).restored()];
    let conflict = join_all(&mut groups).unwrap_err();
    assert!(conflict.contains("both shard 0 and shard 3"), "{conflict}");
    groups[2] = new_group(3);
    join_all(&mut groups).unwrap();
    expect_keys_once(&mut groups, "repaired");
}

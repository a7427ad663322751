//! Processes get no processor, while their programs go on. A primary that only starves stays in
//! office, and one that doesn't come back is replaced.

use electrode_vr::View;

use crate::checks::{Rule, Violation};
use crate::plan::MS;
use crate::world::World;

const KEPT: Rule = Rule {
    name: "a process that gets no turn for a while loses no office by it",
    source: "docs/internals/protocol.md, rules 11 and 22",
};

const REPLACED: Rule = Rule {
    name: "a primary that gets no turn for long, or can't hear its backups, is replaced in bounded time",
    source: "docs/internals/protocol.md, rules 11 and 22",
};

/// In some runs, after the faults:
///
/// - All replicas stand still for a while.
/// - In some runs the primary hands over, and nobody can succeed it. It takes up its office again,
///   and has the same rights as before.
/// - The primary alone stands still, for less time than its kernel answers for it. Others ask that
///   kernel about other views. (Not where the kernel's answers vanish.)
/// - The primary stands still until it is replaced.
/// - The next primary hears no acknowledgement any more.
pub(super) fn demand(world: &mut World) -> Result<(), Violation> {
    if !world.plan.starves || world.plan.replicas == 1 || world.plan.only_loss {
        return Ok(());
    }
    let timing = world.plan.timing.clone();
    // A forged message of a far view, sent amid the faults, may still be on its way.
    world.run_until(world.now + 400 * MS);
    let everybody: Vec<usize> = (0..world.plan.replicas).collect();
    stands_still(world, &everybody, 3 * timing.view_change)?;
    if world.plan.resigns_in_vain {
        resigns_in_vain(world)?;
    }
    if let Some(leader) = world.leader()
        && world.plan.programs[leader].prepare_ok
        && !world.plan.mute
        // A backup on a bad path asks for a new view, and the other one agrees once it has no heartbeat either.
        && world.plan.bad_path.is_none_or(|(from, _)| from != leader)
    {
        world.ask_about_other_views(leader);
        stands_still(world, &[leader], 5 * timing.view_change)?;
    }
    let change = world.plan.change_of_view();
    if let Some(leader) = world.leader() {
        let patience = timing.starved + change;
        world.pause(leader, world.now + patience);
        is_replaced(world, leader, patience)?;
        world.pause(leader, world.now);
        super::demand_progress(world)?;
    }
    if let Some(leader) = world.leader() {
        world.keep_acks_for(leader);
        is_replaced(world, leader, change)?;
        world.let_acks_go();
        // If this replica has led again meanwhile, nobody heard it.
        world.join_network();
        super::demand_progress(world)?;
    }
    Ok(())
}

/// The backups hear that their primary resigns, but can't reach each other for a while.
fn resigns_in_vain(world: &mut World) -> Result<(), Violation> {
    let Some(leader) = world.leader() else {
        return Ok(());
    };
    world.hand_over(leader);
    world.run_until(world.now + world.plan.delay);
    world.scatter();
    world.run_until(world.now + 2 * world.plan.timing.view_change + MS);
    world.join_network();
    super::demand_progress(world)
}

/// The highest view in which any replica was normal so far.
fn view(world: &World) -> Option<View> {
    world.checks.views.last().copied()
}

/// The clients of a plan can have about so many requests in flight.
const FEW_OPS: u64 = 64;

/// These replicas get no turn for so long, and all replicas stay in the view.
fn stands_still(world: &mut World, nodes: &[usize], time: u64) -> Result<(), Violation> {
    super::demand_progress(world)?;
    let epoch = |world: &World| world.process(nodes[0]).map(|it| it.core().epoch().number);
    let (before, epoch_before) = (view(world), epoch(world));
    let late_disks = world.trace.late_disks;
    for node in nodes {
        world.pause(*node, world.now + time);
    }
    world.run_until(world.now + time + 2 * world.plan.timing.view_change);
    super::checked(world)?;
    // A group that began amid faults may raise its level only now, and that begins an epoch.
    let has_new_epoch = epoch(world) != epoch_before;
    // Where only a few ops may wait for a disk, one burst of requests exceeds that, and the primary resigns by rule 18.
    let had_burst =
        world.plan.limits.undurable_ops <= FEW_OPS && world.trace.late_disks > late_disks;
    if view(world) != before && !has_new_epoch && !had_burst {
        let state = world.describe();
        let text = format!("{nodes:?} got no turn for {} ms: {state}", time / MS);
        return Err(super::broken(KEPT, text));
    }
    super::demand_progress(world)
}

fn is_replaced(world: &mut World, leader: usize, patience: u64) -> Result<(), Violation> {
    let (mut end, before) = (world.now + patience, view(world));
    let mut has_reigned = world.reigned();
    while world.leader().is_none_or(|now| now == leader) {
        // It may reach a view of its own while the others wait for its lease. It is then cut off, which is a new fault.
        if !has_reigned && world.reigned() {
            (has_reigned, end) = (true, world.now + patience);
        }
        // Another one may have led between two looks, until a view change that had waited for a lease.
        let is_others = |view: &View| {
            let members = world.process(leader).map(|it| it.core().members());
            Some(*view) > before && members.is_some_and(|it| !it.leads(*view))
        };
        if world.now >= end && world.checks.views.iter().any(is_others) {
            break;
        } else if world.now >= end {
            let state = world.describe();
            let text = format!("replica {leader} leads after {} ms: {state}", patience / MS);
            return Err(super::broken(REPLACED, text));
        }
        world.run_until(world.now + world.plan.timing.view_change / 6);
        super::checked(world)?;
    }
    Ok(())
}

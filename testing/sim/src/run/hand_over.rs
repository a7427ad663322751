//! A primary is asked to hand over. In trouble, only safety is demanded. On a good network, another
//! replica has to succeed it before any time-out could have noticed.

use super::{HANDS_OVER, broken, checked};
use crate::checks::Violation;
use crate::plan::MS;
use crate::world::World;

/// Simulated nanoseconds that a hand-over takes besides its messages.
const HANDED_OVER_IN: u64 = 20 * MS;

/// Messages that it takes one after the other, those that fetch state included.
const HOPS: u64 = 12;

/// A primary is asked to hand over, while its backups may or may not hear of it.
pub(super) fn in_trouble(world: &mut World) {
    let Some(leader) = world.leader() else {
        return world.break_something();
    };
    let timing = world.plan.timing.clone();
    world.hand_over(leader);
    if world.whim(300) {
        // The backups hear it, but none of them can succeed it, so it leads again. Then it is cut
        // off, and another one succeeds it.
        world.run_until(world.now + world.plan.delay);
        world.scatter();
        world.run_until(world.now + 2 * timing.view_change + MS);
        world.join_network();
        world.isolate(leader);
    } else if world.whim(500) {
        // Its clients still reach it while another one succeeds it.
        let gap = if world.whim(500) { 0 } else { world.plan.delay };
        world.run_until(world.now + gap);
        world.isolate(leader);
    }
    let end = world.now + timing.view_change + timing.lease;
    while world.now < end && world.violation().is_none() {
        world.run_until(world.now + 10 * MS);
    }
    world.join_network();
}

/// All replicas are up and connected. Now and then the primary hands over.
pub(super) fn demand(world: &mut World) -> Result<(), Violation> {
    if world.plan.replicas == 1 || !world.whim(500) {
        return Ok(());
    }
    // Programs that stopped during the faults go on later, and a successor may wait for one.
    while world.holds_programs() {
        world.run_until(world.now + MS);
        checked(world)?;
    }
    let Some(leader) = world.leader() else {
        return Ok(());
    };
    let (plan, begun) = (world.plan.clone(), world.now);
    // In a larger group the first backup may ask for its pre-vote before the others have heard the
    // Resign, and then has to ask again.
    let again = if plan.replicas > 3 {
        2 * plan.timing.retry
    } else {
        0
    };
    // Promises of the new view, and the log that it begins with, are written one after the other.
    let written = if plan.disk { HOPS * plan.disk_delay } else { 0 };
    // The primary serves until its grants have ended, on a clock that may be slow.
    let granted = u64::from(plan.backup_leases) * plan.timing.longest_grant() * 9 / 8;
    let patience = HANDED_OVER_IN + HOPS * plan.delay + written + again + granted;
    let epoch = |world: &World| world.process(leader).map(|it| it.core().epoch().number);
    let first_epoch = epoch(world);
    world.hand_over(leader);
    while world.now < begun + patience && world.leader() == Some(leader) {
        world.run_until(world.now + MS);
        checked(world)?;
    }
    // A change of the members may overtake the hand-over, and keep the primary.
    if world.leader() == Some(leader) && epoch(world) == first_epoch {
        let text = format!("not within {} ms: {}", patience / MS, world.describe());
        return Err(broken(HANDS_OVER, text));
    }
    Ok(())
}

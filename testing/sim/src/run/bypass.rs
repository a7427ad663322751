//! In some runs no kernel copies broadcasts any more after the faults, as if another packet filter
//! took them first. The primary has to notice that, and to send to each backup itself.

use super::{Rule, broken, checked};
use crate::checks::Violation;
use crate::plan::MS;
use crate::world::World;

const NOTICED: Rule = Rule {
    name: "a primary notices within a second that its kernel makes no copies",
    source: "docs/internals/fast-path.md, \"Copies are counted\"",
};

/// Simulated nanoseconds in which it has to notice.
const WITHIN: u64 = 1_000 * MS;

/// Whether the primary's kernel makes no copies, and the primary doesn't know it yet. Backups get
/// ops as state then, and their kernels store none.
pub(super) fn is_unnoticed(world: &World) -> bool {
    let plan = &world.plan;
    let leader = world
        .leader()
        .filter(|leader| plan.bypass && plan.replicas >= 3 && plan.programs[*leader].broadcast);
    let process = leader.and_then(|leader| world.process(leader));
    process.is_some_and(|process| !process.equipment.bypassed)
}

/// All replicas are up and connected.
pub(super) fn demand(world: &mut World) -> Result<(), Violation> {
    let Some(leader) = world.leader() else {
        return Ok(());
    };
    let end = world.now + WITHIN;
    while world.now < end && is_unnoticed(world) {
        world.run_until(world.now + 20 * MS);
        checked(world)?;
        // Another one leads. It would have a second of its own, but the run doesn't wait for that.
        if world.leader() != Some(leader) {
            return Ok(());
        }
    }
    if !is_unnoticed(world) {
        return Ok(());
    }
    let text = format!("replica {leader} doesn't: {}", world.describe());
    Err(broken(NOTICED, text))
}

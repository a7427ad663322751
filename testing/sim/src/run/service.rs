//! The end of a run with a service.

use electrode_vr::Status;

use super::{ANSWERED_IN, PROGRESS, broken, checked};
use crate::checks::{Rule, Violation};
use crate::plan::MS;
use crate::world::World;

const SERVED: Rule = Rule {
    name: "the clients of the fronts see one sequential store",
    source: "docs/internals/protocol.md, rules 37 to 39",
};

/// The clients work for a while in the healed group, finish, and have seen nothing wrong.
pub(super) fn demand(world: &mut World) -> Result<(), Violation> {
    let Some(service) = world.plan.service.clone() else {
        return Ok(());
    };
    world.run_until(world.now + 200 * MS);
    world.served.finishes = true;
    let deadline = world.now + ANSWERED_IN;
    while !world.served.has_finished && world.now < deadline {
        world.run_until(world.now + 20 * MS);
        checked(world)?;
    }
    service.verdict().map_err(|text| broken(SERVED, text))?;
    match world.served.has_finished {
        true => Ok(()),
        false => Err(broken(
            PROGRESS,
            format!("the fronts' clients don't finish: {}", world.describe()),
        )),
    }
}

/// Waits for a moment at which no op is under way. Fronts make ops of their own, as when the level rises.
pub(super) fn settle(world: &mut World) -> Result<(), Violation> {
    let is_quiet = |world: &World| {
        let last = world.checks.committed().last();
        let processes = (0..world.plan.replicas).filter_map(|node| world.process(node));
        let mut snapshots = processes.map(|it| it.core().snapshot());
        snapshots.all(|it| it.status == Status::Normal && (it.op, it.commit) == (last, last))
    };
    let deadline = world.now + 500 * MS;
    while world.plan.service.is_some() && !is_quiet(world) && world.now < deadline {
        world.run_until(world.now + 50 * MS);
        checked(world)?;
    }
    Ok(())
}

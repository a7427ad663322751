//! A backup of a working group comes back with other settings than the group's, and then with an
//! old copy of its disk. The first start ends. After the second, the replica knows again what it
//! acknowledged and promised.

use super::{PROGRESS, broken, checked};
use crate::checks::Violation;
use crate::plan::MS;
use crate::world::World;

/// How long the group goes on after the copy was made, in simulated nanoseconds.
const MEANWHILE: u64 = 60 * MS;

/// Simulated nanoseconds in which a replica finds out that its settings aren't the group's.
const REFUSED_IN: u64 = 1_000 * MS;

/// All replicas are up and connected. Now and then a backup comes back like that.
pub(super) fn demand(world: &mut World) -> Result<(), Violation> {
    if world.plan.replicas == 1 || !world.whim(300) {
        return Ok(());
    }
    let Some(leader) = world.leader() else {
        return Ok(());
    };
    let backup = (leader + 1) % world.plan.replicas;
    let copy = world.copy_disk(backup);
    if world.whim(300) {
        // The backup promises a later view, which the copy doesn't know.
        world.hand_over(leader);
    }
    world.run_until(world.now + MEANWHILE);
    super::demand_progress(world)?;
    world.crash(backup, None);
    world.exchange_disk(backup, copy);
    world.start_as_misfit(backup);
    let end = world.now + REFUSED_IN;
    while world.process(backup).is_some() && world.now < end {
        world.run_until(world.now + 10 * MS);
        checked(world)?;
    }
    if world.process(backup).is_some() {
        let text = format!(
            "replica {backup} has other settings, and goes on: {}",
            world.describe()
        );
        return Err(broken(PROGRESS, text));
    }
    world.start(backup);
    super::demand_progress(world)
}

//! A working group loses its primary, and all earlier messages come again for ever. Backups must
//! not take them for signs of life.

use crate::checks::{Rule, Violation};
use crate::plan::MS;
use crate::world::World;

const REPLACED: Rule = Rule {
    name: "a primary that is dead, or hears nobody, is replaced in bounded time, whatever recorded packets come again",
    source: "docs/internals/protocol.md, rules 11 and 20",
};

/// How long packets are recorded, in nanoseconds.
const RECORDED: u64 = 150 * MS;

/// In some runs, after the faults: the primary dies, or hears no replica any more, while all
/// replicas' earlier messages come again and again.
pub(super) fn under_recorded_packets(world: &mut World) -> Result<(), Violation> {
    if !world.plan.recorded || world.plan.replicas == 1 {
        return Ok(());
    }
    world.record();
    world.run_until(world.now + RECORDED);
    super::checked(world)?;
    let Some(leader) = world.leader() else {
        return Ok(());
    };
    let deaf = world.whim(300);
    if deaf {
        for other in (0..world.plan.replicas).filter(|other| *other != leader) {
            world.cut_one_way(other, leader);
        }
    } else {
        world.crash(leader, None);
    }
    let patience = world.plan.change_of_view();
    let (end, step) = (world.now + patience, world.plan.timing.view_change / 6);
    while world.leader().is_none_or(|now| now == leader) {
        if world.now >= end {
            let text = format!(
                "replica {leader} {} {} ms ago, and nobody else leads: {}",
                if deaf { "heard somebody" } else { "died" },
                patience / MS,
                world.describe()
            );
            return Err(super::broken(REPLACED, text));
        }
        world.replay();
        world.run_until(world.now + step);
        super::checked(world)?;
    }
    world.forget_recorded();
    world.join_network();
    world.start(leader);
    super::demand_progress(world)
}

//! A lease holder fails while it has readers and the group has writers.

use std::rc::Rc;

use super::{Failure, broken, checked};
use crate::checks::{Rule, Violation};
use crate::nic::Programs;
use crate::plan::{Acceleration, MS, Plan};
use crate::random::Random;
use crate::world::World;

const BOUNDED: Rule = Rule {
    name: "a failed lease holder stalls writes once, for a bounded time",
    source: "docs/internals/reads.md, invariant 7",
};

/// A holder dies, stands still, or its link fails in one direction. With the fast path in memory mode one that stands
/// still delays no write.
///
/// # Errors
/// Writes waited for too long or too often, or another rule was broken.
pub fn run_failed_holder(seed: u64, programs: &Rc<Programs>) -> Result<(), Failure> {
    let mut plan = Plan::for_speed(1_000_000);
    (plan.seed, plan.disk, plan.disk_delay) = (seed, seed / 8 % 2 == 1, MS / 20);
    (plan.reads, plan.lease_reads, plan.backup_leases) = (true, true, true);
    plan.nearby_reads = true;
    (plan.think, plan.changes, plan.suspension) = (MS, 0, 0);
    if seed / 4 % 2 == 1 {
        plan.programs = Plan::of(1, 0, Acceleration::None).programs;
        plan.programs.resize(3, plan.programs[0]);
    }
    let mut world = World::new(plan, Rc::clone(programs), false);
    fail_holder(&mut world, seed).map_err(|violation| Failure {
        seed,
        at: world.now,
        violation,
        state: world.describe(),
    })
}

fn fail_holder(world: &mut World, seed: u64) -> Result<(), Violation> {
    world.set_calm(true);
    world.run_until(400 * MS + Random::new(seed).below(50 * MS));
    let holders = world.process(0).map_or(0, |it| it.core().holders());
    if holders != 0b110 {
        return Err(broken(BOUNDED, format!("the holders are {holders:#b}")));
    }
    let end = world.now + 800 * MS;
    match seed % 4 {
        0 => world.crash(2, None),
        1 => world.pause(2, end),
        2 => world.cut_one_way(2, 0),
        _ => world.cut_one_way(0, 2),
    }
    let is_covered = seed % 4 == 1 && !world.plan.disk && world.plan.programs[2].any();
    let longest = if is_covered { 10 * MS } else { 100 * MS };
    // Writes that have arrived wait for so long at a time.
    let (mut stalls, mut stalled) = (0, 0);
    while world.now < end {
        let before = world.checks.committed().last();
        world.run_until(world.now + MS);
        checked(world)?;
        let waits = world.process(0).is_some_and(|it| it.core().op() > before);
        let stalls_now = waits && world.checks.committed().last() == before;
        stalled = if stalls_now { stalled + MS } else { 0 };
        stalls += u32::from(stalled == 10 * MS);
        if stalled >= longest || stalls > 1 {
            let text = format!("stall {stalls} has taken {} ms", stalled / MS);
            return Err(broken(BOUNDED, text));
        }
    }
    Ok(())
}

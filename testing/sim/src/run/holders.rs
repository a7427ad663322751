//! A lease holder fails while the group has writers, or is cut off while the others change the view.

use std::rc::Rc;

use electrode_vr::Timing;

use super::{Failure, PROGRESS, broken, checked};
use crate::checks::{Rule, Violation};
use crate::nic::Programs;
use crate::plan::{MS, Plan};
use crate::random::Random;
use crate::world::World;

const BOUNDED: Rule = Rule {
    name: "a failed lease holder stalls writes once, for a bounded time",
    source: "docs/internals/reads.md, invariant 7",
};

const HOLDER: usize = 2;

/// A holder dies, is paused, or its link fails in one direction. With the fast path in memory mode a paused one
/// delays no write.
///
/// # Errors
/// Writes waited for too long or too often, or another rule was broken.
pub fn run_failed_holder(seed: u64, programs: &Rc<Programs>) -> Result<(), Failure> {
    let mut plan = plan_of(seed, 1_000_000, 3, (seed / 4).is_multiple_of(2));
    (plan.disk, plan.disk_delay) = (seed / 8 % 2 == 1, MS / 20);
    run(plan, programs, fail_holder)
}

/// A holder of an idle group is cut off, and the others change the view as soon as they may.
///
/// # Errors
/// The view began under its lease, or never.
pub fn run_cut_off_holder(seed: u64, programs: &Rc<Programs>) -> Result<(), Failure> {
    let (replicas, timeout) = [(5, 100), (5, 100), (3, 20)][seed as usize % 3];
    let mut plan = plan_of(seed, 80, replicas, seed.is_multiple_of(2));
    plan.timing = Timing {
        heartbeat: 5 * MS,
        view_change: timeout * MS,
        retry: 5 * MS,
        lease: 250 * MS,
        renewal: 50 * MS,
        ..plan.timing
    };
    run(plan, programs, cut_off_holder)
}

/// The primary and one backup of five are cut off from the others, while clients read at all of them without leases.
///
/// # Errors
/// Those two answered a read after the next view had begun.
pub fn run_cut_off_pair(seed: u64, programs: &Rc<Programs>) -> Result<(), Failure> {
    let mut plan = plan_of(seed, 4000, 5, false);
    (plan.lease_reads, plan.backup_leases) = (false, false);
    run(plan, programs, |world, _| cut_off_holder(world, 0))
}

fn plan_of(seed: u64, requests: u64, replicas: usize, is_accelerated: bool) -> Plan {
    let mut plan = Plan::for_speed(requests);
    let programs = match is_accelerated {
        true => plan.programs[0],
        false => Default::default(),
    };
    (plan.seed, plan.replicas, plan.programs) = (seed, replicas, vec![programs; replicas]);
    (plan.reads, plan.nearby_reads) = (true, true);
    (plan.lease_reads, plan.backup_leases) = (true, true);
    (plan.think, plan.changes, plan.suspension) = (2 * MS, 0, 0);
    plan
}

fn run(
    plan: Plan,
    programs: &Rc<Programs>,
    scenario: fn(&mut World, usize) -> Result<(), Violation>,
) -> Result<(), Failure> {
    let seed = plan.seed;
    let mut world = World::new(plan, Rc::clone(programs), false);
    world.set_calm(true);
    world.run_until(600 * MS + Random::new(seed).below(50 * MS));
    let outcome = match world.process(0).map_or(0, |it| it.core().holders()) {
        holders if world.plan.backup_leases && holders & 1 << HOLDER == 0 => {
            Err(broken(BOUNDED, format!("the holders are {holders:#b}")))
        }
        _ => scenario(&mut world, seed as usize),
    };
    outcome.map_err(|violation| Failure {
        seed,
        at: world.now,
        violation,
        state: world.describe(),
    })
}

fn cut_off_holder(world: &mut World, seed: usize) -> Result<(), Violation> {
    match seed % 3 {
        // The primary goes on granting.
        0 => {
            for (one, other) in [0, HOLDER]
                .into_iter()
                .flat_map(|it| [(it, 1), (it, 3), (it, 4)])
            {
                world.cut_one_way(one, other);
                world.cut_one_way(other, one);
            }
        }
        // The others get its Resign.
        1 => {
            world.isolate(HOLDER);
            world.hand_over(0);
        }
        // It steps down, and meets a backup that isn't bound.
        _ => {
            world.isolate(1);
            world.run_until(world.now + 300 * MS);
            world.isolate(HOLDER);
            world.run_until(world.now + 50 * MS);
            world.join_network();
            world.isolate(HOLDER);
        }
    }
    world.run_until(world.now + 500 * MS);
    checked(world)?;
    match world.checks.views.len() {
        1 if seed % 3 < 2 => Err(broken(PROGRESS, "no view follows".into())),
        _ => Ok(()),
    }
}

fn fail_holder(world: &mut World, seed: usize) -> Result<(), Violation> {
    let end = world.now + 400 * MS;
    match seed % 4 {
        0 => world.crash(HOLDER, None),
        1 => world.pause(HOLDER, end),
        2 => world.cut_one_way(HOLDER, 0),
        _ => world.cut_one_way(0, HOLDER),
    }
    let is_covered = seed % 4 == 1 && !world.plan.disk && world.plan.programs[HOLDER].any();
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

//! With adaptive durability, all processes or machines fail, at once or one after the other.

use std::rc::Rc;

use electrode_vr::Timing;

use super::loaded::begin;
use super::slow_disks::{commits_within, plan};
use super::{Failure, Report, broken, demand_progress, guarded_by, report, run_for};
use crate::Programs;
use crate::checks::adaptive::{CUT, REPORTED};
use crate::checks::{Rule, Violation};
use crate::disk::TailFault;
use crate::plan::{MS, Plan, US};
use crate::random::Random;
use crate::world::World;

const GOES_ON: Rule = Rule {
    name: "receipts commit while there is a spare copy, and the disks within 20 ms when there is none",
    source: "docs/internals/adaptive.md, rule 49",
};

/// If the group has recorded a loss: it has to serve again, and every replica that follows has to report the loss.
pub(super) fn after_any_loss(world: &mut World) -> Option<Result<Report, Violation>> {
    world
        .violation()
        .filter(|violation| violation.rule == CUT)?;
    world.checks.accept_cut();
    world.heal();
    let reports = |world: &World| {
        let leader = world.leader().and_then(|leader| world.process(leader));
        leader.is_some_and(|leader| leader.core().loss().is_some())
    };
    for _ in 0..500 {
        if let Err(violation) = run_for(world, 20 * MS) {
            return Some(Err(violation));
        }
        if reports(world) {
            return Some(Ok(report(world)));
        }
    }
    Some(Err(broken(REPORTED, world.describe())))
}

pub(super) fn plan_with_receipts(seed: u64, random: &mut Random) -> Plan {
    let mut plan = plan(seed, random).adaptive();
    (plan.timing.sync_delay, plan.loses_tails, plan.think) = (Timing::SYNC_DELAY, true, 6 * MS);
    (plan.delay, plan.disk_delay, plan.level) = (50 * US, 500 * US, crate::machine::ELAPSED);
    plan.limits.checkpoint_ops = random.pick(&[16, 1000]);
    plan
}

/// All processes are killed under the second flag of a view, and the primary's copy is hidden, damaged or outdated.
///
/// # Errors
/// Ops are lost without a report, or another rule is broken.
pub fn run_spoiled_copy(seed: u64, programs: &Rc<Programs>) -> Result<Report, Failure> {
    let mut random = Random::new(seed);
    let plan = plan_with_receipts(seed, &mut random);
    let fault = TailFault::ALL[seed as usize % TailFault::ALL.len()];
    guarded_by(&plan, programs, false, &mut None, |world| {
        begin(world, 300 * MS)?;
        world.give_clients(0);
        run_for(world, 1200 * MS)?;
        world.give_clients(1_000_000);
        run_for(world, 200 * MS + random.below(20 * MS))?;
        for node in 0..plan.replicas {
            world.crash(node, Some(MS + random.below(300 * MS)));
            world.spoil_tail(node, fault, &mut random);
        }
        run_for(world, 300 * MS)?;
        demand_progress(world).map(|()| report(world))
    })
}

/// Runs the seed's kind of failure.
///
/// # Errors
/// An invariant of docs/internals/adaptive.md doesn't hold.
pub fn run_power_cuts(seed: u64, programs: &Rc<Programs>) -> Result<Report, Failure> {
    let mut random = Random::new(seed);
    let plan = plan_with_receipts(seed, &mut random);
    let mut nodes: Vec<usize> = (0..plan.replicas).collect();
    nodes.rotate_left(random.index(plan.replicas));
    guarded_by(&plan, programs, false, &mut None, |world| {
        begin(world, 400 * MS + random.below(20 * MS))?;
        if world.checks.adaptive.by_receipts == 0 {
            return Err(broken(GOES_ON, "no op is committed by receipts".into()));
        }
        // The time between two machines, and whether that may cost ops.
        let (gap, may_lose) = match seed % 6 {
            0 => {
                if seed.is_multiple_of(12) {
                    resume_on_hung_disk(world, &mut random)?;
                }
                nodes
                    .drain(..)
                    .for_each(|node| world.crash(node, Some(random.below(300 * MS))));
                (0, false)
            }
            1 => (0, true),
            2 => (random.below(150 * MS), true),
            3 => (500 * MS, false),
            4 => {
                world
                    .clients
                    .iter_mut()
                    .for_each(|client| client.set_left(0));
                run_for(world, 1200 * MS)?;
                (0, false)
            }
            _ => {
                lose_spare(world, &mut nodes)?;
                (0, false)
            }
        };
        let begun = world.now;
        let end = begun + gap * nodes.len() as u64;
        for node in nodes {
            world.power_off(node, end - world.now + MS + random.below(300 * MS));
            world.checks.adaptive.may_report &= may_lose;
            run_for(world, gap)?;
        }
        let ended = run_for(world, 300 * MS).and_then(|()| demand_progress(world));
        if world
            .checks
            .adaptive
            .first_lost_at()
            .is_some_and(|at| at + 100 * MS < begun)
        {
            world.checks.accept_cut();
            return Err(broken(
                REPORTED,
                "more than 100 ms of writes are lost".into(),
            ));
        }
        ended.map(|()| report(world))
    })
}

/// As many backups fail as the group tolerates, and stay away until the others have had their power cut.
fn lose_spare(world: &mut World, nodes: &mut Vec<usize>) -> Result<(), Violation> {
    let (leader, tolerated) = (world.leader(), nodes.len() / 2);
    for node in nodes
        .extract_if(.., |node| Some(*node) != leader)
        .take(tolerated)
    {
        world.power_off(node, 1500 * MS);
    }
    // The primary's last op and commit number, each millisecond.
    let mut numbers = Vec::new();
    for _ in 0..150 {
        let primary = leader.and_then(|leader| world.process(leader));
        let now = primary
            .ok_or_else(|| broken(GOES_ON, world.describe()))?
            .core()
            .snapshot();
        numbers.push((now.op, now.commit));
        run_for(world, MS)?;
    }
    let is_late = numbers
        .iter()
        .zip(&numbers[20..])
        .any(|((op, _), (_, commit))| commit < op);
    if is_late || !commits_within(world, 400 * MS)? {
        return Err(broken(GOES_ON, world.describe()));
    }
    run_for(world, 200 * MS)
}

/// The writes pause until the primary has cleared its flag, and resume before its disk has that record.
fn resume_on_hung_disk(world: &mut World, random: &mut Random) -> Result<(), Violation> {
    world.give_clients(0);
    run_for(world, 900 * MS)?;
    if let Some(leader) = world.leader() {
        world.hang_disk(leader, world.now + 450 * MS);
    }
    run_for(world, 150 * MS + random.below(100 * MS))?;
    world.give_clients(1_000_000);
    run_for(world, random.below(100 * MS))
}

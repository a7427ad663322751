//! Any disks hang, under load or in an idle group. The replicas' reports are then compared with what a write does.

use std::rc::Rc;

use electrode_driver::Health;

use super::loaded::begin;
use super::slow_disks::{commits_within, plan};
use super::{Failure, Report, broken, guarded_by, report, run_for};
use crate::checks::{Rule, Violation};
use crate::nic::Programs;
use crate::plan::MS;
use crate::random::Random;
use crate::world::World;

const HEALTHY: Rule = Rule {
    name: "a group is healthy if, and only if, a write commits",
    source: "docs/internals/protocol.md, rule 47",
};
const READY: Rule = Rule {
    name: "a ready replica can acknowledge, and a group that is all ready can lose any replica",
    source: HEALTHY.source,
};

/// Nanoseconds in which an idle replica notices that its disk hangs.
const NOTICED_IN: u64 = 5000 * MS;
/// Nanoseconds in which a write commits, with the view changes that it may take.
const COMMITTED_IN: u64 = 3500 * MS;

fn acknowledges(world: &World, node: usize) -> bool {
    let process = world.process(node);
    process.is_some_and(|process| process.health().has_quorum() && !process.disk_is_stalled())
}

fn reports_commits(world: &World, node: usize) -> bool {
    let process = world.process(node);
    process.is_some_and(|process| !process.core().commits_are_stalled())
}

fn is_ready(world: &World, node: usize) -> bool {
    let health = world.process(node).map(|process| process.health());
    health == Some(Health::Serving) && acknowledges(world, node) && reports_commits(world, node)
}

fn is_healthy(world: &World) -> bool {
    let able = (0..world.plan.replicas).filter(|node| acknowledges(world, *node));
    able.count() > world.plan.faults()
        && world
            .leader()
            .is_some_and(|node| reports_commits(world, node))
}

fn compare_with_a_write(world: &mut World) -> Result<(), Violation> {
    let was_healthy = is_healthy(world);
    world.give_clients(100_000);
    let commits = commits_within(world, COMMITTED_IN)?;
    if commits != was_healthy {
        let text = format!("healthy: {was_healthy}; a write commits: {commits}");
        return Err(broken(HEALTHY, text));
    }
    match world
        .leader()
        .filter(|node| !commits && is_ready(world, *node))
    {
        Some(node) => Err(broken(READY, format!("the primary {node} commits nothing"))),
        None => Ok(()),
    }
}

/// Disks hang and recover. As soon as all replicas are ready, one is stopped.
///
/// # Errors
/// A report isn't true, or another rule was broken.
pub fn run_hung_disks(seed: u64, programs: &Rc<Programs>) -> Result<Report, Failure> {
    let mut random = Random::new(seed);
    let plan = plan(seed, &mut random);
    let nodes = 0..plan.replicas;
    guarded_by(&plan, programs, false, &mut None, |world| {
        begin(world, 500 * MS)?;
        if seed % 2 == 1 {
            world.give_clients(0);
        }
        run_for(world, random.below(1000 * MS))?;
        let hung: Vec<usize> = nodes.clone().filter(|_| random.chance(500)).collect();
        for node in &hung {
            world.hang_disk(*node, world.now + 60_000 * MS);
        }
        run_for(world, NOTICED_IN)?;
        if let Some(node) = hung.iter().find(|node| is_ready(world, **node)) {
            return Err(broken(READY, format!("the disk of replica {node} hangs")));
        }
        compare_with_a_write(world)?;
        hung.iter().for_each(|node| world.mend_disk(*node));
        let end = world.now + NOTICED_IN;
        while let Some(node) = nodes.clone().find(|node| !is_ready(world, *node)) {
            if world.now > end {
                return Err(broken(READY, format!("replica {node} doesn't get ready")));
            }
            run_for(world, 10 * MS)?;
        }
        let stopped = random.index(plan.replicas);
        world.crash(stopped, None);
        if !commits_within(world, COMMITTED_IN)? {
            return Err(broken(
                READY,
                format!("no commit without replica {stopped}"),
            ));
        }
        Ok(report(world))
    })
}

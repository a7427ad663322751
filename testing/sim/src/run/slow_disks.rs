//! The disks of a majority, or all disks, take up to seconds for each sync.

use std::rc::Rc;

use electrode_fastpath::programs::Programs as FastPath;

use super::loaded::{self, begin};
use super::{Failure, Report, broken, demand_progress, guarded_by, report, run_for};
use crate::checks::{Rule, Violation};
use crate::nic::Programs;
use crate::plan::{MS, Plan};
use crate::random::Random;
use crate::world::World;

const STAYS: Rule = Rule {
    name: "a group with slow disks keeps its primary, and commits",
    source: "docs/internals/protocol.md, rule 46",
};
const FAILS_OVER: Rule = Rule {
    name: "a failover takes at most ten syncs",
    source: STAYS.source,
};

/// Three or five replicas on disk, with the shipped timeouts and a light load.
pub(super) fn plan(seed: u64, random: &mut Random) -> Plan {
    let mut plan = loaded::plan(seed);
    (plan.disk, plan.streams, plan.replacement) = (true, false, false);
    (plan.clients, plan.think) = (2, 40 * MS);
    plan.replicas = random.pick(&[3, 3, 5]);
    plan.programs = vec![random.pick(&[FastPath::default(), FastPath::ALL]); plan.replicas];
    plan
}

/// Whether an op that no log has yet is committed within this time.
pub(super) fn commits_within(world: &mut World, nanoseconds: u64) -> Result<bool, Violation> {
    let processes = (0..world.plan.replicas).filter_map(|node| world.process(node));
    let last = processes.map(|process| process.core().op()).max();
    let end = world.now + nanoseconds;
    while world.now < end && Some(world.checks.committed().last()) <= last {
        run_for(world, 10 * MS)?;
    }
    Ok(Some(world.checks.committed().last()) > last)
}

fn keeps_primary(world: &mut World, sync_ns: u64) -> Result<(), Violation> {
    let views = world.checks.views.len();
    for _ in 0..4 {
        let commits = commits_within(world, 12 * sync_ns)?;
        let leader = world.leader().and_then(|leader| world.process(leader));
        let leads = leader.is_some_and(|leader| leader.core().is_serving_primary());
        if !commits || !leads || world.checks.views.len() > views {
            return Err(broken(STAYS, format!("syncs of {} ms", sync_ns / MS)));
        }
    }
    Ok(())
}

/// The disks get slow under load, the primary crashes, and the disks get fast again.
///
/// # Errors
/// The view changes without a crash, the failover takes too long, or another rule was broken.
pub fn run_slow_disks(seed: u64, programs: &Rc<Programs>) -> Result<Report, Failure> {
    let mut random = Random::new(seed);
    let mut plan = plan(seed, &mut random);
    let (replicas, sync_ns) = (plan.replicas, random.pick(&[2000, 700, 1200, 250]) * MS);
    // A checkpoint begins a log file, and a failover may have to wait for those syncs too.
    let has_checkpoints = random.chance(300);
    if has_checkpoints {
        plan.limits.checkpoint_ops = 8;
    }
    // Reads wait for no disk, unless the primary is new.
    plan.reads = seed.is_multiple_of(2);
    let fast = random.chance(400).then(|| random.index(replicas));
    guarded_by(&plan, programs, false, &mut None, |world| {
        begin(world, 500 * MS + random.below(100 * MS))?;
        for node in (0..replicas).filter(|node| Some(*node) != fast) {
            world.disk(node).sync_ns = sync_ns - random.below(sync_ns / 5);
            run_for(world, random.below(30 * MS))?;
        }
        keeps_primary(world, sync_ns)?;
        run_for(world, random.below(sync_ns))?;
        world.crash(0, None);
        if !commits_within(world, sync_ns * if has_checkpoints { 18 } else { 10 })? {
            return Err(broken(FAILS_OVER, format!("syncs of {} ms", sync_ns / MS)));
        }
        // A slow primary gives way to a backup with a fast disk.
        if fast.is_none() {
            keeps_primary(world, sync_ns)?;
        }
        (0..replicas).for_each(|node| world.disk(node).sync_ns = 0);
        (0..replicas).for_each(|node| world.mend_disk(node));
        world.start(0);
        demand_progress(world)?;
        Ok(report(world))
    })
}

//! Writes commit on a bare majority, and one of its disks is rolled back. Restarts and partitions then
//! give the replicas that lack those writes every chance to start a view.

use std::rc::Rc;

use super::loaded::begin;
use super::slow_disks::{commits_within, plan};
use super::{Failure, KEPT, PROGRESS, Report, broken, guarded_by, report, run_for};
use crate::checks::Violation;
use crate::machine::WithLedger;
use crate::nic::Programs;
use crate::plan::MS;
use crate::random::Random;
use crate::world::{Link, World};

/// What exposes the old copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Evidence {
    /// The primary's reply at its start.
    Primary,
    /// The primary's reply to a probe, since it doesn't reach the primary at its start.
    LatePrimary,
    /// The birth time of its files.
    Birth,
}

/// Starts the old copy. Returns when the evidence has had time to reach it, and it still lacks writes.
fn expose(
    world: &mut World,
    old: usize,
    behind: &[usize],
    evidence: Evidence,
) -> Result<(), Violation> {
    match evidence {
        Evidence::Birth => {
            world.disk(old).files.disk().birth = Some(2);
            world.disk(old).book.is_unverified = true;
            return Ok(());
        }
        Evidence::Primary => world.start(old),
        Evidence::LatePrimary => {
            // Until the verdict the replica is normal without what it acknowledged.
            world.checks.may_lose_ops = true;
            let far = |node: &usize| (*node, Link::new(1 << 30, 20 * MS));
            world.links.extend(behind.iter().chain([&old]).map(far));
            behind.iter().for_each(|node| world.start(*node));
            world.cut_one_way(old, 0);
            world.start(old);
            run_for(world, 600 * MS)?;
            world.join_network();
        }
    }
    run_for(world, 150 * MS)
}

/// An old copy returns, and the replicas with the writes are away for a while.
///
/// # Errors
/// An acknowledged write is lost, the group doesn't come back, or another rule was broken.
pub fn run_old_copy(seed: u64, programs: &Rc<Programs>) -> Result<Report, Failure> {
    let mut random = Random::new(seed);
    let mut plan = plan(seed, &mut random);
    // Over a long link, catching up takes seconds.
    (plan.limits.chunk_bytes, plan.limits.chunks_ahead) = (32, 0);
    (plan.delay, plan.clients, plan.think) = (4 * MS, 6, 4 * MS);
    let evidence = [Evidence::Primary, Evidence::LatePrimary, Evidence::Birth][seed as usize % 3];
    let mut backups: Vec<usize> = (1..plan.replicas).collect();
    backups.rotate_left(random.index(plan.replicas - 1));
    let lacking = &backups[..=plan.faults()];
    let (old, behind) = (lacking[0], &lacking[1..]);
    guarded_by(&plan, programs, false, &mut None, |world| {
        world.disk(old).files.disk().birth = Some(1);
        begin(world, 300 * MS)?;
        behind.iter().for_each(|node| world.crash(*node, None));
        run_for(world, random.below(100 * MS))?;
        let copy = world.copy_disk(old);
        run_for(world, 1000 * MS)?;
        world.crash(old, None);
        world.exchange_disk(old, copy);
        expose(world, old, behind, evidence)?;
        let acknowledged = world.known.acknowledged.clone();
        for node in (0..plan.replicas).filter(|node| !lacking.contains(node)) {
            match random.chance(500) {
                true => world.isolate(node),
                false => world.crash(node, None),
            }
        }
        for _ in 0..3 {
            for node in lacking {
                match random.chance(600) {
                    true => world.fail(*node, MS),
                    false => world.start(*node),
                }
            }
            run_for(world, 300 * MS + random.below(700 * MS))?;
        }
        world.links.clear();
        world.heal();
        if !commits_within(world, 20_000 * MS)? {
            return Err(broken(PROGRESS, format!("{evidence:?}")));
        }
        let leader = world.leader().and_then(|leader| world.process(leader));
        let is_kept = |key| leader.is_some_and(|leader| leader.core().ledger().has(key));
        match acknowledged.iter().find(|key| !is_kept(**key)) {
            Some(lost) => Err(broken(KEPT, format!("{evidence:?}: {lost:?}"))),
            None => Ok(report(world)),
        }
    })
}

//! What those who watch a group are told: a replica's health, and an archive.

use electrode_driver::Health;

use super::{broken, checked, demand_progress};
use crate::checks::{Rule, Violation};
use crate::plan::MS;
use crate::process::Process;
use crate::world::World;

const HEALTH: Rule = Rule {
    name: "a replica says that it serves if, and only if, it is in contact in both directions and its lag is bounded",
    source: "docs/internals/protocol.md, rule 45",
};
const ARCHIVED: Rule = Rule {
    name: "an archive catches up, and has a gap only where no replica has the ops",
    source: "docs/internals/storage.md, \"Archives\"",
};

fn health(world: &World, node: usize) -> Option<Health> {
    world.process(node).map(Process::health)
}

/// All replicas are up and connected. Some links then fail, each in one direction.
pub(super) fn demand_health(world: &mut World) -> Result<(), Violation> {
    let (replicas, timing) = (world.plan.replicas, world.plan.timing.clone());
    if timing.probe == 0 || replicas == 1 {
        return Ok(());
    }
    let (victim, mut cuts) = (world.anybody_of_a_whim(), Vec::new());
    let (is_mute, is_deaf, more) = (world.whim(600), world.whim(300), world.whim(400));
    for (from, to) in (0..replicas * replicas).map(|it| (it / replicas, it % replicas)) {
        let is_cut =
            is_mute && from == victim || is_deaf && to == victim || more && world.whim(250);
        if is_cut && from != to {
            world.cut_one_way(from, to);
            cuts.push((from, to));
        }
    }
    // A view may end as late as a primary notices the cuts. Its backups notice that after as long again.
    let noticed = 3 * timing.starved + world.plan.change_of_view();
    let talk = |one, other| !cuts.contains(&(one, other)) && !cuts.contains(&(other, one));
    let is_in_contact = |world: &World, node: usize| {
        let core = world.process(node).map(Process::core);
        let primary = core.map(|it| it.members().primary(it.status_and_view().1).index());
        let quorum = |of| (0..replicas).filter(|other| talk(of, *other)).count() > replicas / 2;
        primary.is_some_and(|primary| talk(node, primary) && quorum(primary))
    };
    let mut wrong_since = vec![None; replicas];
    let mut commits = Vec::new();
    let end = world.now + noticed + timing.starved;
    while world.now < end {
        world.run_until(world.now + 20 * MS);
        checked(world)?;
        commits.push((world.now, world.checks.committed().last()));
        let due = commits.iter().rfind(|it| it.0 + noticed <= world.now);
        for (node, since) in wrong_since.iter_mut().enumerate() {
            let serves = health(world, node) == Some(Health::Serving);
            let is_wrong = serves && !is_in_contact(world, node);
            *since = is_wrong.then(|| since.unwrap_or(world.now));
            let op = world.process(node).map(|it| it.core().op());
            if since.is_some_and(|it| it + noticed <= world.now)
                || serves && op < due.map(|it| it.1)
            {
                let text = format!(
                    "replica {node} serves, with the cuts {cuts:?}: {}",
                    world.describe()
                );
                return Err(broken(HEALTH, text));
            }
        }
    }
    world.join_network();
    demand_progress(world)?;
    let deadline = world.now + noticed;
    while let Some(node) = (0..replicas).find(|it| health(world, *it) != Some(Health::Serving)) {
        if world.now > deadline {
            let text = format!(
                "replica {node} is {:?}: {}",
                health(world, node),
                world.describe()
            );
            return Err(broken(HEALTH, text));
        }
        world.run_until(world.now + 20 * MS);
        checked(world)?;
    }
    Ok(())
}

/// The group is at rest, so the archive reaches its last op.
pub(super) fn demand_archive(world: &mut World) -> Result<(), Violation> {
    let (last, deadline) = (world.checks.committed().last(), world.now + 20_000 * MS);
    let mut gaps = world.archiver.as_ref().map_or(0, |it| it.gaps.len());
    while let Some(archiver) = &world.archiver {
        let end = archiver.end.map(|it| it.op);
        let has = |op| {
            let mut processes = (0..world.plan.replicas).filter_map(|node| world.process(node));
            processes.any(|it| it.core().log_digest_at(op).is_some())
        };
        let needless = archiver.gaps[gaps..].iter().any(|op| has(*op));
        gaps = archiver.gaps.len();
        if needless || world.now > deadline {
            let text = format!(
                "it is at {end:?}, with gaps after {:?}: {}",
                archiver.gaps,
                world.describe()
            );
            return Err(broken(ARCHIVED, text));
        }
        if end >= Some(last) {
            break;
        }
        world.run_until(world.now + 20 * MS);
        checked(world)?;
    }
    Ok(())
}

//! Up to f disks hang, or are slow. Clients are answered all the same, and the primary ends up
//! being a replica whose disk answers. At other times the primary's Prepares are lost though it is
//! heard. Then another replica has to lead.

use electrode_vr::Status;

use super::{DECIDES, DISKS, MENDED_IN, PROGRESS, Rule, broken, checked, ended, run_for};
use crate::checks::Violation;
use crate::plan::MS;
use crate::world::World;

/// How much longer disks hang than clients may wait: long enough for all replicas to notice, in
/// simulated nanoseconds.
const NOTICED: u64 = 600 * MS;

/// Simulated nanoseconds in which each client hears something, changes of the primary included.
/// Replicas whose disks are late are late for new views, too, and send clients to earlier
/// primaries.
const ANSWER: u64 = 1_000 * MS;

/// Simulated nanoseconds in which some client hears something: sooner than another replica would
/// succeed a primary for its disk.
const FIRST_ANSWER: u64 = 400 * MS;

/// Simulated nanoseconds that a sync takes on a slow disk.
const SLOW: u64 = 200 * MS;

/// All replicas are up and connected. Now and then a minority of the disks hangs or is slow.
pub(super) fn demand(world: &mut World) -> Result<(), Violation> {
    if !world.plan.disk || world.plan.replicas == 1 || !world.whim(400) {
        return Ok(());
    }
    await_laggards(world)?;
    let n = world.plan.replicas;
    // The primary's is among them, half of the time.
    let anybody = world.anybody();
    let first = world.leader().filter(|_| world.whim(500));
    let first = first.unwrap_or(anybody);
    let slow: Vec<usize> = (0..world.plan.faults())
        .map(|at| (first + at) % n)
        .collect();
    let hang = world.whim(600);
    let most = ANSWER + views_in_vain(world);
    let end = world.now + most + NOTICED;
    for node in &slow {
        match hang {
            true => world.hang_disk(*node, end),
            false => world.slow_disk(*node, SLOW),
        }
    }
    while world.now + most <= end {
        answers(world, DISKS, most)?;
    }
    let leader = world
        .leader()
        .filter(|leader| hang && slow.contains(leader));
    let late = |node: &usize| {
        let now = world.process(*node).map(|it| it.core().snapshot());
        now.is_some_and(|now| {
            // A primary that has resigned leads nothing. The disk of its successor may have hung,
            // too.
            let behind = now.durable.is_some_and(|it| it < now.commit);
            now.disk_hangs && behind && !now.resigned
        })
    };
    if let Some(leader) = leader.filter(late) {
        let text = format!("replica {leader} leads: {}", world.describe());
        return Err(broken(DISKS, text));
    }
    for node in slow {
        world.mend_disk(node);
    }
    super::demand_progress(world)
}

/// Waits until no backup is far behind, and no view changes. Either is one failure, and f hung disks would be too many beside it.
fn await_laggards(world: &mut World) -> Result<(), Violation> {
    let deadline = world.now + MENDED_IN;
    let lags = |world: &World| {
        let mut cores =
            (0..world.plan.replicas).filter_map(|node| Some(world.process(node)?.core()));
        cores.any(|core| core.is_catching_up() || core.summary().status == Status::ViewChange)
    };
    while lags(world) {
        if world.now >= deadline {
            let text = format!("a backup doesn't catch up: {}", world.describe());
            return Err(broken(PROGRESS, text));
        }
        run_for(world, 20 * MS)?;
    }
    Ok(())
}

/// Simulated nanoseconds for the views whose primaries' disks hang, too. The disks of neighbours
/// hang, so in larger groups the first successors may lead in vain one after the other, and each
/// view gets twice the time of the one before.
fn views_in_vain(world: &World) -> u64 {
    // Twice the time-out, for chance and for the pre-votes in between.
    let first = 2 * world.plan.timing.view_change;
    first * ((1 << (world.plan.faults() - 1)) - 1)
}

/// Every client that isn't done hears something within `most`, and the first of them sooner.
fn answers(world: &mut World, rule: Rule, most: u64) -> Result<(), Violation> {
    let before = ended(world);
    world.run_until(world.now + FIRST_ANSWER);
    checked(world)?;
    // A simulated client leaves a silent replica only by chance, so it may not have found the primary yet.
    let leader = world.leader();
    let mut waiting = world.clients.iter().filter(|client| !client.finished());
    let asked = waiting.any(|client| leader.is_none_or(|leader| client.guess == leader));
    // In larger groups the disk of the first successor may hang, too.
    if asked && world.plan.replicas == 3 && ended(world) == before {
        let (ms, state) = (FIRST_ANSWER / MS, world.describe());
        let text = format!("no client hears anything for {ms} ms: {state}");
        return Err(broken(rule, text));
    }
    world.run_until(world.now + most - FIRST_ANSWER);
    checked(world)?;
    for (client, before) in world.clients.iter().zip(before) {
        if client.ended() == before && !client.finished() {
            let (index, ms, state) = (client.index, most / MS, world.describe());
            let text = format!("client {index} hears nothing for {ms} ms: {state}");
            return Err(broken(rule, text));
        }
    }
    Ok(())
}

/// All replicas are up and connected. Now and then the primary's Prepares are lost, and nothing
/// else.
pub(super) fn demand_decisions(world: &mut World) -> Result<(), Violation> {
    if world.plan.replicas == 1 || !world.whim(300) {
        return Ok(());
    }
    let Some(leader) = world.leader() else {
        return Ok(());
    };
    let begun = world.now;
    world.lose_prepares_of(Some(leader));
    // Twice as long as a primary may take, for the change and for the first request after the
    // quiet.
    let patience = 16 * world.plan.timing.view_change + 400 * MS;
    // Backups may also get ops as state, which decides one now and then. A primary that gets on so
    // slowly may stay.
    let commit = |world: &World| world.process(leader).map(|it| it.core().snapshot().commit);
    let mut decided = (commit(world), begun);
    while world.now < decided.1 + patience && world.now < begun + 4 * patience {
        if world.leader() != Some(leader) {
            break;
        }
        world.run_until(world.now + 5 * MS);
        checked(world)?;
        if commit(world) != decided.0 {
            decided = (commit(world), world.now);
        }
    }
    let asked = world.clients.iter().any(|client| !client.finished());
    let stuck = world.now >= decided.1 + patience;
    if asked && stuck && world.leader() == Some(leader) {
        let text = format!("not within {} ms: {}", patience / MS, world.describe());
        return Err(broken(DECIDES, text));
    }
    world.lose_prepares_of(None);
    super::demand_progress(world)
}

//! An operator acts on a damaged group (docs/operating/recovery.md): all replicas stop and come back,
//! perhaps at new addresses or without one of them; in the end a majority is lost.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use electrode_store::Kv;
use electrode_vr::{Config, Durability, Epoch, Nonce, Replica, ReplicaId, Start, Time};

use super::{KEPT, MEMBERS, MENDED_IN, broken, checked, demand_members, demand_progress};
use crate::checks::{Rule, Violation};
use crate::machine::{Ledger, WithLedger};
use crate::plan::MS;
use crate::service::Store;
use crate::world::{Addresses, World};

const ADDRESSES: Rule = Rule {
    name: "replicas find each other at their configured addresses, and list those",
    source: "docs/internals/protocol.md, rule 34",
};

/// All replicas are up and connected. Now and then all of them stop.
pub(super) fn demand(world: &mut World) -> Result<(), Violation> {
    let (replicas, has_epochs) = (
        world.plan.replicas,
        world.plan.changes > 0 || world.plan.upgrade || world.plan.coordination,
    );
    if world.plan.replacement || !world.whim(if has_epochs { 700 } else { 150 }) {
        return Ok(());
    }
    let at_rest = |world: &World| {
        world.works()
            && (0..replicas).all(|node| world.process(node).is_some_and(|it| !it.waits_for_disk()))
    };
    wait(world, MEMBERS, "the group doesn't work", at_rest)?;
    let dead = (world.plan.changes > 0 && replicas >= 3 && world.whim(500))
        .then(|| world.anybody_of_a_whim());
    if dead.is_some() && world.plan.timing.sync_delay > 0 {
        world.signal_stops();
        wait(world, MEMBERS, "a stop leaves a dirty flag", |world| {
            at_rest(world) && !world.has_dirty_logs()
        })?;
    }
    let addresses = match world.anybody_of_a_whim() % 3 {
        _ if dead.is_some()
            || world
                .process(0)
                .is_some_and(|it| it.core().epoch().number == 0) =>
        {
            Addresses::Same
        }
        0 => Addresses::Swapped,
        _ => Addresses::New,
    };
    world.counts.moves += u64::from(addresses != Addresses::Same);
    for node in 0..replicas {
        let after = (1 + 30 * world.anybody_of_a_whim() as u64) * MS;
        world.stop(node, addresses, (dead != Some(node)).then_some(after));
    }
    if addresses != Addresses::Same {
        // What is sent to an old address doesn't reach its replica in time.
        (0..replicas).for_each(|node| world.checks.set_steady(node, None));
    }
    if let Some(dead) = dead {
        remove(world, dead)?;
    }
    wait(
        world,
        ADDRESSES,
        "old addresses are listed",
        World::lists_addresses,
    )?;
    if addresses != Addresses::Same {
        world.set_calm(true);
    }
    demand_progress(world)
}

/// A member that the others haven't heard since their start is removed, and misses one more change.
/// When it starts, it learns that. Then it joins as a new one.
fn remove(world: &mut World, dead: usize) -> Result<(), Violation> {
    world.operator.without = Some(dead);
    wait(world, MEMBERS, "a dead member is still listed", |world| {
        let primary = world.leader().and_then(|leader| world.process(leader));
        primary.is_some_and(|it| {
            it.core()
                .epoch()
                .members
                .iter()
                .all(|it| it.replica.index() != dead)
        })
    })?;
    let before = world.counts.removals;
    world.start(dead);
    wait(world, MEMBERS, "a removed replica still runs", |world| {
        world.counts.removals > before
    })?;
    world.operator.without = None;
    demand_members(world)
}

fn wait(
    world: &mut World,
    rule: Rule,
    otherwise: &str,
    done: impl Fn(&World) -> bool,
) -> Result<(), Violation> {
    let (deadline, moves) = (world.now + 3 * MENDED_IN, world.now + 1_000 * MS);
    while !done(world) {
        if world.now >= deadline {
            return Err(broken(rule, format!("{otherwise}: {}", world.describe())));
        }
        if world.now >= moves {
            world.ask_for_moves();
        }
        world.run_until(world.now + 10 * MS);
        checked(world)?;
    }
    Ok(())
}

/// The run is over, and all replicas have every op. All but one are lost. A new group that starts with
/// a backup of that one has all that clients were told.
pub(super) fn lose_majority(world: &mut World) -> Result<(), Violation> {
    if world.plan.replacement || !world.whim(300) {
        return Ok(());
    }
    let node = world.anybody_of_a_whim();
    let lost = |why: String| broken(KEPT, format!("the backup of survivor {node}: {why}"));
    let level = world
        .process(node)
        .map_or(0, |it| it.core().epoch().level());
    let saved = world.back_up_survivor(node).map_err(lost)?;
    let config = Config {
        epoch: Arc::new(Epoch::first([""])),
        own: ReplicaId(0),
        timing: world.plan.timing.clone(),
        limits: world.plan.limits.clone(),
        fast_path: false,
        durability: Durability::Memory,
        lease_reads: false,
        backup_leases: false,
        terms: None,
    };
    // The log's tail may have the ops of a service's fronts.
    let store =
        (world.plan.service.as_ref()).map(|_| Rc::new(RefCell::new(Kv::default())) as Store);
    let begun = Replica::begin_with(
        config,
        Start::New,
        saved,
        Ledger::at_level(level).with_store(store).wrapped(),
        Time(0),
        Nonce(0),
    );
    let begun = begun.map_err(|error| lost(error.to_string()))?;
    match world
        .known
        .acknowledged
        .iter()
        .find(|key| !begun.ledger().has(**key))
    {
        Some(key) => Err(lost(format!("op {key:?} isn't in it"))),
        None => checked(world),
    }
}

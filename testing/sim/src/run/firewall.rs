//! Firewall rules cut a replica off from a peer or a client, in one direction. The card checks each frame
//! against the rule.

use std::rc::Rc;

use super::loaded::begin;
use super::{Failure, Report, broken, demand_progress, guarded_by, report, run_for};
use crate::Programs;
use crate::checks::{Rule, Violation};
use crate::firewall::{Chain, OBEYED_IN};
use crate::frame::Host;
use crate::plan::{MS, Plan};
use crate::world::World;

const ACTS: Rule = Rule {
    name: "the programs act while no firewall rule forbids it, also for a stalled process",
    source: "docs/internals/fast-path.md, R6 and R18",
};

/// The nanoseconds for which a rule stays after the programs have to obey it. That is longer than an open path lasts.
const OBSERVED: u64 = 800 * MS;

const PRIMARY: usize = 0;

/// Each rule in a group of its own, since a partition makes some programs pause for seconds.
///
/// # Errors
/// A program breaks a firewall rule that is a second old, or doesn't return to work.
pub fn run_firewall(seed: u64, programs: &Rc<Programs>) -> Result<Report, Failure> {
    let mut plan = Plan::for_speed(1_000_000);
    (plan.seed, plan.changes, plan.late_attach) = (seed, 0, false);
    (plan.delegation, plan.clients, plan.think) = (true, 1, 40 * MS);
    plan.layout.ipv6 = seed % 4 >= 2;
    #[cfg(feature = "cli")]
    if seed % 3 == 2 {
        plan.engine = crate::plan::Engine::Rbpf;
    }
    // Replica 1 gets the primary's own packets, and replica 2 copies.
    let backup = 2 - usize::from(seed % 2 == 1);
    let run = |plan: &Plan, scenario: &dyn Fn(&mut World) -> Result<(), Violation>| {
        guarded_by(plan, programs, false, &mut None, |world| {
            begin(world, 300 * MS)?;
            demand_count(world, backup, "prepare acked")?;
            if plan.delegation {
                demand_count(world, PRIMARY, "confirm answered")?;
            }
            scenario(world)?;
            demand_progress(world)?;
            demand_count(world, backup, "prepare stored")?;
            Ok(report(world))
        })
    };
    for chain in [Chain::Input, Chain::Output] {
        run(&plan, &|world| {
            apply(world, PRIMARY, chain, Host::Replica(backup))
        })?;
        run(&plan, &|world| {
            apply(world, backup, chain, Host::Replica(PRIMARY))
        })?;
        run(&plan, &|world| {
            apply(world, PRIMARY, chain, Host::Client(0))
        })?;
    }
    // A stalled backup can't repair a gap, and the kernel's ops reach it in bursts, which this network reorders.
    plan.delegation = false;
    run(&plan, &|world| {
        world.pause(backup, world.now + 2 * (OBEYED_IN + OBSERVED));
        run_for(world, OBEYED_IN)?;
        demand_count(world, backup, "prepare acked")?;
        apply(world, backup, Chain::Input, Host::Replica(PRIMARY))?;
        run_for(world, OBSERVED)
    })
}

/// Runs until a counter of a replica's programs has risen.
fn demand_count(world: &mut World, node: usize, counter: &str) -> Result<(), Violation> {
    let count = |world: &World| {
        let counters = world.process(node)?.equipment.card.counters();
        counters.into_iter().find(|(name, _)| name == counter)
    };
    let before = count(world);
    for _ in 0..10 {
        run_for(world, 50 * MS)?;
        if count(world) != before {
            return Ok(());
        }
    }
    let mut counted = world.counters().swap_remove(node).1;
    counted.retain(|(_, count)| *count > 0);
    let text = format!("replica {node} counts no `{counter}` any more: {counted:?}");
    Err(broken(ACTS, text))
}

fn apply(world: &mut World, node: usize, chain: Chain, peer: Host) -> Result<(), Violation> {
    let process = world.process(node).expect("no replica crashes here");
    let card = Rc::clone(&process.equipment.card);
    card.set_firewall(Some((chain, world.plan.layout.address(peer))));
    run_for(world, OBEYED_IN + OBSERVED)?;
    card.set_firewall(None);
    Ok(())
}

//! Groups under heavy load of large values, with one fault each.

use std::rc::Rc;

use electrode_fastpath::programs::Programs as FastPath;
use electrode_vr::Limits;

use super::{Failure, Report, broken, checked, guarded_by, report};
use crate::checks::{Rule, Violation};
use crate::client::Client;
use crate::machine::WithLedger;
use crate::nic::Programs;
use crate::plan::{MS, Plan};
use crate::world::World;

const RECOVERS: Rule = Rule {
    name: "a recovery ends although clients write faster than the state travels",
    source: "docs/internals/protocol.md, rule 41",
};
const STAYS: Rule = Rule {
    name: "a short stall of the streams causes no view change",
    source: "docs/internals/protocol.md, rule 17",
};

const SERVED: Rule = Rule {
    name: "a client leaves a primary that took its request and can't commit it",
    source: "docs/internals/transport.md, \"Clients\"",
};

/// Nanoseconds in which a replica has to be back, or a client served.
const RECOVERED_IN: u64 = 6000 * MS;

pub(super) fn plan(seed: u64) -> Plan {
    let mut plan = Plan::for_speed(1_000_000);
    (plan.seed, plan.streams, plan.changes) = (seed, true, 0);
    // These faults are the streams'. The build for mutations has too few quorum slots for such a load.
    plan.programs.fill(FastPath::default());
    (plan.late_attach, plan.upgrade) = (false, false);
    plan
}

pub(super) fn begin(world: &mut World, load: u64) -> Result<(), Violation> {
    world.set_calm(true);
    world.tcp.open_firewalls();
    world.run_until(load);
    checked(world)
}

fn has_caught_up(world: &World) -> bool {
    let commit = |node| {
        world
            .process(node)
            .map_or(0, |it| it.core().snapshot().commit.0)
    };
    world.is_normal(2) && commit(2) + 4 >= commit(0)
}

/// A backup loses a state whose transfer takes longer than clients need to fill the log.
///
/// # Errors
/// It doesn't come back, or another rule was broken.
pub fn run_recovery_under_load(seed: u64, programs: &Rc<Programs>) -> Result<Report, Failure> {
    recover(plan(seed), 0, programs)
}

/// The same with a backup that is silent for one to four seconds whenever it has got a state.
///
/// # Errors
/// It doesn't come back, or another rule was broken.
pub fn run_slow_install(seed: u64, programs: &Rc<Programs>) -> Result<Report, Failure> {
    recover(plan(seed), (1 + seed % 4) * 1000 * MS, programs)
}

/// The same with snapshots whose encoding takes longer than clients need to fill the log. In odd seeds a backup is asked too.
///
/// # Errors
/// It doesn't come back, or another rule was broken.
pub fn run_slow_encoding(seed: u64, programs: &Rc<Programs>) -> Result<Report, Failure> {
    let mut plan = plan(seed);
    let polls = 1000 * MS / plan.timing.retry;
    plan.snapshot_polls = Some(polls..polls + 1);
    plan.limits.from_primary = if seed % 2 == 1 { 0 } else { u64::MAX };
    recover(plan, 0, programs)
}

/// The backup takes `install` nanoseconds for each state.
fn recover(mut plan: Plan, install: u64, programs: &Rc<Programs>) -> Result<Report, Failure> {
    (plan.large, plan.keys, plan.think) = (3000, 60, 4 * MS);
    plan.limits = Limits {
        checkpoint_ops: 2,
        batch_ops: 2,
        chunk_bytes: 32,
        chunks_ahead: 0,
        ..plan.limits
    };
    guarded_by(&plan, programs, false, &mut None, |world| {
        begin(world, 500 * MS)?;
        world.crash(2, Some(MS));
        let is_slow = install > 0 || plan.snapshot_polls.is_some();
        let attempts = if is_slow { 4 } else { 1 };
        let (end, mut installed) = (world.now + attempts * (RECOVERED_IN + install), 0);
        while !has_caught_up(world) && world.now < end {
            world.run_until(world.now + 20 * MS);
            checked(world)?;
            let states = world.process(2).map_or(0, |it| it.core().ledger().restores);
            if std::mem::replace(&mut installed, states) < states && install > 0 {
                world.pause(2, world.now + install);
            }
        }
        match has_caught_up(world) {
            true => Ok(report(world)),
            false => Err(broken(RECOVERS, world.describe())),
        }
    })
}

/// No Prepare arrives for longer than the election timeout, while the primary goes on sending new ones.
///
/// # Errors
/// The view changes, or another rule was broken.
pub fn run_stalled_streams(seed: u64, programs: &Rc<Programs>) -> Result<Report, Failure> {
    let mut plan = plan(seed);
    // A transaction has two values.
    (plan.large, plan.limits.op_bytes) = (9000, 64 << 10);
    // Each heartbeat interval has a new request, and the window doesn't fill.
    (plan.clients, plan.pipeline, plan.think) = (8, 16, 40 * MS);
    plan.limits.window = 256;
    guarded_by(&plan, programs, false, &mut None, |world| {
        begin(world, 400 * MS)?;
        // The stall begins with Prepares that are too long to bypass it.
        let is_long = |world: &World| world.checks.has_long_prepare_in_flight(0, 17_000);
        let end = world.now + RECOVERED_IN;
        while !is_long(world) && world.violation().is_none() {
            assert!(world.now < end, "no long Prepare is sent");
            world.run_until(world.now + MS / 100);
        }
        world.lose_prepares_of(Some(0));
        world.run_until(world.now + 300 * MS);
        world.lose_prepares_of(None);
        world.run_until(world.now + 200 * MS);
        checked(world)?;
        match world.checks.views.len() == 1 && world.works() {
            true => Ok(report(world)),
            false => Err(broken(STAYS, world.describe())),
        }
    })
}

/// The primary acknowledges requests on the clients' streams, commits none, and then stops for good.
///
/// # Errors
/// A client gets no more answers, or another rule was broken.
pub fn run_stopped_primary(seed: u64, programs: &Rc<Programs>) -> Result<Report, Failure> {
    let mut plan = plan(seed);
    (plan.large, plan.limits.op_bytes) = (9000, 64 << 10);
    (plan.clients, plan.pipeline, plan.coalescing) = (8, 1, true);
    guarded_by(&plan, programs, false, &mut None, |world| {
        begin(world, 300 * MS)?;
        // The fault follows the arrival of a request on a stream.
        let (streamed, end) = (world.checks.streamed.requests, world.now + RECOVERED_IN);
        while world.checks.streamed.requests == streamed && world.now < end {
            world.run_until(world.now + MS / 100);
            checked(world)?;
        }
        world.isolate(0);
        world.run_until(world.now + 20 * MS);
        let end = world.now + RECOVERED_IN;
        world.pause(0, end + MS);
        let before: Vec<_> = world.clients.iter().map(Client::open_requests).collect();
        let are_served = |world: &World| {
            (world.clients.iter().zip(&before)).all(|(it, old)| it.open_requests().is_disjoint(old))
        };
        while !are_served(world) && world.now < end {
            world.run_until(world.now + 20 * MS);
            checked(world)?;
        }
        match are_served(world) {
            true => Ok(report(world)),
            false => Err(broken(SERVED, world.describe())),
        }
    })
}

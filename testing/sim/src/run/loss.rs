//! Packets are lost, and nothing else happens. Within a view, resends bound how long a client
//! waits. But loss can also depose the primary, and then the election timeouts bound it.

use electrode_vr::{Status, View};

use super::{MENDED_IN, nearly_done};
use crate::checks::Rule;
use crate::client::Client;
use crate::plan::MS;
use crate::world::World;

const STALLS: Rule = Rule {
    name: "a lost packet stalls no op for longer than the resend time-out",
    source: "docs/internals/fast-path.md R5",
};
const ELECTS: Rule = Rule {
    name: "view changes under packet loss end within one full backoff of their timeouts",
    source: "docs/internals/protocol.md, rule 11",
};

/// Simulated nanoseconds in which every client gets a reply within one view: many resend timeouts,
/// so that chance alone never fails a run.
const STALL: u64 = 1_000 * MS;
/// How often the core doubles the timeout of a pre-vote or a view change that fails.
const DOUBLINGS: u32 = 4;

/// Runs the group until `end`, and beyond it while a client waits for a view change.
pub(super) fn lose_packets(world: &mut World, end: u64) {
    world.run_until(world.now + 200 * MS);
    let started = world.now + MENDED_IN;
    while !world.works() && world.now < started && world.violation().is_none() {
        world.run_until(world.now + 50 * MS);
    }
    let mut silence = Silence::new(world);
    while world.violation().is_none()
        && (world.now < end && !nearly_done(world) || silence.longest() > 0)
    {
        silence.watch(world);
    }
}

/// How long each client has had no reply.
struct Silence {
    /// Nanoseconds, in whole periods.
    clients: Vec<u64>,
    /// The bound within one view, and the period of the check.
    stall: u64,
    /// The bound across view changes.
    election: u64,
}

impl Silence {
    fn new(world: &World) -> Silence {
        let (plan, limits, timing) = (&world.plan, &world.plan.limits, &world.plan.timing);
        // If few ops may be in flight, the others queue, and each takes some resend timeouts.
        let queue = plan.clients * plan.pipeline / (limits.window * limits.batch_ops).max(1);
        let stall = STALL + 5 * queue as u64 * timing.resend;
        // A pre-vote and a view change each fail once at every length of their timeouts. Jitter
        // adds up to a third.
        let backoff = (timing.retry + timing.view_change) * ((2 << DOUBLINGS) - 1) * 4 / 3;
        Silence {
            clients: vec![0; world.clients.len()],
            stall,
            election: plan.change_of_view() + backoff + stall,
        }
    }

    fn longest(&self) -> u64 {
        self.clients.iter().copied().max().unwrap_or(0)
    }

    /// Runs one period, and judges the clients that got no reply in it.
    fn watch(&mut self, world: &mut World) {
        let before: Vec<u64> = world.clients.iter().map(Client::heard).collect();
        let (end, mut view) = (world.now + self.stall, established(world));
        while world.now < end && world.violation().is_none() {
            // A primary may step down and return within its view.
            world.run_until(end.min(world.now + world.plan.timing.heartbeat));
            view = view.filter(|view| established(world) == Some(*view));
        }
        let (rule, bound) = match view {
            Some(_) => (STALLS, self.stall),
            None => (ELECTS, self.election),
        };
        for (index, silence) in self.clients.iter_mut().enumerate() {
            let client = &world.clients[index];
            let waits = client.heard() == before[index] && !client.finished();
            *silence = if waits { *silence + self.stall } else { 0 };
            if *silence >= bound {
                let (ms, state) = (*silence / MS, world.describe());
                let text = format!("client {index} gets no reply for {ms} ms: {state}");
                world.checks.require(rule, Err(text));
            }
        }
    }
}

/// The view in which a majority is normal and the primary hasn't stepped down, if there is one.
fn established(world: &World) -> Option<View> {
    let snapshot = |node| Some(world.process(node)?.core().snapshot());
    let view = snapshot(world.leader()?)
        .filter(|it| it.reason.is_none())?
        .view;
    let replicas = (0..world.plan.replicas).filter_map(snapshot);
    let normal = replicas.filter(|it| it.status == Status::Normal && it.view == view);
    (2 * normal.count() > world.plan.replicas).then_some(view)
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::*;
    use crate::nic::Programs;
    use crate::plan::{Acceleration, Plan};

    /// A working group with the plan of a seed that once waited 1.1 s for a view change.
    fn lossy() -> (World, Silence) {
        let plan = Plan::of(163_043, 500, Acceleration::Seeded);
        assert_eq!((plan.replicas, plan.loss, plan.only_loss), (7, 300, true));
        let mut world = World::new(plan, Rc::new(Programs::new().unwrap()), false);
        world.set_calm(true);
        while !world.works() {
            assert!(world.now < MENDED_IN, "{}", world.describe());
            world.run_until(world.now + 10 * MS);
        }
        world.set_calm(false);
        let silence = Silence::new(&world);
        assert_eq!(silence.stall, 1_100 * MS);
        (world, silence)
    }

    /// Every packet of a majority is lost, so that every pre-vote fails.
    fn lose_elections(world: &mut World) {
        (0..4).for_each(|node| world.isolate(node));
        world.run_until(world.now + 200 * MS);
    }

    #[test]
    fn a_view_change_under_loss_may_outlast_the_bound_for_resends() {
        let (mut world, mut silence) = lossy();
        lose_elections(&mut world);
        silence.watch(&mut world);
        assert_eq!(
            (silence.longest(), world.violation()),
            (silence.stall, None)
        );
        world.join_network();
        while silence.longest() > 0 {
            silence.watch(&mut world);
            assert_eq!(world.violation(), None);
        }
    }

    #[test]
    fn a_view_change_that_never_ends_is_noticed() {
        let (mut world, mut silence) = lossy();
        lose_elections(&mut world);
        for _ in 0..silence.election.div_ceil(silence.stall) {
            silence.watch(&mut world);
        }
        assert_eq!(world.violation().map(|it| it.rule), Some(ELECTS));
    }
}

//! The primary's work in a cluster, without I/O (docs/internals/cluster.md): it joins, exchanges reports with the
//! other groups, moves slots, and relays messages.
//!
//! It acts on the committed state, and changes that only by ops that check their own conditions. So a new primary
//! starts from nothing, and a deposed one does no harm.

mod calls;
mod joining;
mod mover;
mod relay;
mod reports;
mod transfer;

use std::collections::BTreeSet;
use std::time::Duration;

use electrode_redis_machine::{Machine, Workers};
use electrode_store::Kv;
use electrode_store::cluster::{Cluster, Node, Op, Phase, Shard, SlotMap};
use electrode_vr::Time;
use electrode_wire::ClientKey;

pub(crate) use calls::{Calls, Ticket, To};
use joining::Joining;
use mover::Mover;
use relay::Relay;
use reports::Reports;

/// The cluster as a replica's configuration file describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The cluster's name.
    pub name: String,
    /// This group's number.
    pub shard: Shard,
    /// The owners of the slots when the cluster is created.
    pub map: SlotMap,
    /// The other groups.
    pub others: BTreeSet<Shard>,
}

impl Plan {
    /// Tells a machine what it needs of a plan.
    pub(crate) fn give(plan: Option<&Plan>, machine: &Machine) {
        let claims_all = |plan: &Plan| plan.map == SlotMap::first(|_| plan.shard);
        let has_others = plan.is_some_and(|plan| !plan.others.is_empty());
        machine.set_cluster_plan(has_others, plan.is_some_and(claims_all));
    }
}

impl From<&electrode_config::Cluster> for Plan {
    fn from(cluster: &electrode_config::Cluster) -> Plan {
        let all = cluster.shards.keys().copied();
        Plan {
            name: cluster.name.clone(),
            shard: cluster.own,
            map: SlotMap::first(|slot| cluster.first_owner(slot)),
            others: all.filter(|it| *it != cluster.own).collect(),
        }
    }
}

/// Sessions with the other groups, at their configured addresses. No method waits.
pub trait Groups {
    /// The configuration, if it has changed since the last call.
    fn changed_plan(&mut self) -> Option<Option<Plan>>;
    /// Sends an op, signed with this key. Ops for one group are executed in order, unless one fails.
    fn send(
        &mut self,
        to: Shard,
        token: u64,
        op: Vec<u8>,
        timeout: Duration,
        key: Option<&ClientKey>,
    );
    /// The token of the next op that has ended, with its result or why there is none.
    fn next_result(&mut self) -> Option<(u64, Result<Vec<u8>, String>)>;
}

/// Durations in nanoseconds. They are shares of a command's timeout, which is 5 s by default.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Times(pub(crate) u64);

impl Times {
    /// Pauses don't grow with `--timeout-factor`.
    fn unscaled(self) -> u64 {
        self.0.min(5_000_000_000)
    }

    /// Between two looks at a move: 5 ms.
    fn step(self) -> u64 {
        self.unscaled() / 1000
    }

    /// Before a request is repeated: 20 ms.
    pub(crate) fn retry(self) -> u64 {
        self.0 / 250
    }

    /// Between two looks at a group that is joining: 100 ms.
    fn tick(self) -> u64 {
        self.unscaled() / 50
    }

    /// For which slots stay frozen while their target doesn't reply: 500 ms.
    fn frozen(self) -> u64 {
        self.0 / 10
    }

    /// For another group's reply to a short request: 1 s.
    fn reply(self) -> u64 {
        self.0 / 5
    }

    /// Between two requests for a member's report: 2 s.
    pub(crate) fn poll(self) -> u64 {
        self.unscaled() / 5 * 2
    }

    /// Without progress, until a move fails: 60 s.
    fn give_up(self) -> u64 {
        self.0.saturating_mul(12)
    }
}

/// What one poll works with.
pub(crate) struct Turn<'a> {
    pub(crate) now: Time,
    pub(crate) times: Times,
    pub(crate) store: &'a Kv,
    pub(crate) calls: &'a mut Calls,
    pub(crate) workers: Workers,
    /// [`Machine::is_converting`].
    pub(crate) is_converting: bool,
    /// The size of a batch of keys, in bytes.
    pub(crate) batch_bytes: usize,
}

impl Turn<'_> {
    fn ask_own(&mut self, op: &Op<'_>) -> Ticket {
        self.ask(To::Own, op)
    }

    fn ask(&mut self, to: To, op: &Op<'_>) -> Ticket {
        // It visits each key.
        let is_long = matches!(op, Op::Propose { .. }) && !self.store.is_empty();
        let timeout = match to {
            _ if is_long => self.times.give_up(),
            To::Own => self.times.0,
            To::Shard(_) => self.times.reply(),
        };
        let op = op.encode(self.calls.random(), is_long);
        self.calls.send(to, op, self.now, timeout)
    }
}

/// It lasts while a replica leads.
#[derive(Debug, Default)]
pub(crate) struct Coordinator {
    reports: Reports,
    joining: Joining,
    mover: Mover,
    pub(crate) relay: Relay,
    /// The op that describes the replicas, and the one that removes keys.
    describing: Option<Ticket>,
    purging: Option<Ticket>,
    /// What keeps the group from joining, or from reaching another.
    pub(crate) problem: Option<String>,
    /// When it has to be polled, if no reply comes and the state stays.
    pub(crate) deadline: Time,
}

impl Coordinator {
    /// `nodes` are the group's replicas, this one first.
    pub(crate) fn poll(&mut self, turn: &mut Turn<'_>, plan: Option<&Plan>, nodes: &[Node]) {
        let (now, cluster) = (turn.now, turn.store.cluster());
        let problem = match (plan, cluster.filter(|it| it.is_member())) {
            (None, _) => Some(
                "the primary's configuration has no `cluster` line: add it, or leave the cluster by CLUSTER RESET".to_owned(),
            ),
            (Some(plan), Some(it)) if (&it.name, it.shard) != (&plan.name, plan.shard) => Some(format!(
                "the group is shard {} of the cluster {}, but its configuration says shard {} of {}: correct that",
                it.shard, it.name, plan.shard, plan.name
            )),
            (Some(plan), _) => {
                self.reports.poll(turn, plan);
                (self.joining.poll(turn, plan, &self.reports)).or_else(|| self.reports.problem(turn, plan))
            }
        };
        if let Some(problem) = problem.as_ref().filter(|_| problem != self.problem) {
            tracing::warn!("cluster: {problem}");
        }
        self.problem = problem;
        self.deadline = now.plus(turn.times.tick());
        let Some(cluster) = cluster else {
            return;
        };
        if Ticket::is_free(&mut self.describing, now) && cluster.own.nodes != nodes {
            self.describing = Some(turn.ask_own(&Op::Describe(nodes.to_vec())));
        }
        self.mover.poll(turn, cluster, &self.reports);
        self.purge(turn, cluster);
        self.relay.poll(turn);
        if cluster.current_move().is_some() {
            self.deadline = now.plus(turn.times.step());
        }
    }

    fn purge(&mut self, turn: &mut Turn<'_>, cluster: &Cluster) {
        let is_awaited = cluster
            .current_move()
            .is_some_and(|it| it.phase == Phase::Released);
        if Ticket::is_free(&mut self.purging, turn.now)
            && !is_awaited
            && !cluster.is_just_restored()
            && turn.store.has_foreign_keys()
        {
            self.purging = Some(turn.ask_own(&Op::Purge));
        }
    }
}

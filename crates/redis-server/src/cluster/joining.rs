//! How a new, replaced or restored group finds out which slots it owns.
//!
//! It proposes an incarnation, and waits until every other group knows that. From then on no earlier incarnation
//! can take or release a slot, so the others' maps are final.

use electrode_store::cluster::{Cluster, Op, Reply, Report, SlotMap, Standing};
use electrode_vr::Time;

use super::{Plan, Reports, Ticket, Turn};

#[derive(Debug, Default)]
pub(super) struct Joining {
    ticket: Option<Ticket>,
    /// Why the last op was refused, and when the next may be sent.
    refusal: Option<(String, Time)>,
    /// Since when it waits for another group.
    waits_since: Option<Time>,
}

/// Why it waits; `None`: for a first reply.
type Waiting = Option<String>;

fn all_reports<'a>(plan: &Plan, reports: &'a Reports) -> Result<Vec<&'a Report>, Waiting> {
    let of = |shard: &u16| {
        (reports.latest(*shard).ok_or(None)?).map_err(|why| Some(format!("shard {shard}: {why}")))
    };
    plan.others.iter().map(of).collect()
}

fn check_proposals(others: &[&Report], map: &SlotMap) -> Result<(), Waiting> {
    others
        .iter()
        .find(|it| it.map != *map)
        .map_or(Ok(()), |other| {
            Err(Some(format!(
                "shard {} was configured with other slots: give all groups the same `shard` lines",
                other.shard
            )))
        })
}

fn proposal(turn: &mut Turn<'_>, plan: &Plan, reports: &Reports) -> Result<Op<'static>, Waiting> {
    let mut map = plan.map.clone();
    // A group with data goes on serving it until nothing can keep it from joining, or others serve the slots.
    if turn.is_converting {
        let others = all_reports(plan, reports)?;
        if others
            .iter()
            .any(|it| it.profile.standing != Standing::Proposed)
        {
            map = SlotMap::first(|_| plan.shard);
        } else {
            check_proposals(&others, &plan.map)?;
        }
    }
    Ok(Op::Propose {
        name: plan.name.clone(),
        shard: plan.shard,
        incarnation: turn.calls.random(),
        map,
    })
}

const HAS_KEYS: &str = "it has keys, and the cluster exists already: save them by `redis-cli --rdb FILE`, \
                        send it FLUSHALL, and import the file";

fn admission(
    (cluster, has_keys): (&Cluster, bool),
    plan: &Plan,
    reports: &Reports,
) -> Result<Op<'static>, Waiting> {
    let (others, incarnation) = (all_reports(plan, reports)?, cluster.own.incarnation);
    for other in &others {
        if other.known.get(&plan.shard) != Some(&incarnation) {
            return Err(Some(format!(
                "shard {} doesn't know this group: add the line of shard {} to its configuration",
                other.shard, plan.shard
            )));
        }
        let stored = cluster
            .peers
            .get(&other.shard)
            .map(|it| it.profile.incarnation);
        if stored != Some(other.profile.incarnation) {
            return Err(None);
        }
    }
    let own = cluster.report();
    let earlier: Vec<_> = (others.iter().copied().chain([&own]))
        .filter(|it| it.profile.standing != Standing::Proposed)
        .collect();
    let map = (!earlier.is_empty()).then(|| cluster.map_to_join(&earlier));
    let map = match map.transpose()? {
        Some(map) if has_keys && own.profile.standing == Standing::Proposed && map != own.map => {
            return Err(Some(HAS_KEYS.into()));
        }
        Some(map) => map,
        None => check_proposals(&others, &own.map).map(|()| own.map)?,
    };
    let owners = map.owners().into_iter().map(|it| it.1);
    let mut all = owners.chain(others.iter().flat_map(|it| it.known.keys().copied()));
    match all.find(|it| *it != plan.shard && !plan.others.contains(it)) {
        Some(shard) => Err(Some(format!(
            "the cluster has a shard {shard}: add its line to the configuration"
        ))),
        None if cluster.own.nodes.is_empty() => Err(None),
        None => Ok(Op::Join { incarnation, map }),
    }
}

/// Warns if a restored group joins with other slots than those of its backup.
fn compare_with_backup(cluster: &Cluster, map: &SlotMap) {
    let [then, now] = [&cluster.map, map].map(|it| it.slots_of(cluster.shard));
    if cluster.own.standing == Standing::Restored && then != now {
        tracing::warn!(
            "the backup has the slots {then}, and the cluster gives this group {now}. The keys of slots that have left \
             are removed, and new slots are empty. To restore all groups, stop all of them first"
        );
    }
}

/// Whether the state has a proposal that fits the configuration.
fn is_proposed((cluster, has_keys): (&Cluster, bool), plan: &Plan) -> bool {
    cluster.own.incarnation != 0
        && (&cluster.name, cluster.shard) == (&plan.name, plan.shard)
        && (cluster.own.standing == Standing::Restored
            || cluster.map == plan.map
            || has_keys && cluster.map == SlotMap::first(|_| plan.shard))
}

impl Joining {
    /// Returns what keeps the group from joining.
    pub(super) fn poll(
        &mut self,
        turn: &mut Turn<'_>,
        plan: &Plan,
        reports: &Reports,
    ) -> Option<String> {
        let (now, cluster) = (turn.now, turn.store.cluster());
        match Ticket::reply(&mut self.ticket, now) {
            Some(Reply::Refused(why)) => self.refusal = Some((why, now.plus(turn.times.0))),
            Some(Reply::Later(why)) => self.refusal = Some((why, now.plus(turn.times.tick()))),
            Some(_) => self.refusal = None,
            None => {}
        }
        if cluster.is_some_and(Cluster::is_member) {
            if self.waits_since.take().is_some() {
                tracing::info!(
                    "the group has joined the cluster {} as shard {}",
                    plan.name,
                    plan.shard
                );
            }
            return None;
        }
        let state = cluster.map(|it| (it, !turn.store.is_empty()));
        let next = match state.filter(|it| is_proposed(*it, plan)) {
            Some(state) => admission(state, plan, reports),
            None => proposal(turn, plan, reports),
        };
        let is_due = self.ticket.is_none() && self.refusal.as_ref().is_none_or(|it| it.1 <= now);
        if let (Ok(op), true) = (&next, is_due) {
            if let (Op::Join { map, .. }, Some(cluster), None) = (op, cluster, &self.refusal) {
                compare_with_backup(cluster, map);
            }
            self.ticket = Some(turn.ask_own(op));
        }
        // Groups that start together wait a moment for each other.
        let is_late = self.waits_since.get_or_insert(now).plus(turn.times.poll()) <= now;
        let why = next.map_or_else(|why| why, |_| self.refusal.as_ref().map(|it| it.0.clone()));
        why.filter(|_| is_late)
            .map(|why| format!("the group can't join yet: {why}"))
    }
}

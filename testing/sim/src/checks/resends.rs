//! An undecided Prepare leaves the primary again within the resend time-out, for every backup that
//! hasn't acknowledged it. Every packet that leaves the machine counts, those that the egress
//! program copies like those of user space. So does a Prepare that is given to a stream, or skipped
//! since its stream carries it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use electrode_vr::{Members, OpNumber, ReplicaId, Role, Snapshot, Status, View};

use super::{Rule, Verdict};
use crate::plan::{MS, Plan};
use electrode_driver::DISK_RESEND;

pub(super) const RULE: Rule = Rule {
    name: "an undecided Prepare leaves again in time for whoever hasn't acknowledged it",
    source: "docs/internals/fast-path.md R5; VR Revisited 4.1",
};

/// Nanoseconds that a timer may be late on a machine that has nothing else to do.
const SLACK: u64 = MS;

/// The longest time for which a Prepare waits to leave again, in simulated nanoseconds. It allows
/// for a primary's slow clock.
pub(super) fn patience(plan: &Plan) -> u64 {
    let resend = match plan.disk {
        true => plan.timing.resend.max(DISK_RESEND),
        false => plan.timing.resend,
    };
    let resend = resend.max(plan.timing.longest_resend);
    resend + resend * plan.drift / 1_000_000 + SLACK
}

/// A primary's undecided Prepares.
#[derive(Clone, Debug, Default)]
pub(super) struct Resends {
    view: View,
    /// When each Prepare last left for each replica, by the Prepare's last op.
    left: BTreeMap<OpNumber, Vec<u64>>,
    /// Whether the primary had a reason to be silent after the step before.
    silent: bool,
    /// The backups that were paused then.
    paused: BTreeSet<usize>,
}

impl Resends {
    /// A Prepare with these ops leaves for replica `to`.
    pub(super) fn note(
        &mut self,
        view: View,
        ops: RangeInclusive<OpNumber>,
        to: usize,
        replicas: usize,
        at: u64,
    ) {
        if view > self.view {
            (self.view, self.left) = (view, BTreeMap::new());
        }
        if view == self.view {
            // A replica that the first copies leave out is due its copy no later than the others.
            let last = *ops.end();
            self.left.entry(last).or_insert_with(|| vec![at; replicas]);
            // A Prepare for a lease holder may end inside an ordinary one, which then repeats its ops.
            for (_, times) in self.left.range_mut(ops) {
                times[to] = at;
            }
        }
    }

    /// After a step. `steady`: since when nothing keeps its machine from being in time; None:
    /// something does.
    pub(super) fn check(
        &mut self,
        now: &Snapshot,
        (members, replicates_to): (Members, &dyn Fn(ReplicaId) -> bool),
        (at, steady): (u64, Option<u64>),
        patience: u64,
    ) -> Verdict {
        let leads = now.status == Status::Normal && now.role == Role::Primary;
        if !leads || now.view != self.view {
            self.left.clear();
            return Ok(());
        }
        self.left.retain(|op, _| *op > now.commit);
        // A primary that has stepped down or resigned is silent. Its time-outs begin anew in the
        // step after it has come back.
        if std::mem::replace(&mut self.silent, now.reason.is_some()) || self.silent {
            self.left.values_mut().for_each(|times| times.fill(at));
        }
        // A backup that is paused fetches the log. Its timeouts begin when it is resumed.
        for paused in members.others().filter(|it| !replicates_to(*it)) {
            self.paused.insert(paused.index());
        }
        self.paused.retain(|to| {
            self.left.values_mut().for_each(|times| times[*to] = at);
            u8::try_from(*to)
                .is_ok_and(|to| members.is_other(ReplicaId(to)) && !replicates_to(ReplicaId(to)))
        });
        let Some(steady) = steady else {
            return Ok(());
        };
        for (op, times) in &self.left {
            let waits = |(to, time): (usize, &u64)| {
                let follows = u8::try_from(to).is_ok_and(|to| members.is_other(ReplicaId(to)));
                let acked = !follows || now.peers[to].1 >= *op;
                let late = at > steady.max(*time) + patience;
                (!acked && late).then_some((to, *time))
            };
            if let Some((to, time)) = times.iter().enumerate().find_map(waits) {
                return Err(format!(
                    "the Prepare up to op {op} of primary {} left last for {to}, which hasn't acknowledged it, {} us ago",
                    members.own(),
                    (at - time) / 1000
                ));
            }
        }
        Ok(())
    }
}

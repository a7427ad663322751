//! Replicas compare the digests of their states (protocol.md, rule 33).
//!
//! Under load no two replicas are at the same op at the same moment. So each samples its digest at
//! ops that the log determines, and reports its latest samples every second.

use alloc::string::String;
use alloc::vec::Vec;

use crate::epoch::{Member, Standing};
use crate::ids::{Digest, MAX_REPLICAS, OpNumber, ReplicaId, Time, UnixTime};
use crate::message::{Hello, StateDigests};
use crate::pieces::Pieces;
use crate::replica::Replica;
use crate::replica::peer::Feature;
use crate::rules::{Rule, kept};
use crate::status::{Divergence, Status};

/// How many samples a replica keeps and reports.
const SAMPLES: usize = 8;

/// A report counts for so many periods.
const REPORT_PERIODS: u64 = 10;

const MS: u64 = 1_000_000;

/// The digests of this replica and of the others, and what they show.
#[derive(Clone, Debug, Default, Hash)]
pub(in crate::replica) struct Comparison {
    /// Oldest first.
    samples: Vec<(OpNumber, Digest)>,
    /// Each replica's latest report, and when it came.
    reports: [Option<(Time, StateDigests)>; MAX_REPLICAS],
    /// When this replica reported last, and its commit number then.
    reported: (Time, OpNumber),
    pub(in crate::replica) found: Option<Divergence>,
    /// The majority that agrees on another state than this replica's. Empty if there is none.
    pub(in crate::replica) outvoted_by: Vec<ReplicaId>,
    /// Whether this replica is known to have the majority's state.
    pub(in crate::replica) confirmed: bool,
    /// How often a divergence was found.
    pub(in crate::replica) count: u64,
}

impl Comparison {
    /// The state was replaced, so its samples say nothing any more.
    pub(in crate::replica) fn forget_samples(&mut self) {
        self.samples.clear();
        self.outvoted_by.clear();
    }

    /// The digest that a replica reported for this op.
    fn digest(&self, replica: ReplicaId, op: OpNumber) -> Option<Digest> {
        let (_, report) = self.reports[replica.index()].as_ref()?;
        let sample = report.samples.iter().find(|sample| sample.0 == op);
        sample.map(|sample| sample.1)
    }
}

impl Replica<'_> {
    /// Whether a majority agrees on another state than this replica's.
    pub(in crate::replica) fn is_outvoted(&self) -> bool {
        !self.comparison.outvoted_by.is_empty()
    }

    /// Refuses members among whose voters the outvoted replicas would be half or more. No repair starts without a majority.
    pub(in crate::replica) fn keeps_majoritys_state(
        &self,
        members: &[Member],
    ) -> Result<(), String> {
        let Some(found) = self.comparison.found.as_ref().filter(|it| it.majority) else {
            return Ok(());
        };
        let voters = members.iter().filter(|it| it.standing == Standing::Voter);
        let mut outvoted = (voters.clone()).filter(|it| found.replicas.contains(&it.replica));
        match outvoted.nth(voters.count().saturating_sub(1) / 2) {
            None => Ok(()),
            Some(member) => Err(alloc::format!(
                "the state of replica {} differs from the majority's, and no majority would be left; wait until it has fetched that state, or remove it first",
                member.replica
            )),
        }
    }

    fn compares(&self) -> bool {
        self.config.terms.is_some() && !self.members.is_alone() && kept(Rule::StatesCompared)
    }

    /// Samples the digest if the op that was just executed is the first of a period. `before` is the
    /// time of the op before it. Checkpoints count too, since the wall time may stand still.
    pub(in crate::replica) fn sample_if_due(&mut self, before: UnixTime) {
        let period_ms = (self.config.timing.compare / MS).max(1);
        let starts_period = before.0 / period_ms != self.clock.time().0 / period_ms;
        let at_checkpoint = self
            .commit
            .0
            .is_multiple_of(self.config.limits.checkpoint_ops);
        if starts_period || self.clock.time() == before && at_checkpoint {
            self.sample();
        }
    }

    fn sample(&mut self) {
        let known = self.comparison.samples.last();
        if !self.compares() || known.is_some_and(|known| known.0 == self.commit) {
            return;
        }
        let snapshot = self.machine.snapshot();
        self.aging.state_bytes = snapshot.length();
        let digest = snapshot.digest();
        let samples = &mut self.comparison.samples;
        if samples.len() == SAMPLES {
            samples.remove(0);
        }
        samples.push((self.commit, digest));
    }

    /// Reports this replica's samples, once a period.
    pub(in crate::replica) fn report_digests(&mut self) {
        if self.members.is_alone() && self.comparison.found.is_some() {
            // The replicas that it differed from were removed.
            self.judge_digests();
        }
        let (at, commit) = self.comparison.reported;
        let due = at.plus(self.config.timing.compare) <= self.now;
        if !due || self.status != Status::Normal || !self.compares() {
            return;
        }
        if commit == self.commit {
            // The group is idle, so the others are at this op too.
            self.sample();
        }
        self.comparison.reported = (self.now, self.commit);
        self.judge_digests();
        if self.comparison.samples.is_empty() {
            return;
        }
        let report = StateDigests {
            version: self.machine.digest_version(),
            samples: self.comparison.samples.clone(),
        };
        for to in self.others() {
            match self.peers[to.index()].knows(Feature::Digests) {
                Some(true) => self.out.send(to, report.clone()),
                // Its release would count the message as malformed.
                Some(false) => {}
                None => {
                    let hello = Hello {
                        nonce: self.first_start.nonce,
                        group: self.group,
                        terms: self.terms(),
                    };
                    self.out.send(to, hello);
                }
            }
        }
    }

    pub(in crate::replica) fn on_state_digests(&mut self, from: ReplicaId, report: StateDigests) {
        let comparable = report.version == self.machine.digest_version();
        let comparable = comparable && report.samples.len() <= SAMPLES;
        self.comparison.reports[from.index()] = comparable.then_some((self.now, report));
        self.judge_digests();
    }

    /// Compares this replica's samples with the reports, and logs what has changed.
    fn judge_digests(&mut self) {
        let valid = self.config.timing.compare.saturating_mul(REPORT_PERIODS);
        for report in &mut self.comparison.reports {
            report.take_if(|(at, _)| at.plus(valid) <= self.now);
        }
        let own = self.members.own();
        // The newest sample on which a majority agrees decides whether this replica is right.
        let samples = self.comparison.samples.iter().rev();
        let decided = samples
            .clone()
            .find_map(|sample| Some((*sample, self.majority_at(*sample)?)));
        let outvoted = decided.filter(|((_, digest), agreed)| digest != agreed);
        let outvoted_by = outvoted.map_or(Vec::new(), |((op, _), agreed)| {
            let agrees = |other: &ReplicaId| self.comparison.digest(*other, op) == Some(agreed);
            self.others().filter(agrees).collect()
        });
        // Each other replica is compared at the newest op that both have sampled.
        let differing = self.others().filter_map(|other| {
            let (op, same) = samples.clone().find_map(|(op, digest)| {
                Some((*op, self.comparison.digest(other, *op)? == *digest))
            })?;
            (!same).then_some((other, op))
        });
        let differing: Vec<(ReplicaId, OpNumber)> = differing.collect();
        let newest = differing.iter().map(|(_, op)| *op).max();
        let found = match outvoted {
            Some(((op, _), _)) => Some(Divergence {
                op,
                replicas: alloc::vec![own],
                majority: true,
            }),
            None => newest.map(|op| Divergence {
                op,
                replicas: differing.iter().map(|(other, _)| *other).collect(),
                majority: decided.is_some_and(|((decided, _), _)| decided >= op),
            }),
        };
        let shown = |it: &Divergence| (it.replicas.clone(), it.majority);
        let changed = found.as_ref().map(shown) != self.comparison.found.as_ref().map(shown);
        // Reports come one by one, so only the first finding is logged, and an outvoting.
        match (&self.comparison.found, &found) {
            (None, Some(found)) => {
                self.comparison.count += 1;
                self.out.warn(describe(found, own));
            }
            (Some(_), Some(found)) if changed && outvoted.is_some() => {
                self.out.warn(describe(found, own));
            }
            (Some(_), None) if self.is_outvoted() && self.support() == 0 => self.out.warn(
                "this replica's state differs from that of the former voters; it is the only voter now, so the group has its state",
            ),
            (Some(_), None) => self.out.warn("the state digests no longer differ"),
            _ => {}
        }
        self.comparison.confirmed = decided.is_some() && outvoted.is_none();
        (self.comparison.found, self.comparison.outvoted_by) = (found, outvoted_by);
    }

    /// The digest that a majority of the voters has at the op of this replica's sample.
    fn majority_at(&self, (op, own): (OpNumber, Digest)) -> Option<Digest> {
        let voters = self.others().filter(|it| self.members.is_voter(*it));
        let others = voters.filter_map(|voter| self.comparison.digest(voter, op));
        let digests: Vec<Digest> = others.chain(self.members.votes().then_some(own)).collect();
        let needed = match kept(Rule::MajorityOutvotes) {
            true => self.members.quorum(),
            false => 1,
        };
        let count = |digest: &Digest| digests.iter().filter(|it| *it == digest).count();
        digests.iter().copied().find(|it| count(it) >= needed)
    }
}

/// A divergence in words, for the log of replica `own`.
fn describe(found: &Divergence, own: ReplicaId) -> String {
    let op = found.op;
    if found.replicas == [own] {
        return alloc::format!(
            "state divergence at op {op}: a majority agrees on another digest; this replica keeps voting, doesn't lead, and \
             fetches the state again"
        );
    }
    let others: Vec<String> = found
        .replicas
        .iter()
        .map(|it| alloc::format!("{it}"))
        .collect();
    alloc::format!(
        "state divergence at op {op}: the digest of replica {} differs from this replica's; is the state machine deterministic?",
        others.join(" and ")
    )
}

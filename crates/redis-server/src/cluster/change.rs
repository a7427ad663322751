//! Completes a client's change of the catalog, without I/O. It forwards what the client's shard has refused to the
//! owner, and waits until every shard has the result. The Redis port and the command both use it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use electrode_redis_machine::settings::catalog::{Split, Version, guard, receipt};
use electrode_redis_machine::settings::shared::admin_ops;
use electrode_store::answer::{Answer, Answers};
use electrode_store::batch::{CommandList, Commands, Outcome, Results, Words};
use electrode_store::cluster::{Op, Shard};
use electrode_store::error_kind::{ErrorKind, INCOMPLETE};
use electrode_vr::Time;

use super::download::error_in;
use super::exchange::Fetched;
use super::{Calls, Plan, Ticket, Times, To};
use crate::request::Call;

/// Fetches a group's report again and again.
#[derive(Debug, Default)]
struct Probe {
    ticket: Option<Ticket>,
    due: Time,
    tries: u64,
    failures: usize,
    addresses: String,
    latest: Option<Fetched>,
}

/// An admin request under way.
#[derive(Debug)]
struct Sending {
    to: To,
    addresses: String,
    ops: VecDeque<Vec<u8>>,
    ticket: Option<Ticket>,
}

impl Sending {
    fn new((to, addresses): (To, &str), commands: &Commands, calls: &mut Calls) -> Sending {
        Sending {
            to,
            addresses: addresses.into(),
            ops: admin_ops(commands, calls.random()).into(),
            ticket: None,
        }
    }

    fn poll(
        &mut self,
        calls: &mut Calls,
        now: Time,
        times: Times,
    ) -> Option<Result<Vec<u8>, String>> {
        let result = Ticket::take(&mut self.ticket, now)
            .filter(|result| result.is_err() || self.ops.is_empty());
        if result.is_none() && self.ticket.is_none() {
            self.ticket = Some(calls.send_at(
                (self.to, &self.addresses),
                self.ops.pop_front()?,
                now,
                times.0,
            ));
        }
        result
    }
}

#[derive(Debug)]
enum Stage {
    /// It looks for the owner.
    Locating,
    Forwarding(Sending),
    /// The client's shard executes what doesn't belong to the catalog.
    Finishing(Sending, Version),
    Confirming(Version),
    Done,
}

/// A change that the client's shard has executed or refused.
#[derive(Debug)]
pub struct Change {
    /// Each command's answer.
    answers: Vec<Vec<u8>>,
    /// The commands that change the catalog and haven't failed, with their positions.
    changes: Vec<(usize, Call)>,
    user: Option<String>,
    stage: Stage,
    shares_limits: bool,
    /// `None` is the client's shard.
    probes: BTreeMap<Option<Shard>, Probe>,
    /// When it stops waiting for the owner, and later for the other shards.
    deadline: Option<Time>,
}

fn error_of(answer: &[u8]) -> Option<&str> {
    match Answers::new(answer).next()? {
        Answer::Error(error) => Some(error),
        _ => None,
    }
}

impl Change {
    /// What remains to be done after this outcome of these commands; `None` if they don't concern the catalog. `user`
    /// has sent them, unless they came with the group's key.
    #[must_use]
    pub fn after(
        mut list: CommandList<'_>,
        outcome: Outcome<'_>,
        user: Option<&str>,
    ) -> Option<Change> {
        let Outcome::Executed { commands, answers } = outcome else {
            return None;
        };
        let mut change = Change {
            stage: Stage::Confirming(receipt(answers, commands)?),
            answers: Vec::new(),
            changes: Vec::new(),
            user: user.map(str::to_owned),
            shares_limits: false,
            probes: BTreeMap::new(),
            deadline: None,
        };
        let (mut answers, mut words, mut refused) =
            (Answers::new(answers), Words::new(), Vec::new());
        for position in 0..commands as usize {
            let answer = answers
                .next_command()
                .filter(|_| list.next_into(&mut words))?
                .as_bytes();
            change.answers.push(answer.to_vec());
            match Split::of(&words, true).map(|_| error_of(answer)) {
                Some(None) => change.changes.push((position, Call::new(&words))),
                Some(Some(error)) if ErrorKind::of(error) == ErrorKind::NotOwner => {
                    refused.push((position, Call::new(&words)))
                }
                _ => {}
            }
        }
        if !refused.is_empty() {
            (change.changes, change.stage) = (refused, Stage::Locating);
        }
        Some(change)
    }

    /// Returns the commands' final answers. Call it after each result, and at least every few milliseconds.
    pub fn poll(
        &mut self,
        calls: &mut Calls,
        (now, times): (Time, Times),
        plan: Option<&Plan>,
    ) -> Option<Vec<u8>> {
        loop {
            let is_late = *self.deadline.get_or_insert(now.plus(times.0)) <= now;
            self.stage = match &mut self.stage {
                Stage::Locating => self.locate(calls, (now, times), plan, is_late)?,
                Stage::Forwarding(sending) => {
                    let result = sending.poll(calls, now, times)?;
                    self.probes.clear();
                    self.on_forwarded(calls, result)
                }
                Stage::Finishing(sending, version) => match sending.poll(calls, now, times)?.map_or_else(Some, |result| error_in(&result)) {
                    None => Stage::Confirming(*version),
                    Some(why) => self.fail(&format!("UNKNOWN the cluster has the change, but this shard may lack its limits: {why}")),
                },
                &mut Stage::Confirming(version) => self.confirm(calls, (now, times), plan, (version, is_late))?,
                Stage::Done => return Some(self.answers.concat()),
            };
        }
    }

    fn fail(&mut self, error: &str) -> Stage {
        for (position, _) in &self.changes {
            self.answers[*position] = Answer::Error(error).append_to(Vec::new());
        }
        Stage::Done
    }

    fn reports(&self) -> impl Iterator<Item = &Fetched> {
        self.probes
            .values()
            .filter_map(|probe| probe.latest.as_ref())
    }

    /// Returns a group's last report. It tries the addresses that the groups report, and those of the file, in turn.
    fn probe(
        &mut self,
        calls: &mut Calls,
        (now, times): (Time, Times),
        plan: Option<&Plan>,
        shard: Option<Shard>,
    ) -> Option<&Fetched> {
        let mut probe = self.probes.remove(&shard).unwrap_or_default();
        if let Some(result) = Ticket::take(&mut probe.ticket, now) {
            let is_expected = |other: &Fetched| {
                shard.is_none_or(|shard| {
                    self.reports().any(|known| {
                        known.report.known.get(&shard) == Some(&other.report.profile.incarnation)
                    })
                })
            };
            probe.latest = result
                .ok()
                .and_then(|result| Fetched::decode(&result))
                .filter(is_expected);
            probe.failures += usize::from(probe.latest.is_none());
            probe.tries += 1;
            probe.due = now.plus(times.tick().min(times.step() * probe.tries));
        }
        if probe.ticket.is_none() && probe.due <= now {
            let reported = self
                .reports()
                .find_map(|other| other.details()?.addresses.get(&shard?));
            let listed = plan.and_then(|plan| plan.others.get(&shard?));
            let addresses = if probe.failures.is_multiple_of(2) {
                listed.or(reported)
            } else {
                reported.or(listed)
            };
            probe.addresses = addresses.cloned().unwrap_or_default();
            let (to, op) = (
                shard.map_or(To::Own, To::Shard),
                Op::Report.encode(calls.random(), false),
            );
            probe.ticket = Some(calls.send_at((to, &probe.addresses), op, now, times.reply()));
        }
        self.probes.entry(shard).or_insert(probe).latest.as_ref()
    }

    /// Nothing is sent before the owner has replied, so a change that fails while it is down is never made later.
    fn locate(
        &mut self,
        calls: &mut Calls,
        clock: (Time, Times),
        plan: Option<&Plan>,
        is_late: bool,
    ) -> Option<Stage> {
        let own = self
            .probe(calls, clock, plan, None)
            .and_then(|own| Some((own.report.shard, own.head()?)));
        if is_late {
            let owner = own.map_or("the shard".into(), |(_, head)| {
                format!("shard {}", head.owner)
            });
            return Some(self.fail(&format!(
                "CLUSTERDOWN nothing was changed: {owner}, which orders the cluster's users, functions and settings, doesn't reply. \
                 Start it, or run `electrode cluster take-over`"
            )));
        }
        let (own, head) = own?;
        let shard = Some(head.owner).filter(|owner| *owner != own);
        let owner = self
            .probe(calls, clock, plan, shard)
            .filter(|owner| owner.is_owner() && owner.includes(head.version))?;
        self.shares_limits = owner.summary.as_ref()?.shards.is_some();
        let mut commands = guard(head.version.term, self.user.as_deref());
        for (_, call) in &self.changes {
            commands.push(&Split::of(&call.words(), self.shares_limits)?.shared);
        }
        let to = (
            shard.map_or(To::Own, To::Shard),
            &*self.probes[&shard].addresses,
        );
        Some(Stage::Forwarding(Sending::new(to, &commands, calls)))
    }

    fn on_forwarded(&mut self, calls: &mut Calls, result: Result<Vec<u8>, String>) -> Stage {
        let (commands, answers) = match result
            .as_ref()
            .map(|result| Results::decode(result)?.next())
        {
            Ok(Some(Outcome::Executed { commands, answers })) => (commands, answers),
            Ok(Some(Outcome::Refused(error))) if ErrorKind::of(error) != ErrorKind::NotOwner => {
                return self.fail(error);
            }
            Ok(_) => return Stage::Locating,
            Err(why) => {
                return self.fail(&format!("UNKNOWN the shard that orders the change: {why}"));
            }
        };
        let (mut each, mut own) = (Answers::new(answers), Commands::default());
        each.next_command();
        for ((position, _), answer) in self
            .changes
            .iter()
            .zip(std::iter::from_fn(|| each.next_command()))
        {
            self.answers[*position] = answer.as_bytes().to_vec();
        }
        self.changes
            .retain(|(position, _)| error_of(&self.answers[*position]).is_none());
        for (_, call) in &self.changes {
            if let Some(words) =
                Split::of(&call.words(), self.shares_limits).and_then(|split| split.own)
            {
                own.push(&words);
            }
        }
        self.deadline = None;
        match receipt(answers, commands) {
            None => Stage::Done,
            Some(version) if own.list().is_empty() => Stage::Confirming(version),
            Some(version) => Stage::Finishing(Sending::new((To::Own, ""), &own, calls), version),
        }
    }

    /// Waits for every shard that any of them knows. A shard that joins later copies from one of those.
    fn confirm(
        &mut self,
        calls: &mut Calls,
        clock: (Time, Times),
        plan: Option<&Plan>,
        (version, is_late): (Version, bool),
    ) -> Option<Stage> {
        let Some(own) = self
            .probe(calls, clock, plan, None)
            .map(|own| own.report.shard)
        else {
            return is_late.then(|| self.fail(&format!("{INCOMPLETE} the change is made, but this shard doesn't reply: repeat the command")));
        };
        let named = |change: &Change| -> BTreeSet<Shard> {
            let each = change.reports().flat_map(|other| {
                let owners = other
                    .report
                    .map
                    .owners()
                    .into_iter()
                    .map(|(_, shard)| shard);
                owners.chain(other.report.known.keys().copied())
            });
            each.chain([own]).collect()
        };
        for shard in named(self).into_iter().filter(|shard| *shard != own) {
            self.probe(calls, clock, plan, Some(shard));
        }
        let has_it = |shard: &Shard| {
            self.reports().any(|one| {
                let mut known = self
                    .reports()
                    .filter_map(|other| other.report.known.get(shard));
                one.report.shard == *shard
                    && one.includes(version)
                    && known.all(|known| *known == one.report.profile.incarnation)
            })
        };
        let lacking: Vec<_> = named(self)
            .into_iter()
            .filter(|shard| !has_it(shard))
            .map(|shard| format!("shard {shard}"))
            .collect();
        if lacking.is_empty() {
            Some(Stage::Done)
        } else if self
            .reports()
            .filter_map(Fetched::version)
            .any(|other| other.term > version.term)
        {
            Some(self.fail("UNKNOWN another shard has taken over the users, functions and settings meanwhile: repeat the command"))
        } else {
            is_late.then(|| self.fail(&format!("{INCOMPLETE} the change is made, but {} will get it only later: see `electrode status`", lacking.join(", "))))
        }
    }
}

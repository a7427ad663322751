//! Adds and removes the shards of a line `shards`. The command changes their number in the catalog, and each machine's
//! supervisor follows that. A command names a goal, and works out its steps from the present state. So any command can
//! follow one that was interrupted.

use std::collections::BTreeSet;

use anyhow::{Context as _, Error, Result, ensure};
use electrode::Config;
use electrode_config::{MOST_PER_MACHINE, with_shards};
use electrode_redis_machine::settings::catalog::Action;
use electrode_replica::query::{Answer, Health};
use electrode_store::cluster::{Op, Shard};

use super::catalog::{NO_CATALOG, at_owner};
use super::check::{State, refuse, refuse_unconfirmed_loss};
use super::listing::{self, Listing, Source, ask, latest};
use super::memory::Memory;
use super::moving::{self, Options, report};
use super::plan::Goal;
use super::shards::Shards;
use super::{RETRY, shares_machines};
use crate::admin_request::{Failure, Group};
use crate::environment::{Instant, sleep};

/// Processes get so many times the command's timeout to start or to stop.
const FOR_PROCESSES: u32 = 6;

pub(super) struct Resizing<'a> {
    group: &'a Group<'a>,
    options: Options,
    listing: Listing,
    /// The present number of shards.
    present: Shard,
    /// `--memory-limit`, in bytes.
    memory_limit: Option<u64>,
}

impl<'a> Resizing<'a> {
    /// `options` waits for other commands to end.
    pub(super) fn new(
        group: &'a Group<'a>,
        options: impl FnOnce() -> Result<Options>,
        memory_limit: Option<u64>,
    ) -> Result<Resizing<'a>> {
        let file = group.load()?;
        ensure!(
            shares_machines(&file),
            "this needs a line `shards` in the configuration. For separate groups use `add` and `drain`"
        );
        let (options, until) = (options()?, Instant::now() + group.timeout);
        loop {
            let listing = Listing::of(&file);
            if let (Source::Catalog(_) | Source::NoCatalog, Some(present)) =
                (listing.source, listing.count())
            {
                return Ok(Resizing {
                    group,
                    options,
                    listing,
                    present,
                    memory_limit,
                });
            }
            ensure!(Instant::now() < until, Failure::Unconfirmed("no primary names the cluster's number of shards: see `electrode status`. Each machine needs the line `shards`".into()));
            sleep(RETRY);
        }
    }

    /// `electrode cluster resize`.
    pub(super) fn resize(&self, count: Shard) -> Result<String> {
        self.config_for(count)?;
        self.reach(&self.connect()?, count, (0..count).collect())
    }

    /// `electrode cluster add`.
    pub(super) fn add(&self, named: BTreeSet<Shard>) -> Result<String> {
        let (present, shards) = (self.present, self.connect()?);
        // A known shard beyond the line `shards` is a separate group.
        let new: Vec<_> = (named.range(present..).copied())
            .filter(|shard| shards.expect(*shard).is_err())
            .collect();
        let count = present + Shard::try_from(new.len())?;
        ensure!(
            new.into_iter().eq(present..count),
            "the cluster has {present} shards, counted from 0: the next one is {present}"
        );
        self.reach(&shards, count, named)
    }

    /// `electrode cluster remove`.
    pub(super) fn remove(&self, named: &BTreeSet<Shard>) -> Result<String> {
        let (present, count) = (self.present, named.first().copied().unwrap_or(0));
        // A repeated command names shards that are gone.
        let end = if count == present {
            Shard::MAX
        } else {
            present
        };
        let is_last = named.iter().copied().eq((count..end).take(named.len()));
        ensure!(
            (1..=present).contains(&count) && is_last && named.last() >= Some(&(present - 1)),
            "the cluster has {present} shards, counted from 0. Only the last ones can be removed, and shard 0 stays; `drain` empties any"
        );
        self.expect_catalog()?;
        self.reach(&self.connect()?, count, BTreeSet::new())
    }

    fn connect(&self) -> Result<Shards> {
        Shards::of(&self.listing, self.group)
    }

    fn config_for(&self, count: Shard) -> Result<Config> {
        ensure!(
            (1..=MOST_PER_MACHINE).contains(&count),
            "{count}: expected 1 to {MOST_PER_MACHINE} shards"
        );
        with_shards(&self.listing.config, count).ok().with_context(|| format!("{count} shards need {count} ports from that of each `replica` line on, which no other replica has"))
    }

    fn config_of(&self, shard: Shard) -> Option<Config> {
        self.config_for(shard.checked_add(1)?).ok()?.of_shard(shard)
    }

    fn status(&self, shard: Shard) -> Vec<Answer> {
        self.config_of(shard)
            .map_or(Vec::new(), |config| ask(&config, listing::TIMEOUT))
    }

    /// Waits until there is no obstacle, for so many times the command's timeout.
    fn wait(&self, times: u32, mut obstacle: impl FnMut() -> Result<Option<String>>) -> Result<()> {
        let until = Instant::now() + self.group.timeout * times;
        while let Some(why) = obstacle()? {
            ensure!(Instant::now() < until, Failure::Refused(why));
            sleep(RETRY);
        }
        Ok(())
    }

    fn expect_catalog(&self) -> Result<()> {
        ensure!(
            self.listing.source != Source::NoCatalog,
            Failure::Refused(format!(
                "{NO_CATALOG}. Until then, change the line `shards` on each machine"
            ))
        );
        Ok(())
    }

    /// A new group starts only with all machines, and needs its ports on each.
    fn check_machines(&self, count: Shard) -> Result<()> {
        self.wait(1, || {
            for Answer { index, report, votes, .. } in &self.status(0) {
                let cluster = report.as_ref().ok().and_then(|report| report.cluster.as_ref());
                let most = cluster.and_then(|cluster| cluster.most_shards);
                let Some(most) = most.filter(|_| *votes) else {
                    return Ok(Some(format!("a new shard needs every machine, and machine {index} is down, is a learner, or runs without the line `shards`: start it, or use `electrode member` to promote or remove it")));
                };
                ensure!(count <= most, Failure::Refused(format!("the ports of machine {index} suffice for {most} shards: move them further apart")));
                // A shard that is being removed has its ports for a moment longer.
                let blocked = cluster.and_then(|cluster| cluster.blocked_shard.zip(cluster.blocked_port));
                if let Some((shard, port)) = blocked.filter(|(shard, _)| (self.present..count).contains(shard)) {
                    return Ok(Some(format!("shard {shard} needs the port {port}, which is in use on machine {index}: free it, or move the replicas' ports. Nothing was changed")));
                }
            }
            Ok(None)
        })
    }

    /// Checks the limits of memory for a change to so many shards, and prints it. `None`: no limit has to be set.
    fn memory(&self, shards: &Shards, count: Shard, goal: &Goal) -> Result<Option<Memory<'a>>> {
        if self.listing.source == Source::NoCatalog && self.memory_limit.is_none() {
            return Ok(None);
        }
        self.expect_catalog()?;
        let memory = Memory::of(self.group, self.memory_limit, (self.present, count))?;
        memory.check_machines(&self.status(0), (self.present, count))?;
        memory.check_data(shards, goal)?;
        let change = match self.present {
            present if present == count => "keeps its".into(),
            present => format!("goes from {present} to"),
        };
        report(&format!(
            "each machine {change} {count} shards, each with {memory}"
        ));
        Ok((!self.options.only_plans).then_some(memory))
    }

    /// Gives the cluster so many shards, and the `filled` ones equal shares of the slots.
    fn reach(&self, old: &Shards, count: Shard, filled: BTreeSet<Shard>) -> Result<String> {
        (self.options.lease).explain(self.take_steps(old, count, filled))
    }

    fn take_steps(&self, old: &Shards, count: Shard, filled: BTreeSet<Shard>) -> Result<String> {
        let (present, options) = (self.present, &self.options);
        let starting: Vec<_> = (present..count).chain(&old.idle & &filled).collect();
        let leaving: Vec<_> = (count..present).collect();
        let staying = old.without(&leaving);
        if count != present {
            self.expect_catalog()?;
        }
        if !starting.is_empty() {
            self.check_machines(count)?;
        }
        // A shard without slots needn't run to be removed.
        let (full, empty) = self.split_by_need(&staying, &leaving)?;
        let unused: Vec<_> = (&old.idle - &filled).into_iter().chain(empty).collect();
        let config = self.config_for(count)?;
        let connect = || {
            anyhow::Ok(
                old.with(&config, self.group)?
                    .without(&unused)
                    .without(&Vec::from_iter(&old.idle & &full)),
            )
        };
        let moves_slots = !full.is_empty() || !filled.is_empty();
        if !starting.is_empty() || !full.is_empty() {
            refuse(&State::settled(&old.without(&unused))?.1)?;
        }
        refuse_unconfirmed_loss(old, leaving.iter().copied())?;
        let goal = Goal {
            filled: Some(filled),
            drained: full.clone(),
        };
        let memory = self.memory(&connect()?, count, &goal)?;
        if options.only_plans {
            return match moves_slots {
                true => moving::run(&connect()?, &goal, &starting, options),
                false => Ok("Nothing was changed.\n".into()),
            };
        }

        let removed: Vec<_> = old
            .removed
            .iter()
            .copied()
            .filter(|it| *it >= count)
            .collect();
        self.forget(&staying, &removed)?;
        if count >= present {
            self.set_count(&staying, count)?;
        }
        self.await_joined(&goal, &starting)
            .map_err(|error| self.undo(&staying, (count, &starting), error))?;
        self.check_members(&goal)?;
        let mut text = String::new();
        if moves_slots {
            if count < present {
                memory.iter().try_for_each(Memory::raise)?;
            }
            // The new groups need new sessions.
            text = moving::run(&connect()?, &goal, &[], options)?;
        }
        let staying = connect()?.without(&leaving);
        if count < present {
            refuse_unconfirmed_loss(old, leaving.iter().copied())?;
            self.set_count(&staying, count)?;
            self.forget(&staying, &leaving)?;
        }
        (memory.iter()).try_for_each(|memory| memory.finish(&staying))?;
        let has_stopped = !leaving.is_empty() || !removed.is_empty();
        Ok(match has_stopped {
            true => format!(
                "{text}The cluster has {count} shards. Each machine renames the others' directories to retired-shard-*, which you can delete.\n"
            ),
            false => format!("{text}The cluster has {count} shards.\n"),
        })
    }

    /// Those of the leaving shards that have slots or take part in a move, and the others.
    fn split_by_need(
        &self,
        staying: &Shards,
        leaving: &[Shard],
    ) -> Result<(BTreeSet<Shard>, BTreeSet<Shard>)> {
        let mut states = Vec::new();
        for shard in staying.numbers().filter(|_| !leaving.is_empty()) {
            states.extend(staying.survey(shard)?.cluster);
        }
        let is_needed = |shard: &Shard| states.iter().any(|state| state.needs(*shard));
        Ok(leaving.iter().copied().partition(is_needed))
    }

    /// It also overrides all earlier edits of the line `shards`.
    fn set_count(&self, shards: &Shards, count: Shard) -> Result<()> {
        if self.listing.source == Source::NoCatalog {
            return Ok(());
        }
        self.options.lease.confirm()?;
        at_owner(shards, Some(&Action::Resize(count)))
    }

    fn await_joined(&self, goal: &Goal, starting: &[Shard]) -> Result<()> {
        let is_local = |shard: &&Shard| **shard < self.present || starting.contains(shard);
        for &shard in goal.filled.iter().flatten().filter(is_local) {
            self.wait(FOR_PROCESSES, || {
                let answers = self.status(shard);
                let has_joined = Health::of(&answers).serves() && latest(&answers).is_some_and(|it| it.joined);
                Ok((!has_joined).then(|| format!(
                    "shard {shard} hasn't joined: see the machines' logs, and check that the firewalls let its ports pass. Then repeat the command"
                )))
            })?;
            if starting.contains(&shard) {
                report(&format!("shard {shard} has joined"));
            }
        }
        Ok(())
    }

    /// A shard that has formed during a change of members may have the earlier ones. It gets no first slots then.
    fn check_members(&self, goal: &Goal) -> Result<()> {
        let machines = |answers: &[Answer]| {
            let members = listing::members(answers).into_iter();
            BTreeSet::from_iter(members.map(|(_, address)| address.ip()))
        };
        let wanted = machines(&self.status(0));
        for &shard in goal.filled.iter().flatten() {
            let answers = self.status(shard);
            ensure!(
                latest(&answers).is_none_or(|it| it.slots > 0) || machines(&answers) == wanted,
                Failure::Refused(format!(
                    "shard {shard} runs on other machines than shard 0: repeat the last `electrode member` command, and then this one"
                ))
            );
        }
        Ok(())
    }

    /// Removes the last shards again if they were to start, and returns the error with what has become of them.
    fn undo(&self, staying: &Shards, (count, starting): (Shard, &[Shard]), error: Error) -> Error {
        let end = count.max(self.present);
        let undone: Vec<_> = (1..end)
            .rev()
            .take_while(|it| starting.contains(it))
            .collect();
        let Some(&count) = undone.last() else {
            return error;
        };
        let lowered = self.set_count(staying, count);
        let outcome = match lowered.and_then(|()| self.forget(staying, &undone)) {
            Ok(()) => format!("The cluster has {count} shards again"),
            Err(error) => format!(
                "`electrode cluster resize {count}` undoes the change, which has failed here: {error:#}"
            ),
        };
        Failure::Refused(format!("{error:#}. {outcome}")).into()
    }

    /// Waits until removed shards have stopped, and has the others forget them.
    fn forget(&self, staying: &Shards, removed: &[Shard]) -> Result<()> {
        for &shard in removed {
            self.wait(FOR_PROCESSES, || {
                let running = self
                    .status(shard)
                    .into_iter()
                    .find(|answer| answer.report.is_ok());
                Ok(running.map(|answer| {
                    format!(
                        "machine {} still runs shard {shard}: see its log, and repeat the command",
                        answer.index
                    )
                }))
            })?;
            self.wait(1, || {
                let mut obstacle = None;
                for other in staying.numbers() {
                    if staying
                        .survey(other)?
                        .cluster
                        .is_some_and(|state| state.peers.contains_key(&shard))
                    {
                        self.options.lease.confirm()?;
                        staying.send(other, Op::Forget(shard).encode(0, false))?;
                        obstacle = Some(format!(
                            "shard {other} still needs shard {shard}: repeat the command"
                        ));
                    }
                }
                Ok(obstacle)
            })?;
            report(&format!("shard {shard} has stopped"));
        }
        Ok(())
    }
}

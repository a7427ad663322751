//! Adds and removes the shards of a line `shards`. The command changes their number in the catalog, and each machine's
//! supervisor follows that. Every step checks the present state, so the command can be repeated.

use std::collections::BTreeSet;
use std::thread;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use electrode::Config;
use electrode_config::{MOST_PER_MACHINE, with_shards};
use electrode_redis_machine::settings::catalog::Action;
use electrode_replica::query::Answer;
use electrode_store::cluster::{Op, Shard};

use super::catalog::{NO_CATALOG, at_owner};
use super::check::{State, refuse};
use super::listing::{self, Listing, Source, ask};
use super::memory::Memory;
use super::moving::{self, Options, report};
use super::plan::Goal;
use super::shards::Shards;
use super::{RETRY, shares_machines};
use crate::admin_request::{Failure, Group};

/// Processes get so many times the command's timeout to start or to stop.
const FOR_PROCESSES: u32 = 6;

pub(super) struct Resizing<'a> {
    group: &'a Group<'a>,
    options: &'a Options,
    listing: Listing,
    /// The present number of shards.
    present: Shard,
    /// `--memory-limit`, in bytes.
    memory_limit: Option<u64>,
}

impl<'a> Resizing<'a> {
    pub(super) fn new(
        group: &'a Group<'a>,
        options: &'a Options,
        memory_limit: Option<u64>,
    ) -> Result<Resizing<'a>> {
        let (file, until) = (group.load()?, Instant::now() + group.timeout);
        ensure!(
            shares_machines(&file),
            "this needs a line `shards` in the configuration. For separate groups use `add` and `drain`"
        );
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
            thread::sleep(RETRY);
        }
    }

    /// `electrode cluster resize`.
    pub(super) fn resize(&self, count: Shard) -> Result<String> {
        self.config_for(count)?;
        match count < self.present {
            true => self.shrink(count),
            false => self.grow(count, (0..count).collect()),
        }
    }

    /// `electrode cluster add`.
    pub(super) fn add(&self, named: BTreeSet<Shard>) -> Result<String> {
        let (present, shards) = (self.present, Shards::connect(self.group)?);
        let is_separate =
            |shard: &Shard| shards.expect(*shard).is_ok() && !self.is_local(&shards, *shard);
        let new: Vec<_> = named
            .range(present..)
            .copied()
            .filter(|shard| !is_separate(shard))
            .collect();
        let count = present + Shard::try_from(new.len())?;
        ensure!(
            new.into_iter().eq(present..count),
            "the cluster has {present} shards, counted from 0: the next one is {present}"
        );
        self.grow(count, named)
    }

    /// `electrode cluster remove`.
    pub(super) fn remove(&self, named: &BTreeSet<Shard>) -> Result<String> {
        let (present, count) = (self.present, named.first().copied().unwrap_or(0));
        ensure!(
            (1..=present).contains(&count)
                && (count == present || named.iter().copied().eq(count..present)),
            "the cluster has {present} shards, counted from 0. Only the last ones can be removed, and shard 0 stays; `drain` empties any"
        );
        self.shrink(count)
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

    /// Whether a shard of the cluster runs on the machines of the file.
    fn is_local(&self, shards: &Shards, shard: Shard) -> bool {
        let both = self.config_of(shard).zip(shards.config.of_shard(shard));
        both.is_some_and(|(local, listed)| {
            local
                .replicas
                .iter()
                .any(|replica| !replica.is_none() && listed.replicas.contains(replica))
        })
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
            thread::sleep(RETRY);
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

    /// A new group starts only with all replicas of the machines' files, and needs its ports on each.
    fn check_machines(&self, shards: &Shards, count: Shard) -> Result<()> {
        self.wait(1, || {
            let (answers, state) = (self.status(0), shards.survey(0)?.cluster);
            for Answer { index, report, votes, .. } in &answers {
                let cluster = report.as_ref().ok().and_then(|report| report.cluster.as_ref());
                let most = cluster.and_then(|cluster| cluster.most_shards);
                let Some(most) = most.filter(|_| *votes) else {
                    return Ok(Some(format!("a new shard needs every machine, and machine {index} is down, is a learner, or runs without the line `shards`")));
                };
                ensure!(count <= most, Failure::Refused(format!("the ports of machine {index} suffice for {most} shards: move them further apart")));
                // A shard that is being removed has its ports for a moment longer.
                let blocked = cluster.and_then(|cluster| cluster.blocked_shard.zip(cluster.blocked_port));
                if let Some((shard, port)) = blocked.filter(|(shard, _)| *shard < count) {
                    return Ok(Some(format!("shard {shard} needs the port {port}, which is in use on machine {index}: free it, or move the replicas' ports. Nothing was changed")));
                }
            }
            let listed = state.as_ref().and_then(|state| state.details.addresses.get(&0)).into_iter().flat_map(|line| line.split(' '));
            let listed = listed.enumerate().filter(|(_, replica)| *replica != "none").map(|(index, _)| index);
            let is_outdated = listed.collect::<BTreeSet<_>>() != answers.iter().map(|answer| answer.index).collect();
            Ok(is_outdated.then(|| "the members have changed: first give each machine the file of `electrode member list --as-config`".into()))
        })?;
        self.wait(1, || {
            let replies: BTreeSet<_> = self
                .status(self.present)
                .iter()
                .map(|answer| answer.report.is_ok())
                .collect();
            Ok((replies.len() > 1).then(|| {
                format!(
                    "some machines still run an earlier shard {}: see their logs",
                    self.present
                )
            }))
        })
    }

    /// Checks the limits of memory for a change to so many shards, and prints it. `None`: no limit has to be set.
    fn memory(&self, shards: &Shards, count: Shard, goal: &Goal) -> Result<Option<Memory<'a>>> {
        if self.listing.source == Source::NoCatalog && self.memory_limit.is_none() {
            return Ok(None);
        }
        self.expect_catalog()?;
        let memory = Memory::of(self.group, self.memory_limit)?;
        memory.check_machines(&self.status(0), (self.present, count))?;
        memory.check_data(shards, goal)?;
        report(&format!(
            "each machine goes from {} to {count} shards, each with {memory}",
            self.present
        ));
        Ok(Some(memory).filter(|_| !self.options.only_plans))
    }

    fn grow(&self, count: Shard, targets: BTreeSet<Shard>) -> Result<String> {
        let (present, config, old) = (
            self.present,
            self.config_for(count)?,
            Shards::connect(self.group)?,
        );
        // A raised line `shards` may have added more meanwhile.
        let stored = || anyhow::Ok(old.report(0)?.and_then(|first| first.summary?.shards));
        let removed = stored()?.map_or(Vec::new(), |stored| {
            self.local_from(&old, count.max(stored))
        });
        let new: Vec<_> = (present..count).collect();
        let shards = old.with(&config, self.group)?.without(&removed);
        let staying = shards.without(&new);
        if count > present {
            self.expect_catalog()?;
            self.check_machines(&staying, count)?;
            refuse(&State::settled(&staying)?.1)?;
        }
        targets.iter().try_for_each(|shard| shards.expect(*shard))?;
        let goal = Goal::Add(targets.clone());
        let memory = self.memory(&shards, count, &goal)?;
        if self.options.only_plans {
            return moving::run(&shards, &goal, &new, self.options);
        }
        self.forget(&staying, &removed)?;
        if stored()?.is_some_and(|stored| stored < count) {
            at_owner(&staying, Some(&Action::Resize(count)))?;
        }
        for &shard in targets.range(..count) {
            self.wait(FOR_PROCESSES, || {
                let has_joined = self.status(shard).into_iter().filter_map(|answer| answer.report.ok()?.cluster).any(|cluster| cluster.joined);
                Ok((!has_joined).then(|| format!(
                    "shard {shard} hasn't joined: see `electrode status`, and check that the firewalls let its ports pass. Then repeat the command, or remove the shard"
                )))
            })?;
            if shard >= present {
                report(&format!("shard {shard} has joined"));
            }
        }
        // The sessions may be older than the new groups.
        let shards = shards.with(&config, self.group)?;
        let summary = moving::run(&shards, &goal, &[], self.options)?;
        memory
            .iter()
            .try_for_each(|memory| memory.finish(&shards))?;
        Ok(summary)
    }

    fn local_from(&self, shards: &Shards, first: Shard) -> Vec<Shard> {
        shards
            .numbers()
            .filter(|shard| *shard >= first && self.is_local(shards, *shard))
            .collect()
    }

    fn shrink(&self, count: Shard) -> Result<String> {
        self.expect_catalog()?;
        let shards = Shards::connect(self.group)?;
        let leaving = self.local_from(&shards, count);
        let staying = shards.without(&leaving);
        let states = staying
            .numbers()
            .map(|shard| Ok(staying.survey(shard)?.cluster))
            .collect::<Result<Vec<_>>>()?;
        // A shard without slots may be down, or may never have started.
        let (full, empty): (Vec<Shard>, Vec<Shard>) = leaving
            .iter()
            .partition(|shard| states.iter().flatten().any(|state| state.needs(**shard)));
        let (running, moves_slots) = (shards.without(&empty), !full.is_empty());
        let goal = Goal::Drain(full.into_iter().collect());
        if moves_slots {
            refuse(&State::settled(&running)?.1)?;
        }
        let memory = self.memory(&running, count, &goal)?;
        if moves_slots {
            memory.iter().try_for_each(Memory::raise)?;
            moving::run(&running, &goal, &[], self.options)?;
        }
        if self.options.only_plans {
            return Ok("Nothing was changed.\n".into());
        }
        at_owner(&staying, Some(&Action::Resize(count)))?;
        self.forget(&staying, &leaving)?;
        memory
            .iter()
            .try_for_each(|memory| memory.finish(&staying))?;
        Ok(format!(
            "The cluster has {count} shards. Each machine renames the others' directories to retired-shard-*, which you can delete.\n"
        ))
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

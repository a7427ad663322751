//! Decides which shards a machine runs, and when their directories are retired. The supervisor has their processes.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use electrode_config::{SHARDS_FILE, recorded_shards};

use super::directories;
use super::shard_count::{Outlook, Wanted};
use crate::environment::Instant;

/// A shard that can't form starts afresh after so many timeouts of a status request.
const PATIENCE: u32 = 10;

/// A removed shard runs on for so long, so that watches get its last changes.
const GRACE: Duration = Duration::from_secs(2);

/// A shard's replica, across its processes.
pub(crate) trait Runner {
    fn is_running(&self) -> bool;
    /// Asks its process to stop.
    fn terminate(&self);
    /// Its directory is empty now, so earlier failures no longer count.
    fn reset(&mut self);
}

/// How far a shard is from being a group of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Forming {
    /// It is one, as far as this machine knows.
    Done,
    Waiting,
    /// Since then some machine's replica keeps it from forming.
    Blocked(Instant),
    /// It is stopped until no machine runs such a replica, and then starts with an empty directory.
    Held,
}

pub(crate) struct Shard<R> {
    pub(crate) number: u16,
    pub(crate) runner: R,
    pub(crate) forming: Forming,
}

impl<R: Runner> Shard<R> {
    /// `is_blocked` is `None` for a shard that has formed.
    fn follow(
        &mut self,
        is_blocked: Option<bool>,
        machine: &Path,
        patience: Duration,
    ) -> Result<()> {
        let before = self.forming;
        if before == Forming::Held && is_blocked.is_some() {
            if self.runner.is_running() {
                return Ok(());
            }
            directories::retire(machine, self.number)?;
            self.runner.reset();
        }
        self.forming = match (is_blocked, before) {
            (None, _) => Forming::Done,
            (Some(false), _) => Forming::Waiting,
            (Some(true), Forming::Done | Forming::Waiting) => Forming::Blocked(Instant::now()),
            (Some(true), Forming::Blocked(since)) if since.elapsed() >= patience => Forming::Held,
            (Some(true), same) => same,
        };
        if self.forming == Forming::Held && before != Forming::Held {
            tracing::warn!(
                "shard {} has no slots, and can't form: a machine has an earlier group's state, or other members. It starts afresh",
                self.number
            );
            self.runner.terminate();
        }
        Ok(())
    }
}

pub(crate) struct ShardSet<R> {
    /// The machine's state directory.
    machine: PathBuf,
    patience: Duration,
    pub(crate) shards: Vec<Shard<R>>,
    /// The removed shards whose processes haven't ended yet.
    pub(crate) leaving: Vec<Shard<R>>,
    /// The lower number that the cluster names, and since when.
    lowered: Option<(u16, Instant)>,
}

impl<R: Runner> ShardSet<R> {
    /// The shards with which a machine starts. `given` is the number of its line `shards`, and `timeout` that of a status request.
    pub(crate) fn new(
        machine: &Path,
        (given, timeout): (u16, Duration),
        create: impl Fn(u16) -> Result<R>,
    ) -> Result<ShardSet<R>> {
        Ok(ShardSet {
            machine: machine.to_owned(),
            patience: timeout * PATIENCE,
            shards: created(0..recorded_shards(machine).unwrap_or(given), create)?,
            leaving: Vec::new(),
            lowered: None,
        })
    }

    /// Retires the directories of the removed shards that have ended, and returns whether all have.
    pub(crate) fn retire_ended(&mut self) -> Result<bool> {
        while let Some(shard) = self.leaving.last().filter(|it| !it.runner.is_running()) {
            directories::retire(&self.machine, shard.number)?;
            self.leaving.pop();
        }
        Ok(self.leaving.is_empty())
    }

    /// Adds and stops shards as the cluster demands. Call it only while none is leaving.
    pub(crate) fn follow(
        &mut self,
        Outlook { wanted, unformed }: Outlook,
        create: impl Fn(u16) -> Result<R>,
    ) -> Result<()> {
        if let Some(unformed) = unformed {
            for shard in &mut self.shards {
                let is_blocked = unformed.get(&shard.number).copied();
                shard.follow(is_blocked, &self.machine, self.patience)?;
            }
        }
        let (machine, running) = (&self.machine, u16::try_from(self.shards.len())?);
        let count = match wanted {
            Wanted::Exactly(count) => count,
            Wanted::AtLeast(count) | Wanted::ByFile(count) => count.max(running),
        };
        self.lowered.take_if(|(lower, _)| *lower != count);
        if count < running {
            let (_, since) = self.lowered.get_or_insert((count, Instant::now()));
            if since.elapsed() < GRACE {
                return Ok(());
            }
        }
        let (new, recorded) = (created(running..count, create)?, recorded_shards(machine));
        match wanted {
            Wanted::ByFile(_) if recorded.is_some() => fs::remove_file(machine.join(SHARDS_FILE))?,
            Wanted::Exactly(_) | Wanted::AtLeast(_) if recorded != Some(count) => {
                directories::record(machine, count)?
            }
            _ => {}
        }
        self.shards.extend(new);
        self.leaving = self.shards.split_off(count.into());
        (self.leaving.iter()).for_each(|shard| shard.runner.terminate());
        if let Wanted::Exactly(_) = wanted {
            let mut left_over = directories::shards_in(machine)
                .into_iter()
                .filter(|shard| *shard >= count.max(running));
            left_over.try_for_each(|shard| directories::retire(machine, shard))?;
        }
        Ok(())
    }
}

fn created<R>(
    numbers: impl Iterator<Item = u16>,
    create: impl Fn(u16) -> Result<R>,
) -> Result<Vec<Shard<R>>> {
    let shard = |number| {
        Ok(Shard {
            number,
            runner: create(number)?,
            forming: Forming::Done,
        })
    };
    numbers.map(shard).collect()
}

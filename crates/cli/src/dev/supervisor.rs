//! Runs a group's [`Supervised`] replicas, and reports what happens to the group.

use std::path::Path;
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use electrode_local::{Group, are_ready, is_ready};
use electrode_replica::{ClusterReport, StatusReport};

use super::forward::Routes;
use super::{REPLICAS, say};
use crate::supervised::Supervised;

/// How long a killed replica stays down: long enough to watch the others continue.
const DOWN: Duration = Duration::from_secs(2);

/// The pause after a failed start. It doubles with each further one.
const BACKOFF: Duration = Duration::from_millis(250);

/// Failed starts in a row after which `dev` gives up.
const MAX_FAILURES: u32 = 5;

/// If the group isn't ready after this time, its state is printed.
const SLOW: Duration = Duration::from_secs(30);

pub(super) struct Supervisor {
    group: Group,
    /// Its number, in a cluster.
    shard: Option<usize>,
    routes: Arc<Routes>,
    replicas: Vec<Supervised>,
    /// For each replica, whether it has exited, and wasn't ready since.
    away: [bool; REPLICAS],
    primary: Option<usize>,
    /// When to report that the group isn't ready yet.
    slow: Option<Instant>,
}

impl Supervisor {
    /// The replicas start at the first step. Their sockets are in `scratch`.
    pub(super) fn new(
        group: Group,
        shard: Option<usize>,
        routes: Arc<Routes>,
        scratch: &Path,
    ) -> Result<Supervisor> {
        let socket = |index| scratch.join(format!("{}.{index}", shard.unwrap_or(0)));
        let replicas = (0..REPLICAS).map(|index| Supervised::new(&socket(index)));
        let replicas: Result<_, _> = replicas.collect();
        Ok(Supervisor {
            group,
            shard,
            routes,
            replicas: replicas.context("creating a socket in $TMPDIR")?,
            away: [false; REPLICAS],
            primary: None,
            slow: Some(Instant::now() + SLOW),
        })
    }

    fn say(&self, line: &str) {
        say(&self
            .shard
            .map_or(line.to_owned(), |shard| format!("shard {shard}: {line}")));
    }

    pub(super) fn group(&self) -> &Group {
        &self.group
    }

    /// The latest primary; None until the whole group was ready once.
    pub(super) fn primary(&self) -> Option<usize> {
        self.primary
    }

    /// Looks after the group.
    pub(super) fn step(&mut self) -> Result<()> {
        for index in 0..REPLICAS {
            if let Some(status) = self.group.reap(index)? {
                self.on_exit(index, status)?;
            } else if let Some(timeout) = self.replicas[index].poll() {
                self.say(&format!("replica {index} has hung for {timeout:?}"));
            }
            if self.replicas[index].is_due() {
                let command = self.group.command(index);
                self.replicas[index]
                    .start(command, |command| self.group.start_command(index, command))?;
            }
        }
        let reports = self.group.reports(&self.group.live())?;
        self.on_reports(reports.into_iter().flatten().collect());
        Ok(())
    }

    fn on_exit(&mut self, index: usize, status: ExitStatus) -> Result<()> {
        let pause = |failures| match failures {
            0 => Some(DOWN),
            MAX_FAILURES => None,
            _ => Some(BACKOFF * (1 << (failures - 1))),
        };
        let Some(pause) = self.replicas[index].on_exit(status, pause) else {
            let log = self.group.log_tail(index, 3);
            bail!("replica {index} can't start ({status}). Its log ends:\n{log}");
        };
        self.away[index] = true;
        self.say(&format!(
            "replica {index} exited ({status}); restarting it in {pause:?}"
        ));
        if self.primary.is_some() && self.group.live().len() == REPLICAS / 2 {
            self.say("no quorum: requests wait until two replicas are running");
        }
        Ok(())
    }

    fn on_reports(&mut self, mut reports: Vec<StatusReport>) {
        reports.retain(|report| report.status == "normal");
        let leads = |report: &StatusReport| report.role == "primary";
        reports.sort_by_key(|it| std::cmp::Reverse((it.epoch, it.view, leads(it))));
        let normal = reports.iter().map(|report| report.index.into());
        if self.shard.unwrap_or(0) == 0 {
            self.routes.set_normal(normal.collect());
        }
        let primary = reports.first().filter(|report| leads(report));
        if self.primary.is_none() {
            let has_joined = |it: &StatusReport| {
                let is_whole = |it: &ClusterReport| {
                    it.joined && it.shards.iter().all(|it| it.status == "serving")
                };
                it.cluster.as_ref().is_none_or(is_whole)
            };
            if reports.len() == REPLICAS && are_ready(&reports) && reports.iter().all(has_joined) {
                self.primary = primary.map(|report| report.index.into());
                self.away = [false; REPLICAS];
            } else if self.slow.take_if(|slow| *slow < Instant::now()).is_some() {
                self.say(&format!(
                    "The group isn't ready yet:\n{}",
                    self.group.describe()
                ));
            }
            return;
        }
        if let Some(report) = primary.filter(|it| self.primary != Some(it.index.into())) {
            self.primary = Some(report.index.into());
            self.say(&format!(
                "failover: replica {} (pid {}) is the primary of view {}",
                report.index, report.pid, report.view
            ));
        }
        for report in reports.iter().filter(|report| is_ready(report)) {
            if std::mem::take(&mut self.away[usize::from(report.index)]) {
                self.say(&format!(
                    "replica {} (pid {}) is back, as {}",
                    report.index,
                    report.pid,
                    if leads(report) {
                        "the primary"
                    } else {
                        "a backup"
                    }
                ));
            }
        }
    }
}

//! Restarts replicas that exit, and reports what happens to the group.

use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use electrode_local::{Group, are_ready, is_ready};
use electrode_replica::{ClusterReport, StatusReport};
use signal_hook::consts::{SIGKILL, SIGTERM};

use super::forward::Routes;
use super::{REPLICAS, say};
use crate::arguments::USAGE;

/// The pause between two looks at the group.
pub(super) const POLL: Duration = Duration::from_millis(100);

/// How long a killed replica stays down: long enough to watch the others continue.
const DOWN: Duration = Duration::from_secs(2);

/// The pause after a failed start. It doubles with each further one.
const BACKOFF: Duration = Duration::from_millis(250);

/// Failed starts in a row after which `dev` gives up.
const MAX_FAILURES: u32 = 5;

/// A replica that exits with an error sooner than this has failed to start.
const STARTED: Duration = Duration::from_secs(30);

/// If the group isn't ready after this time, its state is printed.
const SLOW: Duration = Duration::from_secs(30);

struct Replica {
    /// When it was started; if it is down, when it will be.
    start: Instant,
    failures: u32,
    /// Whether it has exited, and wasn't ready since.
    away: bool,
}

pub(super) struct Supervisor {
    group: Group,
    /// Its number, in a cluster.
    shard: Option<usize>,
    routes: Arc<Routes>,
    replicas: [Replica; REPLICAS],
    primary: Option<usize>,
    /// When to report that the group isn't ready yet.
    slow: Option<Instant>,
}

impl Supervisor {
    pub(super) fn start(
        mut group: Group,
        shard: Option<usize>,
        routes: Arc<Routes>,
    ) -> Result<Supervisor> {
        group.start_all()?;
        let start = Instant::now();
        Ok(Supervisor {
            group,
            shard,
            routes,
            replicas: std::array::from_fn(|_| Replica {
                start,
                failures: 0,
                away: false,
            }),
            primary: None,
            slow: Some(start + SLOW),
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
            }
            if self.group.pid(index).is_none() && self.replicas[index].start <= Instant::now() {
                self.group.start(index)?;
            }
        }
        let reports = self.group.reports(&self.group.live())?;
        self.on_reports(reports.into_iter().flatten().collect());
        Ok(())
    }

    fn on_exit(&mut self, index: usize, status: ExitStatus) -> Result<()> {
        let replica = &mut self.replicas[index];
        let stopped = status.success() || matches!(status.signal(), Some(SIGKILL | SIGTERM));
        let failed = !stopped && replica.start.elapsed() < STARTED;
        replica.failures = if failed { replica.failures + 1 } else { 0 };
        // With this exit code a replica says that another start won't help.
        if status.code() == Some(USAGE.into()) || replica.failures == MAX_FAILURES {
            let log = self.group.log_tail(index, 3);
            bail!("replica {index} can't start ({status}). Its log ends:\n{log}");
        }
        let pause = match replica.failures {
            0 => DOWN,
            failures => BACKOFF * (1 << (failures - 1)),
        };
        (replica.start, replica.away) = (Instant::now() + pause, true);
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
                self.replicas.iter_mut().for_each(|it| it.away = false);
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
            if std::mem::take(&mut self.replicas[usize::from(report.index)].away) {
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

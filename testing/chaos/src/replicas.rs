//! A group as the chaos test runs it: with a file system for each replica, and in an upgrade test
//! with two releases.

use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};
use electrode_lab::{Disk, Group, Host, Lab, Launch, State};

use crate::plan::{Kind, Plan};

/// Size of each replica's file system; unwritten bytes take no room.
const DISK_BYTES: u64 = 256 << 20;

/// The same with large values, which take the log to its bound.
const LARGE_DISK_BYTES: u64 = 768 << 20;

/// How often `chrt` is tried. It fails if a thread ends while it goes through them, as the one does
/// that writes a promise.
const CHRT_TRIES: usize = 10;

/// What may change when a replica is restarted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Start {
    /// The value of `--accelerate`.
    pub(crate) programs: &'static str,
    /// Seconds by which its clocks are ahead of the machine's.
    pub(crate) clock_ahead_s: u32,
}

/// A replica's starts so far.
#[derive(Clone, Copy, Debug)]
struct Starts {
    last: Start,
    count: usize,
    /// Whether its last process was of the other release.
    is_other: bool,
}

/// The group. Dropping this kills its processes, and then unmounts their disks.
#[derive(Debug)]
pub(crate) struct Replicas {
    group: Group,
    pub(crate) disks: Vec<Disk>,
    starts: Vec<Starts>,
    binary: PathBuf,
    /// The binary of an earlier release, until the upgrade is finished. All replicas start with it,
    /// and one always keeps it: when all have the later one, no replica can go back.
    other: Option<PathBuf>,
}

impl Deref for Replicas {
    type Target = Group;

    fn deref(&self) -> &Group {
        &self.group
    }
}

impl DerefMut for Replicas {
    fn deref_mut(&mut self) -> &mut Group {
        &mut self.group
    }
}

impl Replicas {
    /// Starts a new group, one replica on each host, with all programs.
    pub(crate) fn new(
        lab: &Lab,
        hosts: &[Host],
        observer: &Host,
        plan: &Plan,
        kind: Kind,
    ) -> Result<Replicas> {
        let mut launch =
            Launch::new(&plan.binary).with(&["--durability", kind.durability.as_str()]);
        if kind.read_leases {
            launch = launch.with(&["--read-leases"]);
        }
        if kind.backup_leases {
            launch = launch.with(&["--backup-leases"]);
        }
        let group = Group::new(lab.scratch(), hosts, observer, kind.ipv6, &launch)?;
        let bytes = if plan.large_values {
            LARGE_DISK_BYTES
        } else {
            DISK_BYTES
        };
        let disks = (0..hosts.len()).map(|index| Disk::new(&group.state_dir(index), bytes));
        let last = Start {
            programs: "all",
            clock_ahead_s: 0,
        };
        let starts = Starts {
            last,
            count: 0,
            is_other: false,
        };
        let mut replicas = Replicas {
            disks: disks.collect::<Result<_, _>>()?,
            group,
            starts: vec![starts; hosts.len()],
            binary: plan.binary.clone(),
            other: plan.other.clone(),
        };
        (0..hosts.len()).try_for_each(|index| replicas.spawn(index, last))?;
        Ok(replicas)
    }

    /// Starts a replica with the state directory of its earlier processes. A process that is still
    /// there is killed first.
    pub(crate) fn spawn(&mut self, index: usize, start: Start) -> Result<()> {
        let mut all = self.starts.iter().enumerate();
        let another_has_it = all.any(|(at, starts)| at != index && starts.is_other);
        let count = self.starts[index].count + 1;
        let its_turn = count == 1 || !another_has_it || (index + count).is_multiple_of(2);
        let other = self.other.as_ref().filter(|_| its_turn);
        self.starts[index] = Starts {
            last: start,
            count,
            is_other: other.is_some(),
        };
        let launch = self.group.launch_mut(index);
        launch.binary.clone_from(other.unwrap_or(&self.binary));
        // The previous release lacks the flag, and needs none.
        launch.arguments.retain(|word| word != "--insecure");
        launch
            .arguments
            .extend(other.is_none().then(|| "--insecure".into()));
        start.programs.clone_into(&mut launch.accelerate);
        launch.clock_ahead_s = start.clock_ahead_s;
        self.group.start(index)?;
        Ok(())
    }

    /// From now on every start is of the later release. Returns the replicas that run the earlier one.
    pub(crate) fn end_downgrades(&mut self) -> Vec<usize> {
        self.other = None;
        (0..self.size())
            .filter(|index| self.starts[*index].is_other)
            .collect()
    }

    /// Gives its process only CPU time that no other process wants, or a normal share again.
    pub(crate) fn starve(&self, index: usize, starves: bool) -> Result<()> {
        let Some(pid) = self.live_pid(index) else {
            return Ok(());
        };
        let policy = if starves { "--idle" } else { "--other" };
        for _ in 0..CHRT_TRIES {
            let done = Command::new("chrt")
                .args(["--all-tasks", policy, "--pid", "0", &pid.to_string()])
                .stdin(Stdio::null())
                .output()
                .context("starting chrt (Debian package util-linux)")?;
            // If the process has ended meanwhile, there is nothing to change.
            if done.status.success() || !Path::new(&format!("/proc/{pid}")).exists() {
                return Ok(());
            }
        }
        bail!("chrt couldn't change the scheduling policy of replica {index}")
    }

    /// The options of its last start.
    pub(crate) fn how_started(&self, index: usize) -> Start {
        self.starts[index].last
    }

    /// Whether its process runs and isn't paused.
    pub(crate) fn runs(&self, index: usize) -> bool {
        self.state(index) == State::Running
    }

    /// Whether it was killed or told to stop, and not restarted.
    pub(crate) fn is_down(&self, index: usize) -> bool {
        matches!(self.state(index), State::Down | State::Stopping)
    }

    /// Its process, unless it [is down](Replicas::is_down).
    pub(crate) fn live_pid(&self, index: usize) -> Option<u32> {
        self.pid(index).filter(|_| !self.is_down(index))
    }
}

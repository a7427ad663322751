//! The replicas of a group: processes of the shipped binary, each on a host of its own.

use std::fs::File;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;

use anyhow::{Context, Result};
use electrode_lab::{Child, Disk, Host, Lab};

use crate::ballast;
use crate::plan::Kind;

/// The replicas' port.
pub(crate) const PORT: u16 = 7077;

/// How often `chrt` is tried. It fails if a thread ends while it goes through them, as the one does
/// that writes a promise.
const CHRT_TRIES: usize = 10;

/// Lines of each replica's log that are shown with an error.
const LOG_LINES: usize = 10;

/// How a replica is started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Start {
    /// The value of `--accelerate`.
    pub(crate) programs: &'static str,
    /// Seconds by which its clocks are ahead of the machine's.
    pub(crate) clock_ahead_s: u32,
    /// Mebibytes of unused memory that its process holds.
    pub(crate) ballast_mib: u32,
    /// Whether its state machine only echoes, instead of the store.
    pub(crate) null: bool,
}

impl Start {
    /// All programs, the machine's time, and no ballast.
    pub(crate) const PLAIN: Start = Start {
        programs: "all",
        clock_ahead_s: 0,
        ballast_mib: 0,
        null: false,
    };
}

/// The state of a replica's process.
#[derive(Debug)]
enum Process {
    Running(Child),
    Paused(Child),
    /// It was told to stop, and may not have ended yet.
    Stopping(Child),
    Killed,
}

#[derive(Debug)]
struct Replica {
    host: Host,
    process: Process,
    start: Start,
    /// How often it was started.
    starts: usize,
    /// Whether its last process was of the other release.
    is_other: bool,
}

/// The directory of a replica's promise and log, in a lab's scratch directory.
fn state_dir(scratch: &Path, index: usize) -> PathBuf {
    scratch.join(format!("r{index}"))
}

/// The processes. Dropping this kills them.
#[derive(Debug)]
pub(crate) struct Group {
    replicas: Vec<Replica>,
    pub(crate) addresses: Vec<SocketAddr>,
    binary: PathBuf,
    /// The binary of an earlier release, if half of the replicas run that. One always does: when all
    /// have the later one, the group uses what that knows, and nobody can go back.
    other: Option<PathBuf>,
    scratch: PathBuf,
    kind: Kind,
    /// The replicas' file systems, if each has its own; unmounted after the processes have ended.
    disks: Vec<Disk>,
}

impl Group {
    /// Starts a new group, one replica on each host.
    pub(crate) fn start(
        lab: &Arc<Lab>,
        hosts: &[Host],
        binary: &Path,
        other: Option<&Path>,
        kind: Kind,
        start: Start,
        disk_bytes: Option<u64>,
    ) -> Result<Group> {
        let address = |host: &Host| -> IpAddr {
            if kind.ipv6 {
                host.ipv6().into()
            } else {
                host.ipv4().into()
            }
        };
        let addresses: Vec<SocketAddr> = hosts
            .iter()
            .map(|host| SocketAddr::new(address(host), PORT))
            .collect();
        let lines: String = addresses
            .iter()
            .map(|address| format!("replica {address}\n"))
            .collect();
        let scratch = lab.scratch().to_owned();
        let config = format!("f {}\n{lines}", (hosts.len() - 1) / 2);
        std::fs::write(scratch.join("config.txt"), config).context("writing the configuration")?;
        let replicas = hosts.iter().map(|host| Replica {
            host: host.clone(),
            process: Process::Killed,
            start,
            starts: 0,
            is_other: false,
        });
        let mut group = Group {
            replicas: replicas.collect(),
            addresses,
            binary: binary.to_owned(),
            other: other.map(Path::to_owned),
            scratch,
            kind,
            disks: Vec::new(),
        };
        if let Some(bytes) = disk_bytes {
            for index in 0..hosts.len() {
                let disk = Disk::new(&state_dir(&group.scratch, index), bytes)?;
                group.disks.push(disk);
            }
        }
        for index in 0..hosts.len() {
            group.spawn(index, start)?;
        }
        Ok(group)
    }

    /// The configuration file.
    pub(crate) fn config(&self) -> PathBuf {
        self.scratch.join("config.txt")
    }

    /// Number of replicas.
    pub(crate) fn len(&self) -> usize {
        self.replicas.len()
    }

    /// Starts a replica with the state directory of its earlier processes. A process that is still
    /// there is killed first.
    pub(crate) fn spawn(&mut self, index: usize, start: Start) -> Result<()> {
        self.kill(index)?;
        let log = self.log(index);
        let log = File::options()
            .create(true)
            .append(true)
            .open(&log)
            .with_context(|| format!("opening {}", log.display()))?;
        let state_dir = state_dir(&self.scratch, index);
        let config = self.config();
        let mut all = self.replicas.iter().enumerate();
        let another_has_it = all.any(|(at, replica)| at != index && replica.is_other);
        let replica = &mut self.replicas[index];
        replica.starts += 1;
        let turn = !another_has_it || (index + replica.starts).is_multiple_of(2);
        let turn = self.other.as_ref().filter(|_| turn);
        replica.is_other = turn.is_some();
        let (binary, subcommand) = match start.ballast_mib {
            0 => (turn.unwrap_or(&self.binary).clone(), "replica"),
            _ => (ballast::binary()?, ballast::SUBCOMMAND),
        };
        let mut command = match start.clock_ahead_s {
            0 => replica.host.command(binary),
            seconds => replica.host.command_with_clocks_ahead(binary, seconds),
        };
        command
            .args([subcommand, "--index", &index.to_string()])
            .args(["--accelerate", start.programs])
            .args(["--interface", replica.host.interface()])
            .args(["--durability", self.kind.durability.as_str()])
            .arg("--config")
            .arg(config)
            .arg("--state-dir")
            .arg(state_dir)
            .env("RUST_BACKTRACE", "0")
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        if self.kind.read_leases {
            command.arg("--read-leases");
        }
        if start.null {
            command.args(["--app", "null"]);
        }
        if start.ballast_mib > 0 {
            command.args(["--ballast-mib", &start.ballast_mib.to_string()]);
        }
        replica.process = Process::Running(replica.host.spawn(command)?);
        replica.start = start;
        Ok(())
    }

    /// SIGKILL. When this returns, its memory and its programs are gone.
    pub(crate) fn kill(&mut self, index: usize) -> Result<()> {
        match std::mem::replace(&mut self.replicas[index].process, Process::Killed) {
            Process::Running(mut child)
            | Process::Paused(mut child)
            | Process::Stopping(mut child) => child.kill().context("killing a replica"),
            Process::Killed => Ok(()),
        }
    }

    /// SIGTERM. The replica hands over and ends by itself, if the group can go on without it.
    pub(crate) fn stop(&mut self, index: usize) -> Result<()> {
        let process = &mut self.replicas[index].process;
        *process = match std::mem::replace(process, Process::Killed) {
            Process::Running(child) => {
                child.terminate().context("stopping a replica")?;
                Process::Stopping(child)
            }
            other => other,
        };
        Ok(())
    }

    /// Gives its process only processor time that no other process wants, or a normal share again.
    pub(crate) fn starve(&self, index: usize, starves: bool) -> Result<()> {
        let Some(pid) = self.pid(index) else {
            return Ok(());
        };
        let policy = if starves { "--idle" } else { "--other" };
        for _ in 0..CHRT_TRIES {
            let done = std::process::Command::new("chrt")
                .args(["--all-tasks", policy, "--pid", "0", &pid.to_string()])
                .stdin(Stdio::null())
                .output()
                .context("starting chrt (Debian package util-linux)")?;
            // If the process has ended meanwhile, there is nothing to change.
            if done.status.success() || !Path::new(&format!("/proc/{pid}")).exists() {
                return Ok(());
            }
        }
        anyhow::bail!("chrt couldn't change the scheduling policy of replica {index}")
    }

    /// SIGSTOP. Its process stands still, and its programs go on.
    pub(crate) fn pause(&mut self, index: usize) -> Result<()> {
        let process = &mut self.replicas[index].process;
        *process = match std::mem::replace(process, Process::Killed) {
            Process::Running(child) => {
                child.pause().context("pausing a replica")?;
                Process::Paused(child)
            }
            other => other,
        };
        Ok(())
    }

    /// SIGCONT.
    pub(crate) fn resume(&mut self, index: usize) -> Result<()> {
        let process = &mut self.replicas[index].process;
        *process = match std::mem::replace(process, Process::Killed) {
            Process::Paused(child) => {
                child.resume().context("resuming a replica")?;
                Process::Running(child)
            }
            other => other,
        };
        Ok(())
    }

    /// The host that a replica runs on.
    pub(crate) fn host(&self, index: usize) -> &Host {
        &self.replicas[index].host
    }

    /// A replica's own file system; only in a group that was started with them.
    pub(crate) fn disk(&self, index: usize) -> &Disk {
        &self.disks[index]
    }

    /// The options of its last start.
    pub(crate) fn how_started(&self, index: usize) -> Start {
        self.replicas[index].start
    }

    /// Whether its process runs and isn't paused.
    pub(crate) fn runs(&self, index: usize) -> bool {
        matches!(self.replicas[index].process, Process::Running(_))
    }

    /// Whether it was killed or told to stop, and not restarted.
    pub(crate) fn is_down(&self, index: usize) -> bool {
        let process = &self.replicas[index].process;
        matches!(process, Process::Killed | Process::Stopping(_))
    }

    /// Its process, unless that was killed or told to stop.
    pub(crate) fn pid(&self, index: usize) -> Option<u32> {
        match &self.replicas[index].process {
            Process::Running(child) | Process::Paused(child) => Some(child.pid()),
            Process::Stopping(_) | Process::Killed => None,
        }
    }

    /// Processes that ended by themselves, with their exit statuses and the ends of their logs.
    pub(crate) fn ended(&mut self) -> Result<Vec<String>> {
        let mut ended = Vec::new();
        for index in 0..self.replicas.len() {
            if let Process::Running(child) = &mut self.replicas[index].process
                && let Some(status) = child.try_wait()?
            {
                let log = self.log_end(index);
                ended.push(format!("replica {index} ended by itself, {status}\n{log}"));
            }
        }
        Ok(ended)
    }

    /// The file with a replica's output.
    pub(crate) fn log(&self, index: usize) -> PathBuf {
        self.scratch.join(format!("r{index}.log"))
    }

    /// The last lines of that file.
    pub(crate) fn log_end(&self, index: usize) -> String {
        let log = std::fs::read_to_string(self.log(index)).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        let last = lines[lines.len().saturating_sub(LOG_LINES)..].iter();
        last.map(|line| format!("    {line}\n")).collect()
    }
}

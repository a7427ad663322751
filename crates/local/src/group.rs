//! A group of replica processes on the hosts of a lab.

mod status;

use std::fs::{self, File};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustix::process::Signal;

use crate::claim::Claim;
use crate::{Child, Host, Lab, LabError, Launch};

pub use status::{are_ready, is_ready};

/// The replicas' UDP port.
pub const PORT: u16 = 7077;

/// Variables by which a service manager would configure the replicas if they inherited them.
const OF_A_SERVICE: [&str; 6] = [
    "CONFIGURATION_DIRECTORY",
    "CREDENTIALS_DIRECTORY",
    "JOURNAL_STREAM",
    "NOTIFY_SOCKET",
    "RUNTIME_DIRECTORY",
    "WATCHDOG_USEC",
];

/// What was last done to a replica's process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum State {
    /// It wasn't started, was killed, or has exited and was [reaped](Group::reap).
    #[default]
    Down,
    /// It was started or resumed.
    Running,
    /// It got SIGSTOP.
    Paused,
    /// It got SIGTERM.
    Stopping,
}

#[derive(Debug, Default)]
struct Process {
    state: State,
    child: Option<Child>,
}

#[derive(Debug)]
struct Replica {
    index: usize,
    launch: Launch,
    process: Mutex<Process>,
    /// Its port, if it shares `::1` with other groups.
    _port: Option<Claim>,
}

/// A group's configuration file, state directories, logs and processes. Dropping it kills the
/// processes; drop it before its lab.
///
/// Methods name a replica by its position in `hosts`, and panic if there is none. That is also its
/// index in the group, unless [`Group::add`] gave it another.
#[derive(Debug)]
pub struct Group {
    /// The host of each replica.
    pub hosts: Vec<Host>,
    /// The address of each replica.
    pub addresses: Vec<SocketAddr>,
    /// The host from which commands and status requests are sent.
    pub client: Host,
    replicas: Vec<Replica>,
    directory: PathBuf,
    /// Where its primaries copy unsynced ops. A replica that is killed would leave them in `/dev/shm`.
    shared_memory: std::sync::OnceLock<Option<tempfile::TempDir>>,
}

impl Group {
    /// The `RUNTIME_DIRECTORY` of its replicas with adaptive durability.
    pub fn shared_memory(&self) -> Option<&Path> {
        let made = self
            .shared_memory
            .get_or_init(|| tempfile::TempDir::with_prefix_in("electrode-lab-", "/dev/shm").ok());
        made.as_ref().map(tempfile::TempDir::path)
    }

    /// Adds the hosts `r0`, `r1`, ... and `client` to a lab, and configures a group on them, in the
    /// lab's scratch directory. No replica runs yet.
    ///
    /// # Errors
    /// As [`Lab::host`] and [`Group::new`].
    pub fn in_lab(lab: &Lab, replicas: usize, launch: &Launch) -> Result<Group, LabError> {
        let hosts = lab.replica_hosts(replicas)?;
        Group::new(lab.scratch(), &hosts, &lab.host("client")?, false, launch)
    }

    /// Configures a group with a replica on each host, and with its files in `directory`. No
    /// replica runs yet.
    ///
    /// # Errors
    /// The configuration can't be written.
    pub fn new(
        directory: &Path,
        hosts: &[Host],
        client: &Host,
        ipv6: bool,
        launch: &Launch,
    ) -> Result<Group, LabError> {
        let mut group = Group {
            hosts: Vec::new(),
            addresses: Vec::new(),
            client: client.clone(),
            replicas: Vec::new(),
            directory: directory.to_owned(),
            shared_memory: Default::default(),
        };
        let mut text = format!("f {}\n", hosts.len().saturating_sub(1) / 2);
        for (index, host) in hosts.iter().enumerate() {
            group.add(host.clone(), ipv6, index, launch)?;
            text.push_str(&format!("replica {}\n", group.addresses[index]));
        }
        let config = group.config();
        fs::create_dir_all(directory)
            .and_then(|()| fs::write(&config, text))
            .map_err(LabError::io(format!("writing {}", config.display())))?;
        Ok(group)
    }

    /// Adds a replica with this index, and returns its position. It changes neither the
    /// configuration file nor the running group's members.
    ///
    /// # Errors
    /// No port is free.
    pub fn add(
        &mut self,
        host: Host,
        ipv6: bool,
        index: usize,
        launch: &Launch,
    ) -> Result<usize, LabError> {
        // The kernel assigns no port below 32768 automatically.
        let port = (ipv6 && host.namespace().is_none()).then(|| Claim::any("port", 20_000..32_000));
        let port = port.transpose()?;
        let ip = if ipv6 { host.ipv6().into() } else { host.ip() };
        let number = port.as_ref().map_or(PORT, |port| port.number);
        self.addresses.push(SocketAddr::new(ip, number));
        self.hosts.push(host);
        self.replicas.push(Replica {
            index,
            launch: launch.clone(),
            process: Mutex::default(),
            _port: port,
        });
        Ok(self.replicas.len() - 1)
    }

    /// The number of replicas, running or not.
    #[must_use]
    pub fn size(&self) -> usize {
        self.replicas.len()
    }

    /// A replica's index in the group.
    #[must_use]
    pub fn index(&self, replica: usize) -> usize {
        self.replicas[replica].index
    }

    /// The configuration file.
    #[must_use]
    pub fn config(&self) -> PathBuf {
        self.directory.join("config.txt")
    }

    /// A replica's state directory.
    #[must_use]
    pub fn state_dir(&self, replica: usize) -> PathBuf {
        self.directory.join(format!("r{replica}"))
    }

    /// The file with the output of all of a replica's processes.
    #[must_use]
    pub fn log(&self, replica: usize) -> PathBuf {
        self.directory.join(format!("r{replica}.log"))
    }

    /// The last lines of that file, indented.
    #[must_use]
    pub fn log_tail(&self, replica: usize, lines: usize) -> String {
        let log = fs::read_to_string(self.log(replica)).unwrap_or_default();
        let skipped = log.lines().count().saturating_sub(lines);
        let last = log.lines().skip(skipped);
        last.map(|line| format!("    {line}\n")).collect()
    }

    /// How a replica is started.
    #[must_use]
    pub fn launch(&self, replica: usize) -> &Launch {
        &self.replicas[replica].launch
    }

    /// How a replica is started from now on.
    pub fn launch_mut(&mut self, replica: usize) -> &mut Launch {
        &mut self.replicas[replica].launch
    }

    /// The command that runs a replica, for [`Group::start_command`].
    #[must_use]
    pub fn command(&self, replica: usize) -> Command {
        let (host, launch) = (&self.hosts[replica], self.launch(replica));
        let mut command = match launch.clock_ahead_s {
            0 => host.command(&launch.binary),
            seconds => host.command_with_clocks_ahead(&launch.binary, seconds),
        };
        command
            .arg(&launch.subcommand)
            .args(["--index", &self.index(replica).to_string()])
            .args(["--accelerate", &launch.accelerate])
            .arg("--config")
            .arg(self.config())
            .arg("--state-dir")
            .arg(self.state_dir(replica))
            .args(&launch.arguments)
            // Without a backtrace a panic takes two lines, so the end of the log shows it.
            .env("RUST_BACKTRACE", "0")
            .stdin(Stdio::null());
        // With default options the replica chooses.
        let is_named = launch.arguments.iter().any(|it| it == "--interface");
        if host.namespace().is_some() && launch.accelerate != "auto" && !is_named {
            command.args(["--interface", host.interface()]);
        }
        for variable in OF_A_SERVICE {
            command.env_remove(variable);
        }
        if launch
            .arguments
            .iter()
            .any(|word| word.ends_with("adaptive"))
        {
            command.envs(self.shared_memory().map(|path| ("RUNTIME_DIRECTORY", path)));
        }
        command.envs(launch.environment.clone());
        command
    }

    /// A subcommand of the first replica's binary on the client's host, with the group's
    /// configuration.
    #[must_use]
    pub fn electrode(&self, subcommand: &str) -> Command {
        let mut command = self.client.command(&self.launch(0).binary);
        command
            .arg(subcommand)
            .env("ELECTRODE_CONFIG", self.config())
            .envs(self.launch(0).environment.clone())
            .stdin(Stdio::null());
        command
    }

    /// Starts every replica that is down.
    ///
    /// # Errors
    /// As [`Group::start`].
    pub fn start_all(&mut self) -> Result<(), LabError> {
        for replica in 0..self.size() {
            if self.state(replica) == State::Down {
                self.start(replica)?;
            }
        }
        Ok(())
    }

    /// Starts a replica with the state directory of its earlier processes, and returns its pid. A
    /// process that it still has is killed first.
    ///
    /// # Errors
    /// The log can't be opened, or the process can't be started.
    pub fn start(&mut self, replica: usize) -> Result<u32, LabError> {
        self.start_command(replica, self.command(replica))
    }

    /// As [`Group::start`], with any [command of the replica's host](Host::command).
    ///
    /// # Errors
    /// As [`Group::start`].
    pub fn start_command(&mut self, replica: usize, mut command: Command) -> Result<u32, LabError> {
        self.kill(replica)?;
        let path = self.log(replica);
        let open = || {
            let log = File::options().create(true).append(true).open(&path);
            log.map_err(LabError::io(format!("opening {}", path.display())))
        };
        // In its own process group it gets no signals from the terminal.
        command.stdout(open()?).stderr(open()?).process_group(0);
        let child = self.hosts[replica].spawn(command)?;
        let pid = child.pid();
        *self.process(replica) = Process {
            state: State::Running,
            child: Some(child),
        };
        Ok(pid)
    }

    /// Sends SIGKILL unless the replica is down, and returns when its process is gone.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn kill(&mut self, replica: usize) -> Result<(), LabError> {
        let child = std::mem::take(&mut *self.process(replica)).child;
        let killed = child.map_or(Ok(()), |mut child| child.kill());
        killed.map_err(LabError::io(format!("killing replica {replica}")))
    }

    /// Sends SIGTERM to a running replica. It exits once the group can continue without it.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn stop(&self, replica: usize) -> Result<(), LabError> {
        self.signal(replica, State::Running, Signal::TERM, State::Stopping)
    }

    /// Sends SIGSTOP to a running replica. Its programs in the kernel continue.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn pause(&self, replica: usize) -> Result<(), LabError> {
        self.signal(replica, State::Running, Signal::STOP, State::Paused)
    }

    /// Sends SIGCONT to a paused replica.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn resume(&self, replica: usize) -> Result<(), LabError> {
        self.signal(replica, State::Paused, Signal::CONT, State::Running)
    }

    /// Sends SIGHUP to a running replica, which then reads its keys and its log level again.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn reload(&self, replica: usize) -> Result<(), LabError> {
        self.signal(replica, State::Running, Signal::HUP, State::Running)
    }

    /// Does nothing unless the replica is in the state `from`.
    fn signal(
        &self,
        replica: usize,
        from: State,
        signal: Signal,
        to: State,
    ) -> Result<(), LabError> {
        let mut process = self.process(replica);
        if let Some(child) = process.child.as_ref().filter(|_| process.state == from) {
            let doing = format!("sending {signal:?} to replica {replica}");
            child.signal(signal).map_err(LabError::io(doing))?;
            process.state = to;
        }
        Ok(())
    }

    /// The exit status of a replica whose process has exited. It is down from then on.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn reap(&self, replica: usize) -> Result<Option<ExitStatus>, LabError> {
        let mut process = self.process(replica);
        let status = process.child.as_mut().map_or(Ok(None), Child::try_wait);
        let status = status.map_err(LabError::io(format!("waiting for replica {replica}")))?;
        if status.is_some() {
            *process = Process::default();
        }
        Ok(status)
    }

    /// Checks that no running replica has exited.
    ///
    /// # Errors
    /// [`LabError::Exited`], with the end of its log.
    pub fn check_running(&self) -> Result<(), LabError> {
        for replica in 0..self.size() {
            if self.state(replica) == State::Running
                && let Some(status) = self.reap(replica)?
            {
                return Err(LabError::Exited {
                    replica,
                    status,
                    log: self.log_tail(replica, status::LOG_LINES),
                });
            }
        }
        Ok(())
    }

    /// The state of a replica's process.
    #[must_use]
    pub fn state(&self, replica: usize) -> State {
        self.process(replica).state
    }

    /// A replica's process, unless it is down.
    #[must_use]
    pub fn pid(&self, replica: usize) -> Option<u32> {
        self.process(replica).child.as_ref().map(Child::pid)
    }

    /// The replicas that are running or paused.
    #[must_use]
    pub fn live(&self) -> Vec<usize> {
        let live = |replica: &usize| matches!(self.state(*replica), State::Running | State::Paused);
        (0..self.size()).filter(live).collect()
    }

    fn process(&self, replica: usize) -> MutexGuard<'_, Process> {
        let process = self.replicas[replica].process.lock();
        process.unwrap_or_else(PoisonError::into_inner)
    }
}

//! Runs a [`Supervised`] process for each shard of a line `shards`. To systemd it is one service. So a shard that fails
//! leaves the others running.

use std::env;
use std::fs::File;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, ExitCode, ExitStatus};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use electrode::Config;
use electrode_config::{SHARDS_FILE, recorded_shards, with_shards};
use electrode_replica::notify_manager;
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::Signal;
use nix::unistd::getppid;
use tempfile::TempDir;

use super::log::Words;
use super::shard_count::{Outlook, Wanted, look};
use super::{Mode, Replica, directories, shards};
use crate::arguments::{USAGE, config_path};
use crate::signals::effects::{self, Effect, Receiver};
use crate::supervised::{POLL, Process, Supervised};

/// The pause before a process is started again.
const RESTART: Duration = Duration::from_secs(1);

/// The pause between two requests for the cluster's number of shards, and their timeout.
const LOOK: Duration = Duration::from_millis(500);

/// A shard that can't form starts afresh after so many of those timeouts.
const PATIENCE: u32 = 10;

/// A removed shard runs on for so long, so that watches get its last changes.
const GRACE: Duration = Duration::from_secs(2);

/// The variable with the supervisor's process ID.
const PARENT: &str = "ELECTRODE_SUPERVISOR";

/// Makes a shard's process end with its supervisor, and returns whether it has one. The next supervisor needs its ports at once.
pub(super) fn end_with_it() -> Result<bool> {
    if let Ok(parent) = env::var(PARENT) {
        set_pdeathsig(Signal::SIGKILL)?;
        ensure!(
            getppid().to_string() == parent,
            "the process that has started this one has ended"
        );
        return Ok(true);
    }
    Ok(false)
}

struct Shard {
    number: u16,
    supervised: Supervised,
    child: Option<Child>,
    /// Whether a process has crashed, and none has stopped in order since. Its last writes may then be on no disk.
    has_crashed: bool,
    forming: Forming,
}

/// How far a shard is from being a group of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Forming {
    /// It is one, as far as this machine knows.
    Done,
    Waiting,
    /// Since then some machine's replica keeps it from forming.
    Blocked(Instant),
    /// It is stopped until no machine runs such a replica, and then starts with an empty directory.
    Held,
}

impl Shard {
    /// `is_blocked` is `None` for a shard that has formed.
    fn follow(
        &mut self,
        is_blocked: Option<bool>,
        machine: &Path,
        patience: Duration,
    ) -> Result<()> {
        let before = self.forming;
        if before == Forming::Held && is_blocked.is_some() {
            if self.child.is_some() {
                return Ok(());
            }
            directories::retire(machine, self.number)?;
            self.has_crashed = false;
        }
        self.forming = match (is_blocked, before) {
            (None, _) => Forming::Done,
            (Some(false), _) => Forming::Waiting,
            (Some(true), Forming::Done | Forming::Waiting) => Forming::Blocked(Instant::now()),
            (Some(true), Forming::Blocked(since)) if since.elapsed() >= patience => Forming::Held,
            (Some(true), same) => same,
        };
        match (before == Forming::Held, self.forming == Forming::Held) {
            (false, true) => {
                tracing::warn!(
                    "shard {} has no slots, and can't form: a machine has an earlier group's state, or other members. It starts afresh",
                    self.number
                );
                (self.supervised.process.iter()).for_each(|it| it.signal(Signal::SIGTERM));
            }
            (true, false) => self.supervised.due = Some(Instant::now()),
            _ => {}
        }
        Ok(())
    }

    fn start(&mut self, program: &Path) {
        let number = self.number;
        let mut command = Command::new(program);
        command
            .args(env::args_os().skip(1))
            .args(["--shard", &number.to_string()])
            .env(PARENT, std::process::id().to_string())
            // So a terminal's signals reach it only through the supervisor.
            .process_group(0);
        let spawn = |mut command: Command| io::Result::Ok(self.child.insert(command.spawn()?).id());
        if let Err(error) = self.supervised.start(command, spawn) {
            tracing::error!("shard {number}: starting {}: {error}", program.display());
            self.supervised.due = Some(Instant::now() + RESTART);
        }
    }

    /// Returns the process's exit status once.
    fn poll(&mut self) -> io::Result<Option<ExitStatus>> {
        let status = self.child.as_mut().map_or(Ok(None), Child::try_wait)?;
        if let Some(status) = status {
            self.child = None;
            // A process that can't start changes nothing in the state directory.
            if status.code() != Some(USAGE.into()) {
                self.has_crashed = !status.success();
            }
            self.supervised.on_exit(status, |_| Some(RESTART));
        } else if let Some(timeout) = self.supervised.poll() {
            tracing::error!("shard {} has hung for {timeout:?}: ending it", self.number);
        }
        Ok(status)
    }

    fn log_exit(&self, status: ExitStatus) {
        let number = self.number;
        match self.supervised.due {
            _ if self.forming == Forming::Held => {}
            Some(_) => tracing::warn!("shard {number} has ended ({status}): starting it again"),
            None => {
                tracing::error!("shard {number} can't start: correct the cause, and send SIGHUP")
            }
        }
    }

    /// Why it doesn't serve.
    fn trouble(&self) -> Option<&str> {
        match (&self.supervised.process, self.supervised.due) {
            (Some(process), _) => (!process.is_ready).then_some(&*process.status),
            (None, Some(_)) => Some("starting"),
            (None, None) => Some("it can't start: see the log"),
        }
    }
}

struct Supervisor<'a> {
    arguments: &'a Replica,
    shards: Vec<Shard>,
    /// The removed shards whose processes haven't ended yet.
    leaving: Vec<Shard>,
    /// The number of the line `shards` at the start or the last reload.
    given: u16,
    /// The request for the cluster's number, and when the next one is due.
    looking: Option<JoinHandle<Option<Outlook>>>,
    look_at: Instant,
    /// The lower number that the cluster names, and since when.
    lowered: Option<(u16, Instant)>,
    /// The last error in following that number.
    error: Option<String>,
    /// It has their sockets.
    directory: TempDir,
    signals: Receiver,
    /// It keeps a restore out while no shard's process runs.
    _lock: File,
}

/// How long a shard may take to reply to a status request.
pub(super) fn look_timeout(arguments: &Replica) -> Duration {
    LOOK * u32::from(arguments.timeout_factor).isqrt()
}

pub(super) fn run(arguments: &Replica, count: u16, words: &Words) -> ExitCode {
    let ended = Supervisor::new(arguments, count).and_then(|it| it.run(words));
    let code = ended.unwrap_or_else(|error| {
        words.last(&format!("{error:#}"));
        ExitCode::FAILURE
    });
    words.end();
    code
}

impl Supervisor<'_> {
    fn new(arguments: &Replica, count: u16) -> Result<Supervisor<'_>> {
        let mut supervisor = Supervisor {
            arguments,
            shards: Vec::new(),
            leaving: Vec::new(),
            given: count,
            looking: None,
            look_at: Instant::now() + LOOK,
            lowered: None,
            error: None,
            directory: tempfile::tempdir().context("creating a directory in $TMPDIR")?,
            signals: Receiver::polling(&effects::blocked())?,
            _lock: directories::lock(&arguments.state_dir())?,
        };
        supervisor
            .grow(recorded_shards(&arguments.state_dir()).unwrap_or(count))
            .map(|()| supervisor)
    }

    fn load(&self) -> Result<Config> {
        Ok(Config::load(config_path(self.arguments.config.clone()))?)
    }

    /// Starts and retires shards as the cluster's state demands.
    fn follow_cluster(&mut self) -> Result<()> {
        let machine = self.arguments.state_dir();
        while let Some(shard) = self.leaving.last_mut() {
            shard.poll()?;
            if shard.child.is_some() {
                return Ok(());
            }
            directories::retire(&machine, shard.number)?;
            self.leaving.pop();
        }
        let timeout = look_timeout(self.arguments);
        if let Some(thread) = self.looking.take_if(|thread| thread.is_finished()) {
            self.look_at = Instant::now() + LOOK;
            let Ok(Some(Outlook { wanted, unformed })) = thread.join() else {
                return Ok(());
            };
            if let Some(unformed) = unformed {
                for shard in &mut self.shards {
                    shard.follow(
                        unformed.get(&shard.number).copied(),
                        &machine,
                        timeout * PATIENCE,
                    )?;
                }
            }
            return self.resize(&machine, wanted);
        }
        if self.looking.is_none() && self.look_at <= Instant::now() {
            let file = with_shards(&self.load()?, self.given)?;
            self.looking =
                Some(thread::Builder::new().spawn(move || look(&file, &machine, timeout))?);
        }
        Ok(())
    }

    fn resize(&mut self, machine: &Path, wanted: Wanted) -> Result<()> {
        let (running, recorded) = (u16::try_from(self.shards.len())?, recorded_shards(machine));
        let count = match wanted {
            Wanted::Exactly(count) => count,
            Wanted::AtLeast(count) | Wanted::ByFile(count) => count.max(running),
        };
        self.lowered.take_if(|(lower, _)| *lower != count);
        if count < running
            && self
                .lowered
                .get_or_insert((count, Instant::now()))
                .1
                .elapsed()
                < GRACE
        {
            return Ok(());
        }
        if count > running {
            shards::check_ports(self.arguments, &self.load()?, count)?;
        }
        match wanted {
            Wanted::ByFile(_) if recorded.is_some() => {
                std::fs::remove_file(machine.join(SHARDS_FILE))?
            }
            Wanted::Exactly(_) | Wanted::AtLeast(_) if recorded != Some(count) => {
                directories::record(machine, count)?
            }
            _ => {}
        }
        self.grow(count)?;
        self.leaving = self.shards.split_off(count.into());
        self.leaving
            .iter()
            .flat_map(|shard| &shard.supervised.process)
            .for_each(|process| process.signal(Signal::SIGTERM));
        if let Wanted::Exactly(_) = wanted {
            let mut left_over = directories::shards_in(machine)
                .into_iter()
                .filter(|shard| *shard >= count.max(running));
            left_over.try_for_each(|shard| directories::retire(machine, shard))?;
        }
        Ok(())
    }

    fn grow(&mut self, count: u16) -> Result<()> {
        for number in (0..count).skip(self.shards.len()) {
            let socket = self.directory.path().join(number.to_string());
            self.shards.push(Shard {
                number,
                supervised: Supervised::new(&socket).context("creating a socket in $TMPDIR")?,
                child: None,
                has_crashed: false,
                forming: Forming::Done,
            });
        }
        Ok(())
    }

    fn processes(&self) -> impl Iterator<Item = &Process> {
        self.shards
            .iter()
            .flat_map(|shard| &shard.supervised.process)
    }

    fn run(mut self, words: &Words) -> Result<ExitCode> {
        let program = env::current_exe().context("finding this program")?;
        while self
            .shards
            .iter()
            .any(|shard| shard.supervised.due.is_some())
        {
            while let Some(signal) = self.signals.receive()? {
                match signal.effect() {
                    Effect::Stop => return self.stop(),
                    Effect::Reload => self.reload(words),
                    Effect::Ignore => tracing::warn!("ignored {signal}"),
                }
            }
            for shard in &mut self.shards {
                if let Some(status) = shard.poll()? {
                    shard.log_exit(status);
                }
                if shard.supervised.is_due() && shard.forming != Forming::Held {
                    shard.start(&program);
                }
            }
            if let Err(error) = self.follow_cluster()
                && self.error.replace(error.to_string()) != self.error
            {
                tracing::error!(
                    "{error:#}; this machine doesn't follow the cluster's number of shards"
                );
            }
            self.report();
            thread::sleep(POLL);
        }
        Ok(ExitCode::from(USAGE))
    }

    /// The service is ready without the shards that can't start or haven't formed. A failed start would stop the others.
    fn report(&self) {
        let troubles: Vec<_> = self
            .shards
            .iter()
            .filter_map(|it| Some((it, it.trouble()?)))
            .collect();
        let (all, ready) = (self.shards.len(), self.shards.len() - troubles.len());
        let first = troubles
            .first()
            .map(|(shard, why)| format!("; shard {}: {why}", shard.number));
        let is_ready = ready > 0
            && troubles
                .iter()
                .all(|(shard, _)| shard.supervised.due.is_none() || shard.forming != Forming::Done);
        notify_manager(&format!(
            "WATCHDOG=1\nSTATUS={ready} of {all} shards are ready{}\n{}",
            first.unwrap_or_default(),
            if is_ready { "READY=1\n" } else { "" }
        ));
    }

    fn reload(&mut self, words: &Words) {
        words.reload().inspect(|reload| reload());
        self.processes().for_each(|it| it.signal(Signal::SIGHUP));
        for shard in &mut self.shards {
            shard.supervised.due.get_or_insert_with(Instant::now);
        }
        match self
            .load()
            .and_then(|config| shards::count(self.arguments, &config))
        {
            Ok(count) => self.given = count.unwrap_or(self.given),
            Err(error) => tracing::error!("{error:#}; no shard is added"),
        }
    }

    /// systemd signals all processes itself, and a second signal would cut a replica's stop short.
    fn stop(mut self) -> Result<ExitCode> {
        notify_manager("STOPPING=1");
        self.shards.append(&mut self.leaving);
        let (mut has_failed, mut is_first) = (false, true);
        while self.processes().next().is_some() {
            thread::sleep(POLL);
            for shard in &mut self.shards {
                has_failed |= shard.poll()?.is_some_and(|it| !it.success());
            }
            let is_repeated = self
                .signals
                .receive()?
                .is_some_and(|it| it.effect() == Effect::Stop);
            let due = self
                .processes()
                .filter(|it| is_repeated || is_first && !it.is_stopping);
            due.for_each(|it| it.signal(Signal::SIGTERM));
            is_first = false;
        }
        if self.arguments.durability == Mode::Adaptive
            && let Some(shard) = self.shards.iter().find(|shard| shard.has_crashed)
        {
            bail!(
                "shard {} didn't stop in order, so this machine's memory may have the only copy of its last writes. Don't \
                 reboot it: start the replica again. A reboot is safe once `electrode status` shows that the other \
                 replicas serve without this one",
                shard.number
            );
        }
        Ok(ExitCode::from(u8::from(has_failed)))
    }
}

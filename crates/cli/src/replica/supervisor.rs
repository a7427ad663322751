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
use electrode_config::with_shards;
use electrode_replica::notify_manager;
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::Signal;
use nix::unistd::getppid;
use tempfile::TempDir;

use super::log::Words;
use super::shard_count::{Outlook, look};
use super::shard_set::{Forming, Runner, Shard, ShardSet};
use super::{Mode, Replica, directories, shards};
use crate::arguments::USAGE;
use crate::signals::effects::{self, Effect, Receiver};
use crate::supervised::{POLL, Process, Supervised};

/// The pause before a process is started again.
const RESTART: Duration = Duration::from_secs(1);

/// The pause between two requests for the cluster's number of shards, and their timeout.
const LOOK: Duration = Duration::from_millis(500);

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

/// A shard's processes.
struct Processes {
    number: u16,
    supervised: Supervised,
    child: Option<Child>,
    /// Whether a process has crashed, and none has stopped in order since. Its last writes may then be on no disk.
    has_crashed: bool,
}

impl Runner for Processes {
    fn is_running(&self) -> bool {
        self.child.is_some()
    }

    fn terminate(&self) {
        (self.supervised.process.iter()).for_each(|it| it.signal(Signal::SIGTERM));
    }

    fn reset(&mut self) {
        (self.has_crashed, self.supervised.due) = (false, Some(Instant::now()));
    }
}

impl Processes {
    /// `directory` gets its socket.
    fn new(directory: &Path, number: u16) -> Result<Processes> {
        let socket = directory.join(number.to_string());
        Ok(Processes {
            number,
            supervised: Supervised::new(&socket).context("creating a socket in $TMPDIR")?,
            child: None,
            has_crashed: false,
        })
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
    set: ShardSet<Processes>,
    /// The number of the line `shards` at the start or the last reload.
    given: u16,
    /// The request for the cluster's number, and when the next one is due.
    looking: Option<JoinHandle<Option<Outlook>>>,
    look_at: Instant,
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
        let directory = tempfile::tempdir().context("creating a directory in $TMPDIR")?;
        let (machine, timeout) = (arguments.state_dir(), look_timeout(arguments));
        Ok(Supervisor {
            arguments,
            signals: Receiver::polling(&effects::blocked())?,
            _lock: directories::lock(&machine)?,
            set: ShardSet::new(&machine, (count, timeout), |number| {
                Processes::new(directory.path(), number)
            })?,
            given: count,
            looking: None,
            look_at: Instant::now() + LOOK,
            error: None,
            directory,
        })
    }

    /// Starts and retires shards as the cluster's state demands.
    fn follow_cluster(&mut self) -> Result<()> {
        for shard in &mut self.set.leaving {
            shard.runner.poll()?;
        }
        if !self.set.retire_ended()? {
            return Ok(());
        }
        let (arguments, directory) = (self.arguments, self.directory.path());
        if let Some(thread) = self.looking.take_if(|thread| thread.is_finished()) {
            self.look_at = Instant::now() + LOOK;
            if let Ok(Some(outlook)) = thread.join() {
                self.set.follow(outlook, |number| {
                    shards::check_ports(arguments, &arguments.load_config()?, number + 1)?;
                    Processes::new(directory, number)
                })?;
            }
        } else if self.looking.is_none() && self.look_at <= Instant::now() {
            let file = with_shards(&arguments.load_config()?, self.given)?;
            let (machine, timeout) = (arguments.state_dir(), look_timeout(arguments));
            self.looking =
                Some(thread::Builder::new().spawn(move || look(&file, &machine, timeout))?);
        }
        Ok(())
    }

    fn runners(&self) -> impl Iterator<Item = &Processes> {
        self.set.shards.iter().map(|shard| &shard.runner)
    }

    fn processes(&self) -> impl Iterator<Item = &Process> {
        self.runners().flat_map(|it| &it.supervised.process)
    }

    fn run(mut self, words: &Words) -> Result<ExitCode> {
        let program = env::current_exe().context("finding this program")?;
        while self.runners().any(|it| it.supervised.due.is_some()) {
            while let Some(signal) = self.signals.receive()? {
                match signal.effect() {
                    Effect::Stop => return self.stop(),
                    Effect::Reload => self.reload(words),
                    Effect::Ignore => tracing::warn!("ignored {signal}"),
                }
            }
            for Shard {
                runner, forming, ..
            } in &mut self.set.shards
            {
                let is_wanted = *forming != Forming::Held;
                if let Some(status) = runner.poll()?.filter(|_| is_wanted) {
                    runner.log_exit(status);
                }
                if runner.supervised.is_due() && is_wanted {
                    runner.start(&program);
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
        let troubles: Vec<_> = (self.set.shards.iter())
            .filter_map(|it| Some((it, it.runner.trouble()?)))
            .collect();
        let all = self.set.shards.len();
        let ready = all - troubles.len();
        let first = troubles
            .first()
            .map(|(shard, why)| format!("; shard {}: {why}", shard.number));
        let is_ready = ready > 0
            && troubles.iter().all(|(shard, _)| {
                shard.runner.supervised.due.is_none() || shard.forming != Forming::Done
            });
        notify_manager(&format!(
            "WATCHDOG=1\nSTATUS={ready} of {all} shards are ready{}\n{}",
            first.unwrap_or_default(),
            if is_ready { "READY=1\n" } else { "" }
        ));
    }

    fn reload(&mut self, words: &Words) {
        words.reload().inspect(|reload| reload());
        self.processes().for_each(|it| it.signal(Signal::SIGHUP));
        for shard in &mut self.set.shards {
            shard.runner.supervised.due.get_or_insert_with(Instant::now);
        }
        match self
            .arguments
            .load_config()
            .and_then(|config| shards::count(self.arguments, &config))
        {
            Ok(count) => self.given = count.unwrap_or(self.given),
            Err(error) => tracing::error!("{error:#}; no shard is added"),
        }
    }

    /// systemd signals all processes itself, and a second signal would cut a replica's stop short.
    fn stop(mut self) -> Result<ExitCode> {
        notify_manager("STOPPING=1");
        self.set.shards.append(&mut self.set.leaving);
        let (mut has_failed, mut is_first) = (false, true);
        while self.processes().next().is_some() {
            thread::sleep(POLL);
            for shard in &mut self.set.shards {
                has_failed |= shard.runner.poll()?.is_some_and(|it| !it.success());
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
            && let Some(shard) = self.runners().find(|it| it.has_crashed)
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

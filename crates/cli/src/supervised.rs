//! Does for a replica's process what systemd would: it takes its notifications, ends it if it hangs, and
//! says when to start it again. `dev` uses it for its replicas, and `replica` for its shards.

use std::os::unix::net::UnixDatagram;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};
use std::{env, io};

use electrode_replica::notify_manager;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::arguments::USAGE;

/// The pause between two polls.
pub(crate) const POLL: Duration = Duration::from_millis(100);

/// The watchdog's timeout unless systemd gives one: that of the packaged unit. A replica may ask for another.
const WATCHDOG: Duration = Duration::from_secs(120);

/// The most time between two polls that counts for the watchdog. A container that is paused
/// freezes the replicas together with their supervisor, and that is no hang.
const LONGEST_GAP: Duration = Duration::from_secs(1);

/// A process that fails sooner than this has failed to start.
const STARTED: Duration = Duration::from_secs(30);

/// A running process, and what it has reported.
pub(crate) struct Process {
    pid: Pid,
    pub(crate) is_ready: bool,
    pub(crate) is_stopping: bool,
    pub(crate) status: String,
    started: Instant,
    polled: Instant,
    /// The timeout of its watchdog; `None` once that has expired.
    watchdog: Option<Duration>,
    /// The time since it fed the watchdog.
    unfed: Duration,
}

/// One replica, across its processes. The caller spawns them and waits for them.
pub(crate) struct Supervised {
    socket: UnixDatagram,
    path: PathBuf,
    pub(crate) process: Option<Process>,
    /// When it is started; `None`: another start won't help.
    pub(crate) due: Option<Instant>,
    /// The failed starts in a row.
    failures: u32,
}

fn microseconds(text: &str) -> Option<Duration> {
    let count = text.parse().ok().filter(|count| *count > 0)?;
    Some(Duration::from_micros(count))
}

fn watchdog() -> Duration {
    let given = env::var("WATCHDOG_USEC").ok();
    given.as_deref().and_then(microseconds).unwrap_or(WATCHDOG)
}

impl Process {
    pub(crate) fn signal(&self, signal: Signal) {
        // The process exists until it is waited for.
        let _ = kill(self.pid, signal);
    }

    fn on_line(&mut self, line: &str) {
        match line.split_once('=') {
            Some(("READY", _)) => (self.is_ready, self.unfed) = (true, Duration::ZERO),
            Some(("STOPPING", _)) => self.is_stopping = true,
            Some(("STATUS", status)) => status.clone_into(&mut self.status),
            Some(("WATCHDOG", _)) => self.unfed = Duration::ZERO,
            Some(("WATCHDOG_USEC", time)) => self.watchdog = microseconds(time),
            Some(("EXTEND_TIMEOUT_USEC", _)) => notify_manager(line),
            _ => {}
        }
    }
}

impl Supervised {
    /// A replica that is due, and notifies at this path.
    pub(crate) fn new(path: &Path) -> io::Result<Supervised> {
        let path = std::path::absolute(path)?;
        // A removed shard may have had this path.
        let _ = std::fs::remove_file(&path);
        let socket = UnixDatagram::bind(&path)?;
        socket.set_nonblocking(true)?;
        Ok(Supervised {
            socket,
            path,
            process: None,
            due: Some(Instant::now()),
            failures: 0,
        })
    }

    pub(crate) fn is_due(&self) -> bool {
        self.process.is_none() && self.due.is_some_and(|due| due <= Instant::now())
    }

    /// Starts a process by `spawn`, which returns its ID.
    pub(crate) fn start<E>(
        &mut self,
        mut command: Command,
        spawn: impl FnOnce(Command) -> Result<u32, E>,
    ) -> Result<(), E> {
        command
            .env("NOTIFY_SOCKET", &self.path)
            .env("WATCHDOG_USEC", watchdog().as_micros().to_string())
            .env_remove("WATCHDOG_PID");
        self.process = Some(Process {
            pid: Pid::from_raw(spawn(command)?.cast_signed()),
            is_ready: false,
            is_stopping: false,
            status: "starting".into(),
            started: Instant::now(),
            polled: Instant::now(),
            watchdog: Some(watchdog()),
            unfed: Duration::ZERO,
        });
        Ok(())
    }

    /// Reads the notifications of a process that hasn't exited. If it hangs, this ends it, and returns the timeout.
    pub(crate) fn poll(&mut self) -> Option<Duration> {
        let process = self.process.as_mut()?;
        let before = std::mem::replace(&mut process.polled, Instant::now());
        process.unfed += before.elapsed().min(LONGEST_GAP);
        let mut message = [0; 4096];
        while let Ok(length) = self.socket.recv(&mut message) {
            let text = String::from_utf8_lossy(&message[..length]);
            text.lines().for_each(|line| process.on_line(line));
        }
        let is_watched = process.is_ready && !process.is_stopping;
        let has_expired = |timeout: &mut Duration| is_watched && process.unfed > *timeout;
        let timeout = process.watchdog.take_if(has_expired)?;
        process.signal(Signal::SIGABRT);
        process.signal(Signal::SIGCONT);
        Some(timeout)
    }

    /// Returns the pause before the next start, if there is one. `pause` gives it for a number of failed starts in a row.
    pub(crate) fn on_exit(
        &mut self,
        status: ExitStatus,
        pause: impl FnOnce(u32) -> Option<Duration>,
    ) -> Option<Duration> {
        // Its last notifications aren't those of the next process.
        while self.socket.recv(&mut [0]).is_ok() {}
        let signal = status.signal().and_then(|number| number.try_into().ok());
        let was_stopped =
            status.success() || matches!(signal, Some(Signal::SIGKILL | Signal::SIGTERM));
        let has_failed = !was_stopped && self.process.as_ref()?.started.elapsed() < STARTED;
        self.process = None;
        self.failures = if has_failed { self.failures + 1 } else { 0 };
        // With this exit code a replica reports that another start won't help.
        let pause = pause(self.failures).filter(|_| status.code() != Some(USAGE.into()));
        self.due = pause.map(|pause| Instant::now() + pause);
        pause
    }
}

//! Tells a service manager, if there is one, that the replica is ready, its status, that it lives,
//! and that it stops. Takes the signals by which the manager stops the replica.
//!
//! The reactor never waits for the manager: the socket doesn't block. Messages that a full socket
//! doesn't take are kept, the latest of each kind, and sent later. The reactor's own turns feed the
//! watchdog, and otherwise only long work that makes progress.

use std::collections::BTreeMap;
use std::env;
use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use electrode_vr::{Durability, Time};
use nix::sys::signal::{SigSet, SigmaskHow};

use crate::calls::counted;
use crate::clock::MS;

/// After how long a message that wasn't taken is sent again, in nanoseconds.
const AGAIN: u64 = 100 * MS;

/// How often the line for `systemctl status` is compared with the present status, in nanoseconds.
const LINE: u64 = 1000 * MS;

/// The watchdog's time-out in disk mode, where a replica that is killed comes back with its log. The timeout factor
/// multiplies it. In memory mode the unit alone sets it: a watchdog that kills f+1 starved replicas there ends the
/// group.
const ON_DISK: Duration = Duration::from_secs(10);

/// Feeds the service manager's watchdog, if there is one: for long work that keeps the reactor from its turns.
pub fn feed_watchdog() {
    Supervisor::from_environment(Time(0), (Durability::Memory, 1), None).feed(Time(0));
}

/// Sends lines to the service manager, if there is one and it takes them now: for a process that runs no replica.
pub fn notify_manager(lines: &str) {
    if let Some(address) = env::var_os("NOTIFY_SOCKET").and_then(|name| address(&name)) {
        let _ = connected(&address).and_then(|socket| socket.send(lines.as_bytes()));
    }
}

/// The connection to a service manager, when there is one.
#[derive(Debug)]
pub(crate) struct Supervisor {
    address: Option<SocketAddr>,
    socket: Option<UnixDatagram>,
    /// The messages that are still to be sent: at most one value for each of a handful of keys.
    due: BTreeMap<&'static str, String>,
    /// When they are sent again, after the socket didn't take them.
    again: Option<Time>,
    /// A third of the watchdog's time-out, in nanoseconds, and when it has to be fed next.
    watchdog: Option<(u64, Time)>,
    /// The line that was sent last, and when it is compared again.
    line: (String, Time),
}

impl Supervisor {
    /// Reads from the environment whether a manager listens, and whether it has a watchdog.
    /// `patience` is the watchdog's time-out, if the operator set one.
    pub(crate) fn from_environment(
        now: Time,
        (durability, timeout_factor): (Durability, u32),
        patience: Option<Duration>,
    ) -> Supervisor {
        let address = env::var_os("NOTIFY_SOCKET").and_then(|name| address(&name));
        let number = |name| env::var(name).ok()?.parse::<u64>().ok();
        let ours = number("WATCHDOG_PID").is_none_or(|pid| pid == u64::from(std::process::id()));
        let asked = number("WATCHDOG_USEC").filter(|usec| *usec > 0 && ours);
        Supervisor::new(
            address,
            asked.map(Duration::from_micros),
            now,
            (durability, timeout_factor),
            patience,
        )
    }

    fn new(
        address: Option<SocketAddr>,
        asked: Option<Duration>,
        now: Time,
        (durability, timeout_factor): (Durability, u32),
        patience: Option<Duration>,
    ) -> Supervisor {
        let mut due = BTreeMap::new();
        let watchdog = asked.map(|asked| {
            let patience = patience.unwrap_or(match durability {
                Durability::Memory => asked,
                Durability::Disk => asked.min(ON_DISK) * timeout_factor,
            });
            if patience != asked {
                due.insert("WATCHDOG_USEC", patience.as_micros().to_string());
            }
            let third = u64::try_from(patience.as_nanos() / 3).unwrap_or(u64::MAX);
            (third.max(1), now)
        });
        Supervisor {
            address,
            socket: None,
            due,
            again: None,
            watchdog,
            line: (String::new(), now),
        }
    }

    /// When the next message is due.
    pub(crate) fn deadline(&self) -> Option<Time> {
        let fed = self.watchdog.map(|(_, next)| next);
        let line = self.address.is_some().then_some(self.line.1);
        Time::earliest(&[fed, self.again, line])
    }

    /// Feeds the watchdog when it is time, and sends messages again that weren't taken.
    pub(crate) fn feed(&mut self, now: Time) {
        if let Some((interval, next)) = &mut self.watchdog
            && now >= *next
        {
            *next = now.plus(*interval);
            self.due.insert("WATCHDOG", "1".into());
            return self.send(now);
        }
        if self.again.is_some_and(|again| now >= again) {
            self.send(now);
        }
    }

    /// A supervisor whose manager listens at this path.
    #[cfg(test)]
    pub(crate) fn at(path: &std::path::Path) -> Supervisor {
        let address = SocketAddr::from_pathname(path).ok();
        Supervisor::new(address, None, Time(0), (Durability::Memory, 1), None)
    }

    /// The replica isn't ready yet, for no fault of its own: the start may take so many
    /// microseconds more.
    pub(crate) fn extend(&mut self, now: Time, microseconds: u64) {
        self.tell(now, "EXTEND_TIMEOUT_USEC", microseconds.to_string());
    }

    /// The replica is normal for the first time.
    pub(crate) fn ready(&mut self, now: Time) {
        self.tell(now, "READY", "1".into());
    }

    /// Whether the line for `systemctl status` should be compared with the present status now.
    pub(crate) fn line_due(&mut self, now: Time) -> bool {
        let due = self.address.is_some() && now >= self.line.1;
        if due {
            self.line.1 = now.plus(LINE);
        }
        due
    }

    /// Sets the line for `systemctl status`. It is sent only when it has changed.
    pub(crate) fn status(&mut self, now: Time, line: &str) {
        if self.address.is_none() || self.line.0 == line {
            return;
        }
        line.clone_into(&mut self.line.0);
        // A field of the protocol ends with its line.
        self.tell(now, "STATUS", line.replace('\n', " "));
    }

    /// The replica was told to stop.
    pub(crate) fn stopping(&mut self, now: Time) {
        self.tell(now, "STOPPING", "1".into());
    }

    fn tell(&mut self, now: Time, key: &'static str, value: String) {
        self.due.insert(key, value);
        self.send(now);
    }

    /// Sends the due messages in one datagram, or keeps them for later.
    fn send(&mut self, now: Time) {
        let Some(address) = &self.address else {
            return self.due.clear();
        };
        let text: String = self
            .due
            .iter()
            .map(|(key, value)| format!("{key}={value}\n"))
            .collect();
        let said = match &self.socket {
            Some(socket) => counted(|| socket.send(text.as_bytes())),
            None => counted(|| connected(address)).and_then(|socket| {
                let sent = counted(|| socket.send(text.as_bytes()));
                self.socket = Some(socket);
                sent
            }),
        };
        match said {
            Ok(_) => {
                self.due.clear();
                self.again = None;
            }
            Err(error) => {
                self.again = Some(now.plus(AGAIN));
                if error.kind() != io::ErrorKind::WouldBlock {
                    // Another process may listen there at the next attempt.
                    self.socket = None;
                    tracing::debug!("can't notify the service manager: {error}");
                }
            }
        }
    }
}

/// `$NOTIFY_SOCKET`: a path, or a name after `@`.
fn address(name: &OsStr) -> Option<SocketAddr> {
    match name.as_bytes() {
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name).ok(),
        [b'/', ..] => SocketAddr::from_pathname(name).ok(),
        _ => None,
    }
}

fn connected(address: &SocketAddr) -> io::Result<UnixDatagram> {
    let socket = UnixDatagram::unbound()?;
    socket.set_nonblocking(true)?;
    socket.connect_addr(address)?;
    Ok(socket)
}

/// Runs `start` with all signals blocked. Threads that it starts inherit that, and so leave the
/// signals to the replica's thread. Any other thread would end the process at SIGTERM or SIGHUP.
///
/// # Errors
/// The kernel refuses the mask.
pub fn without_signals<T>(start: impl FnOnce() -> T) -> std::io::Result<T> {
    let before = SigSet::all().thread_swap_mask(SigmaskHow::SIG_SETMASK)?;
    let started = start();
    before.thread_set_mask()?;
    Ok(started)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1000 * MS;

    struct Manager {
        socket: UnixDatagram,
        _folder: tempfile::TempDir,
    }

    /// A service manager, and a replica that it watches with this time-out.
    fn watched(
        unit: Option<Duration>,
        durability: Durability,
        patience: Option<Duration>,
    ) -> (Manager, Supervisor) {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("notify");
        let socket = UnixDatagram::bind(&path).unwrap();
        socket.set_nonblocking(true).unwrap();
        let address = address(path.as_os_str());
        let supervisor = Supervisor::new(address, unit, Time(0), (durability, 1), patience);
        let manager = Manager {
            socket,
            _folder: folder,
        };
        (manager, supervisor)
    }

    impl Manager {
        fn heard(&self) -> Option<String> {
            let mut buffer = [0; 1024];
            let length = self.socket.recv(&mut buffer).ok()?;
            Some(String::from_utf8_lossy(&buffer[..length]).into_owned())
        }
    }

    #[test]
    fn a_manager_that_does_not_listen_blocks_nobody_and_hears_the_latest_later() {
        let (manager, mut supervisor) =
            watched(Some(Duration::from_secs(3)), Durability::Memory, None);
        supervisor.ready(Time(0));
        assert_eq!(manager.heard().unwrap(), "READY=1\n");
        // More messages than any queue of datagrams holds. With a socket that blocks, the test
        // would hang here.
        let mut now = Time(0);
        for number in 0..5000 {
            now = now.plus(1);
            supervisor.status(now, &format!("line {number}"));
        }
        assert!(supervisor.again.is_some(), "the queue never was full");
        assert!(supervisor.due.len() <= 3, "{:?}", supervisor.due);
        supervisor.feed(now);
        while manager.heard().is_some() {}
        now = now.plus(AGAIN);
        assert!(supervisor.deadline().unwrap() <= now);
        supervisor.feed(now);
        assert_eq!(manager.heard().unwrap(), "STATUS=line 4999\nWATCHDOG=1\n");
        assert_eq!(supervisor.again, None);
    }

    #[test]
    fn the_timeout_factor_lengthens_the_watchdog_on_disk_unless_the_operator_has_set_it() {
        // The NixOS module's unit asks for 10 s, and the Debian package's for 120 s.
        for (unit, given, expected) in [(10, None, 200), (120, None, 200), (120, Some(7), 7)] {
            let [unit, given] = [Some(unit), given].map(|seconds| seconds.map(Duration::from_secs));
            let supervisor = Supervisor::new(None, unit, Time(0), (Durability::Disk, 20), given);
            assert_eq!(supervisor.due["WATCHDOG_USEC"], format!("{expected}000000"));
        }
    }

    #[test]
    fn the_watchdog_is_patient_in_memory_mode_and_less_so_on_disk() {
        let unit = Some(Duration::from_secs(120));
        for (durability, patience, told, interval) in [
            (Durability::Memory, None, "WATCHDOG=1\n", 40),
            (
                Durability::Disk,
                None,
                "WATCHDOG=1\nWATCHDOG_USEC=10000000\n",
                3,
            ),
            (
                Durability::Disk,
                Some(60),
                "WATCHDOG=1\nWATCHDOG_USEC=60000000\n",
                20,
            ),
        ] {
            let patience = patience.map(Duration::from_secs);
            let (manager, mut supervisor) = watched(unit, durability, patience);
            supervisor.feed(Time(0));
            assert_eq!(manager.heard().unwrap(), told);
            supervisor.feed(Time((interval - 1) * SECOND));
            assert_eq!(manager.heard(), None, "fed too early");
            supervisor.feed(Time((interval + 1) * SECOND));
            assert_eq!(manager.heard().unwrap(), "WATCHDOG=1\n");
        }
        let (manager, mut supervisor) = watched(None, Durability::Disk, None);
        supervisor.feed(Time(0));
        assert_eq!(manager.heard(), None, "the unit has no watchdog");
    }

    #[test]
    fn the_status_line_is_said_when_it_changes() {
        let (manager, mut supervisor) = watched(None, Durability::Memory, None);
        supervisor.status(Time(0), "normal");
        supervisor.status(Time(1), "normal");
        supervisor.status(Time(2), "alone\nfor long");
        assert_eq!(manager.heard().unwrap(), "STATUS=normal\n");
        assert_eq!(manager.heard().unwrap(), "STATUS=alone for long\n");
        assert!(supervisor.line_due(Time(3)) && !supervisor.line_due(Time(4)));
        assert!(supervisor.line_due(Time(3 + LINE)));
    }

    #[test]
    fn a_manager_that_was_away_is_told_when_it_is_back() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("notify");
        let there = address(path.as_os_str());
        let mut supervisor = Supervisor::new(there, None, Time(0), (Durability::Memory, 1), None);
        supervisor.ready(Time(0));
        let socket = UnixDatagram::bind(&path).unwrap();
        socket.set_nonblocking(true).unwrap();
        supervisor.feed(Time(AGAIN));
        let mut buffer = [0; 64];
        let length = socket.recv(&mut buffer).unwrap();
        assert_eq!(&buffer[..length], b"READY=1\n");
    }

    #[test]
    fn a_socket_is_named_by_a_path_or_in_the_abstract() {
        assert!(
            address(OsStr::new("/run/systemd/notify"))
                .unwrap()
                .as_pathname()
                .is_some()
        );
        assert!(
            address(OsStr::new("@notify"))
                .unwrap()
                .as_abstract_name()
                .is_some()
        );
        assert!(address(OsStr::new("")).is_none());
    }
}

//! A replica counts as started when it is normal for the first time, not when its socket is open.
//! An operator who restarts one replica after the other waits for this, and must not go on while
//! the last one is still fetching its state.

use electrode_vr::{Status, Time};

use crate::clock::MS;
use crate::supervisor::Supervisor;

/// How often the service manager is told to wait longer.
const EVERY: u64 = 1000 * MS;
/// How much longer it is told to wait, in microseconds.
const EXTENSION_US: u64 = 5_000_000;
/// After this long, a new replica that hears of no group says that it is ready, since the others
/// may be started only then.
const FIRST: u64 = 5000 * MS;

#[derive(Debug)]
pub(super) struct Coming {
    /// When the process began.
    began: Time,
    /// When the service manager is told next; `None`: the replica has started.
    next: Option<Time>,
}

impl Coming {
    pub(super) fn begin(now: Time) -> Coming {
        Coming {
            began: now,
            next: Some(now),
        }
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.next
    }

    /// Tells the service manager that the replica is ready, or to wait longer. `waits`: it hasn't
    /// caught up, or no message has left yet since the core's status changed.
    pub(super) fn tell(
        &mut self,
        now: Time,
        status: Status,
        waits: bool,
        supervisor: &mut Supervisor,
    ) {
        if self.next.is_none() {
            return;
        }
        let first = status == Status::Starting && now >= self.began.plus(FIRST);
        if (status == Status::Normal && !waits) || first {
            if first {
                tracing::info!(
                    "no existing group found after 5 s; reporting ready so that the other replicas can start"
                );
            }
            supervisor.ready(now);
            self.next = None;
        } else {
            self.postpone(now, supervisor);
        }
    }

    /// Tells the service manager to wait longer, if that is due.
    pub(super) fn postpone(&mut self, now: Time, supervisor: &mut Supervisor) {
        if self.next.is_some_and(|next| now >= next) {
            supervisor.extend(now, EXTENSION_US);
            self.next = Some(now.plus(EVERY));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixDatagram;

    use super::*;

    /// The messages to the manager within so many seconds, with one status a second.
    fn said(status: impl Fn(u64) -> (Status, bool), seconds: u64) -> Vec<(u64, String)> {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("notify");
        let manager = UnixDatagram::bind(&path).unwrap();
        manager.set_nonblocking(true).unwrap();
        let mut supervisor = Supervisor::at(&path);
        let mut coming = Coming::begin(Time(0));
        let mut all = Vec::new();
        for second in 0..seconds {
            let (status, silent) = status(second);
            coming.tell(Time(second * 1000 * MS), status, silent, &mut supervisor);
            let mut buffer = [0; 100];
            while let Ok(length) = manager.recv(&mut buffer) {
                let text = String::from_utf8_lossy(&buffer[..length]);
                all.push((second, text.trim_end().to_owned()));
            }
        }
        assert_eq!(
            coming.deadline().is_none(),
            all.last().unwrap().1 == "READY=1"
        );
        all
    }

    #[test]
    fn a_replica_is_ready_when_it_is_normal_and_asks_for_time_until_then() {
        let recovers = |second| match second {
            0..100 => (Status::Recovering, false),
            100 => (Status::Normal, true),
            _ => (Status::Normal, false),
        };
        let said = said(recovers, 110);
        let (ready, waiting) = said.split_last().unwrap();
        assert_eq!(ready, &(101, "READY=1".to_owned()));
        assert_eq!(waiting.len(), 101);
        assert!(
            waiting
                .iter()
                .all(|(_, text)| text == "EXTEND_TIMEOUT_USEC=5000000")
        );
    }

    #[test]
    fn a_new_replica_that_hears_of_no_group_is_ready_so_that_others_can_be_started() {
        let said = said(|_| (Status::Starting, false), 10);
        assert_eq!(said.last().unwrap(), &(5, "READY=1".to_owned()));
        assert_eq!(said.len(), 6);
    }
}

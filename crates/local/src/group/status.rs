//! A group's status reports, and waiting for them.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use electrode_replica::key_files::{ClientKey, KEY_FILE, read_client_key};
use electrode_replica::{StatusReport, query};

use crate::{Group, LabError};

/// The timeout of one status request.
const TIMEOUT: Duration = Duration::from_millis(500);

/// The pause between two status requests.
const POLL: Duration = Duration::from_millis(20);

/// Lines of each replica's log in an error.
pub(super) const LOG_LINES: usize = 12;

/// Whether a replica is normal, has caught up, and has armed its programs if it has any.
#[must_use]
pub fn is_ready(report: &StatusReport) -> bool {
    let accelerated = &report.accelerated;
    report.status == "normal"
        && !report.catching_up
        && accelerated.phase != "loading"
        && (accelerated.armed || accelerated.mode() == "off")
}

/// Whether all these replicas [are ready](is_ready) in one view.
#[must_use]
pub fn are_ready(reports: &[StatusReport]) -> bool {
    let view = |report: &StatusReport| (report.epoch, report.view);
    let mut all = reports.iter();
    all.all(|report| is_ready(report) && view(report) == view(&reports[0]))
}

impl Group {
    /// The reports of these replicas; None for one that doesn't reply within half a second.
    ///
    /// # Errors
    /// The client's host has no socket.
    pub fn reports(&self, replicas: &[usize]) -> Result<Vec<Option<StatusReport>>, LabError> {
        let keys = Vec::from_iter(replicas.iter().map(|replica| self.key(*replica)));
        let mut reports = Vec::new();
        for same in Vec::from_iter(replicas.iter().zip(&keys)).chunk_by(|one, next| one.1 == next.1)
        {
            let addresses: Vec<SocketAddr> =
                same.iter().map(|(at, _)| self.addresses[**at]).collect();
            let ask = || query::ask(&addresses, same[0].1.as_ref(), TIMEOUT);
            let replies = self.client.in_namespace(ask)?;
            let replies = replies.map_err(LabError::io("requesting the replicas' status"))?;
            reports.extend(replies.into_iter().map(|reply| reply.report.ok()));
        }
        Ok(reports)
    }

    /// The group key of a replica: that of its flag, of its credentials, or beside the configuration.
    #[must_use]
    pub fn key(&self, replica: usize) -> Option<ClientKey> {
        let launch = self.launch(replica);
        let words = launch.arguments.iter().flat_map(|word| word.splitn(2, '='));
        let named = words.skip_while(|word| *word != "--group-key-file").nth(1);
        let credentials =
            (launch.environment.iter()).filter(|(name, _)| *name == "CREDENTIALS_DIRECTORY");
        let found = credentials.map(|(_, directory)| directory.join(KEY_FILE));
        let beside = self.config().with_file_name(KEY_FILE);
        let mut files = named
            .map(Into::into)
            .into_iter()
            .chain(found)
            .chain([beside]);
        files.find_map(|file| read_client_key(&file).ok())
    }

    /// Waits until all [live](Group::live) replicas reply and their reports meet the condition.
    ///
    /// # Errors
    /// A running replica has exited, or the time is up; the error describes the group.
    pub fn wait(
        &self,
        what: &str,
        timeout: Duration,
        mut condition: impl FnMut(&[StatusReport]) -> bool,
    ) -> Result<Vec<StatusReport>, LabError> {
        let (live, started) = (self.live(), Instant::now());
        loop {
            let reports: Option<Vec<StatusReport>> = self.reports(&live)?.into_iter().collect();
            if let Some(reports) = reports.filter(|reports| condition(reports)) {
                return Ok(reports);
            }
            self.check_running()?;
            if started.elapsed() > timeout {
                return Err(LabError::Timeout {
                    what: what.to_owned(),
                    timeout,
                    group: self.describe(),
                });
            }
            std::thread::sleep(POLL);
        }
    }

    /// Waits until the live replicas [are ready](are_ready).
    ///
    /// # Errors
    /// As [`Group::wait`].
    pub fn wait_ready(&self, timeout: Duration) -> Result<Vec<StatusReport>, LabError> {
        self.wait("all replicas normal and armed", timeout, are_ready)
    }

    /// Waits until the live replicas have committed the same operations, and have no others.
    ///
    /// # Errors
    /// As [`Group::wait`].
    pub fn wait_committed(&self, timeout: Duration) -> Result<Vec<StatusReport>, LabError> {
        self.wait("the same commits on all replicas", timeout, |reports| {
            let mut all = reports.iter();
            all.all(|report| report.commit == reports[0].commit && report.op == report.commit)
        })
    }

    /// Each replica's status and the end of its log, for error messages.
    #[must_use]
    pub fn describe(&self) -> String {
        let all: Vec<usize> = (0..self.size()).collect();
        let mut reports = self.reports(&all).unwrap_or_default().into_iter();
        let mut text = String::new();
        for replica in all {
            let report = reports.next().flatten();
            let status = report.map_or("no reply".to_owned(), |report| summary(&report));
            let log = self.log_tail(replica, LOG_LINES);
            text.push_str(&format!("replica {replica}: {status}\n{log}"));
        }
        text
    }
}

fn summary(report: &StatusReport) -> String {
    let why = report.reason.as_ref().or(report.accelerated.why.as_ref());
    format!(
        "{} {} in view {}, op {}, commit {}, fast path {}, armed {}{}, counters {:?}, dropped {:?}",
        report.status,
        report.role,
        report.view,
        report.op,
        report.commit,
        report.accelerated.mode(),
        report.accelerated.armed,
        why.map(|why| format!(" ({why})")).unwrap_or_default(),
        report.counters,
        report.driver.dropped
    )
}

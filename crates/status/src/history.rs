//! What the group did in the last minutes, for the status page.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use crate::histogram::quantile;
use crate::query::Answer;
use crate::report::{StatusReport, UsageReport};

/// How long moments are remembered.
pub(crate) const SPAN: Duration = Duration::from_secs(300);

/// The pause between two moments.
pub(crate) const PAUSE: Duration = Duration::from_secs(2);

/// The numbers of a group that one round of replies gives. Each is `None` if no replica reports it.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Load {
    /// Redis commands per second, at all replicas.
    pub(crate) commands: Option<f64>,
    /// The mean latency of their requests.
    pub(crate) request_us: Option<f64>,
    pub(crate) clients: Option<f64>,
    pub(crate) keys: Option<f64>,
    pub(crate) data_bytes: Option<f64>,
    pub(crate) data_limit_bytes: Option<f64>,
    /// The free space of the replica that has the least.
    pub(crate) disk_free_bytes: Option<f64>,
    pub(crate) archive_age_ms: Option<f64>,
}

impl Load {
    pub(crate) fn of(answers: &[Answer]) -> Load {
        let all = || reports(answers).filter_map(|report| report.usage.as_ref());
        let each = |take: fn(&UsageReport) -> Option<u64>| {
            all().filter_map(take).map(|number| number as f64)
        };
        let sum = |take| each(take).reduce(|one, other| one + other);
        let requests = sum(|usage| usage.requests_per_second).filter(|count| *count > 0.0);
        let request_us = sum(|usage| {
            usage
                .requests_per_second?
                .checked_mul(usage.request_mean_us?)
        });
        // All replicas hold the same data, but one that lags or recovers has less of them.
        let newest = reports(answers).filter(|report| report.usage.is_some());
        let newest = newest.max_by_key(|report| (report.commit, report.role == "primary"));
        let of_newest =
            |take: fn(&UsageReport) -> Option<u64>| Some(take(newest?.usage.as_ref()?)? as f64);
        Load {
            commands: sum(|usage| usage.commands_per_second),
            request_us: request_us.zip(requests).map(|(us, count)| us / count),
            clients: sum(|usage| usage.clients),
            keys: of_newest(|usage| usage.keys),
            data_bytes: of_newest(|usage| usage.data_bytes),
            data_limit_bytes: of_newest(|usage| usage.data_limit_bytes),
            disk_free_bytes: each(|usage| usage.disk_free_bytes).reduce(f64::min),
            // A replica that has restarted knows nothing of an archive that stopped before.
            archive_age_ms: of_newest(|usage| usage.archive_age_ms)
                .or_else(|| each(|usage| usage.archive_age_ms).reduce(f64::min)),
        }
    }
}

/// The reports of the replicas that replied.
pub(crate) fn reports(answers: &[Answer]) -> impl Iterator<Item = &StatusReport> {
    answers.iter().filter_map(|it| it.report.as_ref().ok())
}

/// The numbers of one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Moment {
    pub(crate) load: Load,
    /// Log entries committed per second.
    pub(crate) entries: Option<f64>,
    /// The times within which half of them and 99 % of them were committed.
    pub(crate) commit_p50_us: Option<f64>,
    pub(crate) commit_p99_us: Option<f64>,
}

/// The last moments.
#[derive(Debug, Default)]
pub(crate) struct History {
    /// The oldest is first.
    pub(crate) moments: VecDeque<(Instant, Moment)>,
    /// The highest commit number that was seen, and when.
    commit: Option<(u64, Instant)>,
    /// The primary's process, and what it had counted.
    primary: Option<(u8, u32, Vec<u64>)>,
}

impl History {
    /// Takes what the replicas said at this time.
    pub(crate) fn add(&mut self, now: Instant, answers: &[Answer]) {
        let commit = reports(answers).map(|report| report.commit).max();
        let commit = commit.map(|commit| (commit, now));
        // A replica that doesn't answer makes a moment longer.
        let entries = commit.zip(self.commit).map(|((now, at), (before, since))| {
            now.saturating_sub(before) as f64 / (at - since).as_secs_f64()
        });
        let leads = reports(answers).find(|it| it.role == "primary" && it.status == "normal");
        let primary = leads.map(|it| (it.index, it.pid, it.commit_times.clone()));
        let counts = match (&self.primary, &primary) {
            (Some((index, pid, before)), Some((same, process, now)))
                if (index, pid) == (same, process) =>
            {
                let pairs = now.iter().zip(before);
                pairs
                    .map(|(now, before)| now.saturating_sub(*before))
                    .collect()
            }
            _ => Vec::new(),
        };
        let moment = Moment {
            load: Load::of(answers),
            entries,
            commit_p50_us: quantile(&counts, 0.5),
            commit_p99_us: quantile(&counts, 0.99),
        };
        self.moments.push_back((now, moment));
        self.moments.retain(|(then, _)| now - *then <= SPAN);
        (self.commit, self.primary) = (commit.or(self.commit), primary);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answers(commit: u64, pid: u32, counts: [u64; 2]) -> Vec<Answer> {
        let report = StatusReport {
            status: "normal".into(),
            role: "primary".into(),
            commit,
            pid,
            commit_times: counts.to_vec(),
            ..StatusReport::default()
        };
        vec![
            Answer::new(0, "a:1", Ok(report)),
            Answer::new(1, "b:1", Err("no answer".into())),
        ]
    }

    #[test]
    fn rates_and_times_are_those_between_two_moments() {
        let mut history = History::default();
        let begun = Instant::now();
        let at = |seconds| begun + Duration::from_secs(seconds);
        history.add(at(0), &answers(100, 7, [100, 0]));
        history.add(at(2), &answers(300, 7, [100, 200]));
        history.add(at(5), &answers(300, 8, [0, 9]));
        history.add(at(7), &[]);
        let moments: Vec<_> = history.moments.iter().map(|(_, it)| *it).collect();
        let second = Moment {
            entries: Some(100.0),
            commit_p50_us: Some(75.0),
            commit_p99_us: Some(99.5),
            ..Moment::default()
        };
        let third = Moment {
            entries: Some(0.0),
            ..Moment::default()
        };
        assert_eq!(
            moments,
            [Moment::default(), second, third, Moment::default()]
        );
    }

    #[test]
    fn old_moments_are_forgotten() {
        let mut history = History::default();
        let begun = Instant::now();
        for at in 1..1000 {
            let now = begun + Duration::from_secs(at);
            history.add(now, &answers(at, 1, [at, 0]));
        }
        assert_eq!(history.moments.len() as u64, SPAN.as_secs() + 1);
    }

    #[test]
    fn commands_and_clients_add_up_and_keys_do_not() {
        let answer = |commit: u64, requests, request_mean_us| {
            let usage = UsageReport {
                commands_per_second: Some(1000),
                requests_per_second: Some(requests),
                request_mean_us: Some(request_mean_us),
                clients: Some(2),
                keys: Some(commit * 10),
                disk_free_bytes: Some(commit),
                ..UsageReport::default()
            };
            let report = StatusReport {
                commit,
                usage: Some(usage),
                ..StatusReport::default()
            };
            Answer::new(0, "a:1", Ok(report))
        };
        let expected = Load {
            commands: Some(2000.0),
            request_us: Some(200.0),
            clients: Some(4.0),
            keys: Some(70.0),
            disk_free_bytes: Some(5.0),
            ..Load::default()
        };
        assert_eq!(
            Load::of(&[answer(7, 30, 100), answer(5, 10, 500)]),
            expected
        );
    }
}

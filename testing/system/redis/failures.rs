//! Real clients through real failures. All clients of a test write to one group at the same time. None
//! may lose an acknowledged write, and each has to be served again.

mod clients;
mod servers;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::{Duration, Instant};

use electrode_lab::{patience, slowness};

use super::{debian, programs};
use clients::{Client, Writer};
use servers::{Failure, Kind, Servers};

/// A client is served when it has so many more acknowledgements.
const SERVED: usize = 20;

/// For how long clients write at least after a failure. A replica notices a lost quorum within this time.
const OBSERVED: Duration = Duration::from_secs(3);

/// What a client saw of a failure.
#[derive(Clone, Copy, Debug)]
struct Outcome {
    /// The longest time without an acknowledgement; `None`: it wasn't served again.
    gap: Option<Duration>,
    lost: usize,
}

/// `None` without root.
fn run(kind: Kind, failure: Failure, clients: &[Client], wait: Duration) -> Option<Vec<Outcome>> {
    let mut servers = Servers::start(kind)?;
    let writers: Vec<Writer> = clients.iter().map(|it| it.start(&servers)).collect();
    for (writer, client) in writers.iter().zip(clients) {
        let is_served = writer.is_served_after(Instant::now(), patience());
        assert!(is_served, "{client:?} doesn't start: {}", writer.errors());
    }
    let since = servers.fail(failure);
    std::thread::sleep(OBSERVED * slowness());
    let (from, end) = (Instant::now(), Instant::now() + wait);
    let left = || end.saturating_duration_since(Instant::now());
    let served: Vec<bool> = (writers.iter().map(|it| it.is_served_after(from, left()))).collect();
    let outcome = |((writer, client), is_served): ((&Writer, &Client), bool)| {
        if !is_served {
            println!("{client:?} isn't served: {}", writer.errors());
        }
        let acknowledged = writer.acknowledged();
        let stored = servers.members(&format!("{client:?}"));
        let times: Vec<Instant> = acknowledged.iter().map(|it| it.1.max(since)).collect();
        let gap = times.windows(2).map(|two| two[1] - two[0]).max();
        Outcome {
            gap: gap.filter(|_| is_served),
            lost: acknowledged
                .iter()
                .filter(|it| !stored.contains(&it.0))
                .count(),
        }
    };
    Some(
        writers
            .iter()
            .zip(clients)
            .zip(served)
            .map(outcome)
            .collect(),
    )
}

fn holds(kind: Kind, failure: Failure, clients: &[Client]) {
    let outcomes = run(kind, failure, clients, patience());
    let outcomes: Vec<_> = clients.iter().zip(outcomes.into_iter().flatten()).collect();
    println!("{failure:?}: {outcomes:?}");
    assert!(
        outcomes
            .iter()
            .all(|(_, it)| it.gap.is_some() && it.lost == 0)
    );
}

#[test]
fn redis_rs_and_redis_py_leave_a_dead_a_cut_off_and_a_recovering_replica() {
    if debian::has(&[debian::REDIS_PY, debian::REDIS_CLI]) {
        for failure in [Failure::Kill, Failure::CutOff, Failure::Recovering] {
            holds(
                Kind::Ours,
                failure,
                &[Client::RedisRs, Client::DebianRedisPy],
            );
        }
    }
}

mod every_client {
    use super::*;

    #[test]
    fn is_served_after_every_failure_and_loses_no_write() {
        if programs::are_installed() {
            for failure in Failure::ALL {
                holds(Kind::Ours, failure, &Client::ALL);
            }
        }
    }

    #[test]
    fn with_tls_and_names_is_too() {
        if programs::are_installed() && debian::has(&[debian::OPENSSL]) {
            for failure in Failure::ALL {
                holds(Kind::OursWithTls, failure, &Client::WITH_TLS);
            }
        }
    }

    /// Writes a table to `target/client-gaps.md`.
    #[test]
    fn has_its_gaps_measured_beside_sentinel() {
        if !programs::are_installed() {
            return;
        }
        let mut cells = BTreeMap::<_, Vec<Outcome>>::new();
        let ours = Failure::ALL.map(|failure| (Kind::Ours, failure));
        let peers = [Failure::Kill, Failure::Stop, Failure::CutOff].map(|it| (Kind::Peer, it));
        let columns = [&ours[..], &peers].concat();
        for (kind, failure) in columns.repeat(3) {
            let Some(outcomes) = run(kind, failure, &Client::ALL, Duration::from_secs(10)) else {
                return;
            };
            for (client, outcome) in Client::ALL.into_iter().zip(outcomes) {
                assert!(
                    kind == Kind::Peer || outcome.lost == 0,
                    "{client:?}, {failure:?}"
                );
                cells
                    .entry((client, kind, failure))
                    .or_default()
                    .push(outcome);
            }
        }
        let mut table =
            format!("Median gaps in seconds with their ranges, and lost writes: {columns:?}\n");
        for client in Client::ALL {
            write!(table, "| {client:?} |").unwrap();
            for (kind, failure) in &columns {
                let rounds = cells.get_mut(&(client, *kind, *failure)).unwrap();
                rounds.sort_by_key(|it| it.gap.unwrap_or(Duration::MAX));
                let [least, median, most] = [0, 1, 2].map(|at| {
                    let gap = rounds[at].gap;
                    gap.map_or("over 13".into(), |it| format!("{:.1}", it.as_secs_f64()))
                });
                let gap = format!("{median} ({least}–{most})");
                rounds.sort_by_key(|it| it.lost);
                match rounds[1].lost {
                    0 => write!(table, " {gap} |").unwrap(),
                    lost => write!(table, " {gap}; {lost} lost |").unwrap(),
                }
            }
            table.push('\n');
        }
        std::fs::write(programs::installed().join("../../client-gaps.md"), table).unwrap();
    }
}

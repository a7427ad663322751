//! The latency of small writes beside a writer of large values.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use electrode_load::median;

use super::servers::{self, KEYS, Servers, Setup, Work};
use super::zones::NEAR;
use crate::Options;
use crate::measured::run_for;
use crate::table::{Cell, Table};

/// The large values' keys and bytes.
const LARGE: (usize, usize) = (32, 1_000_000);

/// The large writer's connections. One would wait for each reply, and miss its rate.
const CONNECTIONS: u32 = 4;

/// Lets the writers write at this rate in all, while `goes_on`. Returns the rate that they reached.
pub(super) fn at_rate(
    writers: Vec<impl FnMut() -> Result<()> + Send>,
    rate: f64,
    goes_on: impl Fn() -> bool + Sync,
) -> Result<f64> {
    let (begun, started) = (Instant::now(), AtomicU32::new(0));
    std::thread::scope(|scope| {
        let (started, goes_on) = (&started, &goes_on);
        let threads: Vec<_> = (writers.into_iter())
            .map(|mut write| {
                scope.spawn(move || {
                    while goes_on() {
                        let due = f64::from(started.fetch_add(1, Ordering::Relaxed)) / rate;
                        std::thread::sleep(
                            Duration::from_secs_f64(due).saturating_sub(begun.elapsed()),
                        );
                        write()?;
                    }
                    anyhow::Ok(())
                })
            })
            .collect();
        threads
            .into_iter()
            .try_for_each(|it| it.join().expect("a writer doesn't panic"))
    })?;
    Ok(f64::from(started.into_inner()) / begun.elapsed().as_secs_f64())
}

/// The median and the p99 of one small writer, and the rate that the large one reached.
fn beside(servers: &Servers, work: Work, rate: f64, length: Duration) -> Result<[f64; 3]> {
    let writers = (0..CONNECTIONS).map(|_| servers.writer(work, LARGE));
    let writers = writers.collect::<Result<Vec<_>>>()?;
    let (small, begun) = (servers.load(work, (1, 1), false, KEYS)?, Instant::now());
    let (reached, replies) = (
        at_rate(writers, rate, || begun.elapsed() < length)?,
        small.end()?,
    );
    let [half, most] = [500, 990].map(|it| replies.latency(it).as_secs_f64() * 1000.0);
    Ok([half, most, reached])
}

/// Both sides in turn. Both large writers aim at half of our peak rate.
pub(crate) fn measure(options: &Options) -> Result<Table> {
    let (rounds, seconds) = (options.rounds(3), options.seconds(2));
    let version = format!("The peer is {}.", servers::peer_version());
    let ours = Servers::ours_on(NEAR, options, Setup::Ours)?.filled(KEYS)?;
    let peer = Servers::peer_on(NEAR, Setup::Peer)?.context(version.clone())?;
    let peer = peer.filled(KEYS)?;
    let rate = run_for(ours.load_with(Work::Set, (8, 1), false, LARGE)?, seconds)?.rate() / 2.0;
    let mut samples = [const { Vec::new() }; 2];
    for _ in 0..rounds {
        samples[0].push(beside(&ours, Work::Set, rate, seconds)?);
        samples[1].push(beside(&peer, Work::SetAndWait, rate, seconds)?);
    }
    let rows = ["Electrode", "peer"]
        .into_iter()
        .zip(samples)
        .map(|(name, samples)| {
            let figure = |at: usize| {
                Cell::Number(
                    median(samples.iter().map(|it| it[at]).collect::<Vec<_>>()),
                    1,
                )
            };
            vec![Cell::text(name), figure(0), figure(1), figure(2)]
        });
    Ok(Table {
        setting: format!(
            "over 1 ms, one connection sets 64 bytes while {CONNECTIONS} others aim at {rate:.0} values of 1 MB a second; medians of {rounds} rounds"
        ),
        columns: vec!["side", "p50, ms", "p99, ms", "large SET/s"],
        rows: rows.collect(),
        notes: vec![version],
    })
}

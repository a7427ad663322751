//! A real Redis that follows a group: what it costs the group, and whether it keeps up.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use electrode_load::median;

use super::moving::{LOADS, table};
use super::servers::{KEYS, Servers, Setup, Work, peer_version};
use super::zones::NEAR;
use crate::Options;
use crate::table::{Cell, Table};

/// Writes a key at the group, and returns the time until the follower has it.
fn lag(ours: &Servers, follower: &Servers) -> Result<Duration> {
    let key = format!("marker:{}", std::time::UNIX_EPOCH.elapsed()?.as_nanos());
    ours.write([format!("SET {key} 1")].into_iter(), 1)?;
    let written = Instant::now();
    while follower.ask(0, &format!("EXISTS {key}"))? != ":1" {
        ensure!(
            written.elapsed().as_secs() < 60,
            "the follower doesn't catch up"
        );
        thread::sleep(Duration::from_millis(1));
    }
    Ok(written.elapsed())
}

/// The rate of SET with and without a follower at a backup, beside the peer's with and without one more replica.
pub(crate) fn measure(options: &Options) -> Result<Table> {
    let ours = Servers::ours_on(NEAR, options, Setup::Ours)?.filled(KEYS)?;
    let peer = Servers::peer_on(NEAR, Setup::Peer)?
        .map(|it| it.filled(KEYS))
        .transpose()?;
    let rounds = options.rounds(5);
    let run = |servers: &Servers, (pipeline, bytes), follows: bool| {
        let follower = follows.then(|| servers.source()).transpose()?;
        if let Some(follower) = &follower {
            let master = servers.addresses[usize::from(servers.setup == Setup::Ours)];
            follower.ask(0, &format!("REPLICAOF {} {}", master.ip(), master.port()))?;
            lag(servers, follower)?;
        }
        let load = servers.load_with(Work::Set, (50, pipeline), (KEYS, bytes))?;
        thread::sleep(options.seconds(3));
        let rate = load.end()?.rate() * pipeline as f64;
        let lag = follower.map(|it| lag(servers, &it)).transpose()?;
        anyhow::Ok((rate, lag.unwrap_or_default().as_secs_f64() * 1e3))
    };
    let mut rows = Vec::new();
    for (_, load) in (1..)
        .zip(LOADS)
        .filter(|it| options.row.is_empty() || options.row.contains(&it.0))
    {
        let mut samples: [Vec<(f64, f64)>; 4] = Default::default();
        for _ in 0..rounds {
            for (side, servers) in [&ours].into_iter().chain(&peer).enumerate() {
                for follows in [false, true] {
                    samples[2 * side + usize::from(follows)].push(run(servers, load, follows)?);
                }
            }
        }
        let rates = (samples.each_ref()).map(|it| it.iter().map(|it| it.0).collect::<Vec<_>>());
        let counts = [
            load.0 as f64,
            load.1 as f64,
            median(rates[0].clone()),
            median(rates[1].clone()),
        ];
        let mut row = counts.map(|it| Cell::whole(it.round())).to_vec();
        row.extend([
            Cell::ratio(&rates[1], &rates[0]),
            Cell::range(samples[1].iter().map(|it| it.1), 0),
        ]);
        row.push(match peer {
            Some(_) => Cell::ratio(&rates[3], &rates[2]),
            None => Cell::text("no peer"),
        });
        rows.push(row);
    }
    let setting = format!(
        "SET on 50 connections over 1 ms; the follower is {}; medians of {rounds} alternating rounds",
        peer_version()
    );
    let columns = [
        "pipeline",
        "value, bytes",
        "without",
        "with a follower",
        "ratio",
        "lag at the end, ms",
        "the peer's ratio",
    ];
    Ok(table(setting, &columns, rows))
}

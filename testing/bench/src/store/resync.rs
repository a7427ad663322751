//! How long a replica that lost everything takes to catch up, beside Valkey's full sync.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use electrode_vr::SplitMix64;

use super::servers::{self, KEYS, Servers, Setup, Work};
use super::zones::NEAR;
use crate::Options;
use crate::table::{Cell, Table};

/// Bytes of a value of the state.
const VALUE_BYTES: usize = 16 << 10;

/// Values in one command while the servers are filled.
const AT_ONCE: usize = 32;

/// The writers' connections and pipeline, and their keys and bytes of a value.
const WRITERS: ((usize, usize), (usize, usize)) = ((50, 1), (2048, 16 << 10));

/// Stores values that compress little.
pub(super) fn fill(servers: &Servers, mib: u32) -> Result<()> {
    let mut random = SplitMix64(1);
    let digits: String = (0..1 << 16)
        .map(|_| format!("{:016x}", random.next()))
        .collect();
    let mut value =
        || &digits[random.next() as usize % (digits.len() - VALUE_BYTES)..][..VALUE_BYTES];
    let mset = |first: usize| {
        let keys: Vec<String> = (first..first + AT_ONCE)
            .map(|it| format!("state:{it}"))
            .collect();
        let pairs = keys.iter().flat_map(|key| [key.as_str(), value()]);
        let words: Vec<&str> = ["MSET"].into_iter().chain(pairs).collect();
        // `write` ends each line.
        servers::command(&words).trim_end().to_owned()
    };
    let keys = ((mib as usize) << 20) / VALUE_BYTES;
    servers.write((0..keys).step_by(AT_ONCE).map(mset), 1)
}

/// The time, and the writes per second meanwhile.
fn resync(servers: &mut Servers, writers: Option<Work>) -> Result<(Duration, f64)> {
    let load = writers.map(|work| servers.load_with(work, WRITERS.0, WRITERS.1));
    let load = load.transpose()?;
    let begun = Instant::now();
    servers.resync()?;
    let took = begun.elapsed();
    let replies = load.map(|load| load.end()).transpose()?;
    Ok((took, replies.map_or(0.0, |it| it.rate())))
}

/// Both sides in turn when idle, and then ours beside writers.
pub(crate) fn measure(options: &Options) -> Result<Table> {
    let (rounds, version) = (
        options.rounds(3),
        format!("The peer is {}.", servers::peer_version()),
    );
    // Six copies of a large state may not fit, so a side starts only if one of its rows is wanted.
    let is_wanted = |row| options.row.is_empty() || options.row.contains(&row);
    let ours = (is_wanted(2) || is_wanted(3)).then(|| Servers::ours_on(NEAR, options, Setup::Ours));
    let peer = is_wanted(1).then(|| Servers::peer_on(NEAR, Setup::Peer)?.context(version.clone()));
    let mut sides = [None, None];
    for (side, servers) in sides.iter_mut().zip([peer, ours]) {
        if let Some(servers) = servers {
            fill(side.insert(servers?.filled(KEYS)?), options.state_mib)?;
        }
    }
    let mut samples = [const { Vec::new() }; 3];
    for _ in 0..rounds {
        for (at, (side, writers)) in [(0, None), (1, None), (1, Some(Work::Set))]
            .into_iter()
            .enumerate()
        {
            if let Some(servers) = sides[side].as_mut().filter(|_| is_wanted(at + 1)) {
                samples[at].push(resync(servers, writers)?);
            }
        }
        eprintln!("{:.1?}", samples.each_ref().map(|it| it.last()));
    }
    let names = ["peer", "Electrode", "Electrode beside writers"];
    let measured = names.into_iter().zip(samples).filter(|it| !it.1.is_empty());
    let rows = measured.map(|(name, samples)| {
        let (times, rates): (Vec<_>, Vec<_>) = samples.into_iter().unzip();
        let seconds = Cell::range(times.iter().map(Duration::as_secs_f64), 1);
        vec![Cell::text(name), seconds, Cell::range(rates, 0)]
    });
    Ok(Table {
        setting: format!(
            "{} MiB in values of {VALUE_BYTES} bytes over 1 ms; the writers are 50 connections with values of 16 KiB; medians of {rounds} rounds",
            options.state_mib
        ),
        columns: vec!["side", "caught up after, s", "SET/s meanwhile"],
        rows: rows.collect(),
        notes: vec![version],
    })
}

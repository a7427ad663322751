//! The cost of much state: a small and a large one in turn. Clients overwrite values at random; then
//! a replica that lost everything comes back while they go on.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use electrode_load::{Load, median};
use electrode_store::{KvOp, KvTxn};
use electrode_vr::SplitMix64;

use crate::Options;
use crate::measured::{Measured, REPLICAS, Rounds, run_for};
use crate::table::{Cell, Table};

/// Bytes of a value.
const VALUE: usize = 1024;
/// Values that one request stores while the store is being filled.
const AT_ONCE: u64 = 24;
/// Requests in flight while the store is being filled.
const FILLING: usize = 32;
/// Clients that are measured.
const CLIENTS: usize = 8;
/// The small state, in MiB.
const SMALL: u32 = 1;

/// One group, and its outcome.
struct Setting {
    state_mib: u32,
    measured: Measured,
    steady: Rounds,
    slow: Vec<Duration>,
    changes: u64,
    back: Vec<Duration>,
    /// The load while that replica came back.
    meanwhile: Rounds,
}

/// A row for each size.
pub(crate) fn measure(options: &Options) -> Result<Table> {
    let (rounds, seconds) = (options.rounds(3), options.seconds(5));
    let mut settings = Vec::new();
    for state_mib in [SMALL, options.state_mib] {
        let measured = Measured::start(&options.launch("all")?)?;
        let begun = Instant::now();
        fill(&measured, keys(state_mib)).context("filling the store")?;
        eprintln!("{state_mib} MiB in {:.1} s", begun.elapsed().as_secs_f64());
        settings.push(Setting {
            state_mib,
            measured,
            steady: Rounds::default(),
            slow: Vec::new(),
            changes: 0,
            back: Vec::new(),
            meanwhile: Rounds::default(),
        });
    }
    for _ in 0..rounds {
        for setting in &mut settings {
            setting.measure(seconds)?;
        }
    }
    let rows = settings.into_iter().map(Setting::row);
    Ok(Table {
        setting: format!(
            "{REPLICAS} replicas in memory, accelerated; {CLIENTS} clients overwrite values of {VALUE} bytes at random"
        ),
        columns: vec![
            "state, MiB",
            "puts/s",
            "p99, ms",
            "longest gap, ms",
            "view changes",
            "memory, MiB",
            "back after, s",
            "MB/s",
            "puts/s meanwhile",
        ],
        rows: rows.collect::<Result<_>>()?,
        notes: Vec::new(),
    })
}

fn keys(state_mib: u32) -> u64 {
    u64::from(state_mib) * (1 << 20) / VALUE as u64
}

fn key(number: u64) -> Vec<u8> {
    format!("key-{number:09}").into_bytes()
}

/// Stores a value under each key.
fn fill(measured: &Measured, keys: u64) -> Result<()> {
    let (client, value) = (measured.connect()?, &[7; VALUE]);
    let mut in_flight = VecDeque::new();
    for first in (0..keys).step_by(AT_ONCE as usize) {
        let names: Vec<Vec<u8>> = (first..keys.min(first + AT_ONCE)).map(key).collect();
        let op = KvTxn {
            success: names.iter().map(|key| KvOp::Put { key, value }).collect(),
            ..KvTxn::default()
        };
        in_flight.push_back(client.request(op.encode()));
        let oldest = in_flight.drain(..in_flight.len().saturating_sub(FILLING - 1));
        oldest.map(smol::block_on).try_for_each(|it| it.map(drop))?;
    }
    let mut last = in_flight.into_iter().map(smol::block_on);
    Ok(last.try_for_each(|it| it.map(drop))?)
}

impl Setting {
    fn measure(&mut self, length: Duration) -> Result<()> {
        self.measured.wait()?;
        let before = self.measured.view_changes();
        let replies = run_for(self.load()?, length)?;
        self.steady.add(&replies);
        self.slow.push(replies.latency(990));

        let load = self.load()?;
        let lost = (self.measured.wait()? + 1) % REPLICAS;
        self.measured.group.kill(lost)?;
        let begun = Instant::now();
        self.measured.revive(lost)?;
        self.back.push(begun.elapsed());
        self.meanwhile.add(&load.end()?);
        self.changes += self.measured.view_changes() - before;
        eprintln!(
            "{} MiB: {:.0} puts/s, back after {:.1} s",
            self.state_mib,
            replies.rate(),
            self.back.last().copied().unwrap_or_default().as_secs_f64()
        );
        Ok(())
    }

    fn load(&self) -> Result<Load> {
        let count = keys(self.state_mib);
        self.measured.load_of(CLIENTS, |number| {
            let mut random = SplitMix64(number as u64);
            move || {
                let (key, value) = (key(random.next() % count), [8; VALUE]);
                let (key, value) = (&key[..], &value[..]);
                KvOp::Put { key, value }.encode()
            }
        })
    }

    fn row(self) -> Result<Vec<Cell>> {
        let pid = self.measured.pid(self.measured.wait()?)?;
        let back = median(self.back).as_secs_f64();
        let bytes = f64::from(self.state_mib) * f64::from(1 << 20);
        Ok(vec![
            Cell::whole(self.state_mib),
            Cell::whole(self.steady.rate().round()),
            Cell::Number(median(self.slow).as_secs_f64() * 1000.0, 1),
            Cell::ms(self.steady.gap.max(self.meanwhile.gap)),
            Cell::whole(self.changes as f64),
            Cell::whole(f64::from(resident_mib(pid)?)),
            Cell::Number(back, 1),
            Cell::Number(bytes / back / 1e6, 0),
            Cell::whole(self.meanwhile.rate().round()),
        ])
    }
}

/// The memory that a process has, in MiB.
///
/// # Errors
/// There is no such process.
pub fn resident_mib(pid: u32) -> Result<u32> {
    Ok(u32::try_from(resident_kib(pid)? / 1024)?)
}

pub(crate) fn resident_kib(pid: u32) -> Result<u64> {
    let path = format!("/proc/{pid}/status");
    let text = std::fs::read_to_string(&path).with_context(|| path.clone())?;
    let line = text.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
    kib.with_context(|| format!("{path} has no VmRSS"))
}

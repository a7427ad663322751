//! The cost of much state: a small and a large one in turn. Clients overwrite values at random; then
//! a replica that lost everything comes back while they go on.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use electrode_apps::{KvOp, KvTxn};
use electrode_client::{Client, Options as Connection};
use electrode_sim::Random;

use super::load::Load;
use super::measured::{Measured, REPLICAS};
use super::table::{Cell, Table};
use super::{Options, median};
use crate::group::Start;
use crate::plan::Durability;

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
    rates: Vec<f64>,
    longest: Duration,
    slow: Vec<Duration>,
    changes: u64,
    back: Vec<Duration>,
    /// Puts per second while that replica came back.
    meanwhile: Vec<f64>,
}

/// A row for each size.
pub(super) fn measure(options: &Options) -> Result<Table> {
    let (rounds, seconds) = (options.rounds(3), options.seconds(5));
    let mut settings = Vec::new();
    for state_mib in [SMALL, options.state_mib] {
        let start = Start {
            programs: "all",
            ..Start::PLAIN
        };
        let measured = Measured::start(&options.binary()?, Durability::Memory, start)?;
        let begun = Instant::now();
        fill(&measured, keys(state_mib))?;
        eprintln!("{state_mib} MiB in {:.1} s", begun.elapsed().as_secs_f64());
        settings.push(Setting {
            state_mib,
            measured,
            rates: Vec::new(),
            longest: Duration::ZERO,
            slow: Vec::new(),
            changes: 0,
            back: Vec::new(),
            meanwhile: Vec::new(),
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
    let connection = Connection {
        deadline: Duration::from_secs(30),
        ..Connection::new(measured.group.addresses.clone())
    };
    let client = (measured.client).in_namespace(|| Client::connect(connection))??;
    let next = Arc::new(AtomicU64::new(0));
    let failed = Arc::new(Mutex::new(None));
    let one = |_| {
        let (client, next, failed) = (client.clone(), Arc::clone(&next), Arc::clone(&failed));
        async move {
            loop {
                let first = next.fetch_add(AT_ONCE, Ordering::Relaxed);
                if first >= keys {
                    return;
                }
                let names: Vec<Vec<u8>> = (first..keys.min(first + AT_ONCE)).map(key).collect();
                let value = [7; VALUE];
                let puts = names.iter().map(|key| KvOp::Put { key, value: &value });
                let op = KvTxn {
                    compares: Vec::new(),
                    success: puts.collect(),
                    failure: Vec::new(),
                };
                if let Err(error) = client.request(op.encode()).await {
                    *failed.lock().unwrap_or_else(PoisonError::into_inner) = Some(error);
                    return;
                }
            }
        }
    };
    let executor = smol::Executor::new();
    let tasks: Vec<_> = (0..FILLING).map(|of| executor.spawn(one(of))).collect();
    smol::block_on(executor.run(async {
        for task in tasks {
            task.await;
        }
    }));
    let failed = failed.lock().unwrap_or_else(PoisonError::into_inner).take();
    failed.map_or(Ok(()), |error| Err(error).context("filling the store"))
}

impl Setting {
    fn measure(&mut self, length: Duration) -> Result<()> {
        self.measured.wait()?;
        let before = self.measured.view_changes();
        let load = self.load()?;
        thread::sleep(length);
        let answers = load.end()?;
        self.rates.push(answers.rate());
        self.longest = self.longest.max(answers.longest_gap(Duration::ZERO));
        self.slow.push(answers.quantile(990));

        let load = self.load()?;
        let lost = (self.measured.primary()? + 1) % REPLICAS;
        self.measured.kill(lost)?;
        let begun = Instant::now();
        self.measured.revive(lost)?;
        self.back.push(begun.elapsed());
        let answers = load.end()?;
        self.meanwhile.push(answers.rate());
        self.longest = self.longest.max(answers.longest_gap(Duration::ZERO));
        self.changes += self.measured.view_changes() - before;
        eprintln!(
            "{} MiB: {:.0} puts/s, back after {:.1} s",
            self.state_mib,
            self.rates.last().copied().unwrap_or_default(),
            self.back.last().copied().unwrap_or_default().as_secs_f64()
        );
        Ok(())
    }

    fn load(&self) -> Result<Load> {
        let count = keys(self.state_mib);
        let Measured { client, group, .. } = &self.measured;
        Load::of_ops(client, &group.addresses, CLIENTS, |number| {
            let mut random = Random::new(number as u64);
            move || {
                let (key, value) = (key(random.below(count)), [8; VALUE]);
                let (key, value) = (&key[..], &value[..]);
                KvOp::Put { key, value }.encode()
            }
        })
    }

    fn row(mut self) -> Result<Vec<Cell>> {
        let primary = self.measured.primary()?;
        let pid = self.measured.group.pid(primary).context("it runs")?;
        self.slow.sort_unstable();
        self.back.sort_unstable();
        let middle = |of: &[Duration]| of.get(of.len() / 2).copied().unwrap_or_default();
        let back = middle(&self.back).as_secs_f64();
        let bytes = f64::from(self.state_mib) * f64::from(1 << 20);
        Ok(vec![
            Cell::whole(self.state_mib),
            Cell::whole(median(&mut self.rates).round()),
            Cell::Number(middle(&self.slow).as_secs_f64() * 1000.0, 1),
            Cell::ms(self.longest),
            Cell::whole(self.changes as f64),
            Cell::whole(f64::from(resident_mib(pid)?)),
            Cell::Number(back, 1),
            Cell::Number(bytes / back / 1e6, 0),
            Cell::whole(median(&mut self.meanwhile).round()),
        ])
    }
}

/// The memory that a process has, in MiB.
fn resident_mib(pid: u32) -> Result<u32> {
    let path = format!("/proc/{pid}/status");
    let text = std::fs::read_to_string(&path).with_context(|| path.clone())?;
    let line = text.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<u32>().ok());
    ensure!(kib.is_some(), "{path} has no VmRSS");
    Ok(kib.unwrap_or_default() / 1024)
}

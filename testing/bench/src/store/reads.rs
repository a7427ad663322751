//! Reads at a backup under its lease, beside a replica of Valkey, and what the leases cost writes.

use std::io::{BufRead as _, BufReader, Write as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use electrode_load::{Load, Replies};
use electrode_vr::SplitMix64;
use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::unistd::Pid;
use rustix::process::setpriority_process;

use super::connections::{Connections, Steps};
use super::servers::{self, KEYS, MANY_KEYS, Servers, Setup, VALUE_BYTES, Work, command, key};
use crate::Options;
use crate::measured::run_for;
use crate::network::{Link, Zones};
use crate::table::{Cell, Table};

/// The round trips, in milliseconds.
const ROUND_TRIPS: [u64; 2] = [1, 10];

/// So many reads come with each write.
const READS_PER_WRITE: u64 = 19;

/// How keys are drawn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Keys {
    Uniform,
    /// Zipf's law with the exponent 1: the first of 2 million keys has 5 % of the commands.
    Skewed,
}

/// A name, our figure, and the one to compare it with.
type Row = (String, Vec<f64>, Vec<f64>);

impl Keys {
    fn draw(self, random: &mut SplitMix64) -> String {
        let number = match self {
            Keys::Uniform => random.next() as usize % MANY_KEYS,
            Keys::Skewed => {
                (MANY_KEYS as f64).powf(random.next() as f64 / u64::MAX as f64) as usize - 1
            }
        };
        key(number.min(MANY_KEYS - 1), MANY_KEYS)
    }

    fn gets(self) -> Steps {
        let mut random = SplitMix64(1);
        let get = |_| command(&["GET", &self.draw(&mut random)]);
        Steps {
            commands: (0..MANY_KEYS).map(get).collect(),
            answers: Work::Get.steps(1, (1, VALUE_BYTES)).answers,
        }
    }
}

/// Starts connections to one server, on its own host. Returns their load, and the count of their replies.
fn load_at(
    servers: &Servers,
    server: usize,
    count: usize,
    steps: Steps,
) -> Result<(Load, Arc<AtomicU64>)> {
    let streams = (0..count).map(|_| servers.open_beside(server));
    let connections = Connections::new(streams.collect::<Result<_>>()?, steps)?;
    let (mut load, answered) = (Load::default(), Arc::clone(&connections.answered));
    load.add(Box::new(connections))?;
    Ok((load, answered))
}

/// Does `work` while `beside` runs again and again on another thread.
fn while_repeating<T>(
    mut beside: impl FnMut() -> Result<()> + Send,
    work: impl FnOnce() -> Result<T>,
) -> Result<T> {
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        let other = scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                beside()?;
            }
            anyhow::Ok(())
        });
        let result = work();
        is_done.store(true, Ordering::Relaxed);
        other.join().expect("it doesn't panic").and(result)
    })
}

/// GETs at a backup per second, and per second of its CPU time. With `writes`, the primary gets its share of SETs in a
/// pipeline every millisecond.
fn read_rate(
    servers: &Servers,
    (count, gets): (usize, &Steps),
    writes: Option<Keys>,
    length: Duration,
) -> Result<[f64; 2]> {
    let mut writer = BufReader::new(servers.open_primary()?);
    let backup = [servers.process_ids()?[1]];
    let before = servers::cpu_time(&backup)?;
    let (load, reads) = load_at(servers, 1, count, gets.clone())?;
    let measure = || {
        let rate = run_for(load, length)?.rate();
        let seconds = (servers::cpu_time(&backup)? - before) as f64 / 1e9;
        Ok([rate, reads.load(Ordering::Relaxed) as f64 / seconds])
    };
    let Some(keys) = writes else {
        return measure();
    };
    let (mut random, mut written, value) = (SplitMix64(2), 0, "v".repeat(VALUE_BYTES));
    let (mut requests, replies) = (writer.get_ref().try_clone()?, &mut writer);
    let mut open = 0;
    let write = || {
        thread::sleep(Duration::from_millis(1));
        let due = reads.load(Ordering::Relaxed) / READS_PER_WRITE - written;
        let set = |_| command(&["SET", &keys.draw(&mut random), &value]);
        requests.write_all((0..due).map(set).collect::<String>().as_bytes())?;
        (written, open) = (written + due, open + due);
        // It waits only for replies that are long due.
        while open > 1000 {
            let reply = replies.lines().next().context("the server has closed")??;
            ensure!(reply == "+OK", "the reply is {reply}");
            open -= 1;
        }
        Ok(())
    };
    while_repeating(write, measure)
}

/// Does `work` while both backups have a reader, and so a lease.
fn with_holders<T>(
    servers: &mut Servers,
    work: impl FnOnce(&mut Servers) -> Result<T>,
) -> Result<T> {
    let mut readers = [servers.open_beside(1)?, servers.open_beside(2)?];
    let read = || {
        for reader in &mut readers {
            // One of them may have been killed.
            let _ = reader.write_all(b"EXISTS counter\r\n");
        }
        thread::sleep(Duration::from_millis(100));
        Ok(())
    };
    while_repeating(read, || {
        thread::sleep(Duration::from_millis(300));
        let status = servers.electrode(&["status", "--json"])?.output()?.stdout;
        let status: serde_json::Value = serde_json::from_slice(&status)?;
        let replicas = status["replicas"].as_array().into_iter().flatten();
        let holders = replicas.filter(|it| it["holds_lease"] == true).count();
        ensure!(holders == 3, "{holders} replicas hold a lease");
        work(servers)
    })
}

/// One connection's SETs at a server, while `meanwhile` runs.
fn writes_at(
    servers: &mut Servers,
    server: usize,
    meanwhile: impl FnOnce(&mut Servers) -> Result<()>,
) -> Result<Replies> {
    let (load, _) = load_at(servers, server, 1, Work::Set.steps(1, (KEYS, VALUE_BYTES)))?;
    meanwhile(servers)?;
    load.end()
}

/// Each figure's values in so many rounds.
fn repeat<const N: usize>(
    rounds: usize,
    mut round: impl FnMut() -> Result<[f64; N]>,
) -> Result<[Vec<f64>; N]> {
    let all = (0..rounds).map(|_| round()).collect::<Result<Vec<_>>>()?;
    Ok(std::array::from_fn(|at| {
        all.iter().map(|it| it[at]).collect()
    }))
}

fn reads(link: Link, options: &Options) -> Result<Vec<Row>> {
    let peer = Servers::peer_on(link, Setup::Peer)?.with_context(servers::peer_version)?;
    let ours = Servers::ours_on(link, options, Setup::OursWithBackupLeases)?;
    let sides = [ours.filled(MANY_KEYS)?, peer.filled(MANY_KEYS)?];
    let (uniform, skewed) = (Keys::Uniform.gets(), Keys::Skewed.gets());
    let loads = [
        ("GET, 1 connection", (1, &uniform), None),
        ("GET, 50 connections", (50, &uniform), None),
        (
            "the same beside 5 % of writes",
            (50, &uniform),
            Some(Keys::Uniform),
        ),
        (
            "the same with skewed keys",
            (50, &skewed),
            Some(Keys::Skewed),
        ),
    ];
    let mut rows = Vec::new();
    // Each round has all loads, so that they can be compared with each other too.
    let figures = repeat(options.rounds(5), || {
        let mut figures = [0.0; 16];
        let runs = loads
            .iter()
            .flat_map(|load| sides.each_ref().map(|side| (load, side)));
        for (figures, ((_, gets, writes), side)) in figures.as_chunks_mut().0.iter_mut().zip(runs) {
            *figures = read_rate(side, *gets, *writes, options.seconds(1))?;
        }
        Ok(figures)
    })?;
    for ((name, ..), figures) in loads.iter().zip(figures.as_chunks().0) {
        let [ours, our_cpu, peer, peer_cpu] = figures.clone();
        rows.push((format!("{name}: per second, beside Valkey"), ours, peer));
        rows.push(("per second of the backup's CPU".into(), our_cpu, peer_cpu));
    }
    Ok(rows)
}

/// Does `work` beside a busy loop on one CPU. A victim's main thread gets only that CPU, and the lowest priority.
fn starving<T>(victim: Option<u32>, work: impl FnOnce() -> Result<T>) -> Result<T> {
    let (own, mut one) = (Pid::from_raw(0), CpuSet::new());
    let all = sched_getaffinity(own)?;
    let first = (0..CpuSet::count()).find(|cpu| all.is_set(*cpu) == Ok(true));
    one.set(first.context("no CPU is allowed")?)?;
    let place = |cpus: &CpuSet, priority| {
        victim
            .map(u32::cast_signed)
            .into_iter()
            .try_for_each(|pid| {
                sched_setaffinity(Pid::from_raw(pid), cpus)?;
                anyhow::Ok(setpriority_process(
                    rustix::process::Pid::from_raw(pid),
                    priority,
                )?)
            })
    };
    place(&one, 19)?;
    let result = while_repeating(|| Ok(sched_setaffinity(own, &one)?), work);
    place(&all, 0).and(result)
}

fn writes(link: Link, options: &Options) -> Result<Vec<Row>> {
    let mut servers = Servers::ours_on(link, options, Setup::OursWithBackupLeases)?.filled(KEYS)?;
    let length = options.seconds(2);
    let latency = |servers: &mut Servers, stops: bool| {
        let replies = writes_at(servers, 0, |servers| {
            let (group, holder) = (&servers.measured()?.group, servers.replica_of(2)?);
            // It is stopped for less than its lease lasts, so writes always depend on it.
            for _ in 0..length.as_millis() / 25 {
                stops.then(|| group.pause(holder)).transpose()?;
                thread::sleep(Duration::from_millis(20));
                stops.then(|| group.resume(holder)).transpose()?;
                thread::sleep(Duration::from_millis(5));
            }
            Ok(())
        })?;
        anyhow::Ok(replies.latency(500).as_secs_f64() * 1e6)
    };
    let victim = servers.process_ids()?[2];
    let [none, busy, healthy, stopped, starved] = repeat(options.rounds(3), || {
        // The leases of the last round end.
        thread::sleep(Duration::from_millis(2200));
        let none = latency(&mut servers, false)?;
        let busy = starving(None, || latency(&mut servers, false))?;
        with_holders(&mut servers, |it| {
            let (healthy, stopped) = (latency(it, false)?, latency(it, true)?);
            let starved = starving(Some(victim), || latency(it, false))?;
            Ok([none, busy, healthy, stopped, starved])
        })
    })?;
    Ok(vec![
        (
            "median SET with two holders: µs, beside none".into(),
            healthy,
            none.clone(),
        ),
        (
            "the same while one is stopped for 20 ms in 25".into(),
            stopped,
            none,
        ),
        (
            "the same while a busy loop starves one".into(),
            starved,
            busy,
        ),
    ])
}

fn deaths(link: Link, options: &Options) -> Result<Vec<Row>> {
    let pause = |setup, victim: usize| {
        let mut servers = Servers::ours_on(link, options, setup)?.filled(KEYS)?;
        let kill = |servers: &mut Servers| {
            thread::sleep(Duration::from_millis(200));
            servers.kill(victim)?;
            thread::sleep(Duration::from_millis(800));
            Ok(())
        };
        let write = |it: &mut Servers| writes_at(it, usize::from(victim == 0), kill);
        let replies = match setup {
            Setup::Ours => write(&mut servers)?,
            _ => with_holders(&mut servers, write)?,
        };
        anyhow::Ok(replies.longest_gap().as_secs_f64() * 1e3)
    };
    let row = |(victim, name)| {
        let round = || {
            Ok([
                pause(Setup::OursWithBackupLeases, victim)?,
                pause(Setup::Ours, victim)?,
            ])
        };
        let [leased, plain] = repeat(options.rounds(3), round)?;
        Ok((
            format!("pause of writes at the death of {name}: ms, beside no leases"),
            leased,
            plain,
        ))
    };
    [(2, "a holder"), (0, "the primary")]
        .into_iter()
        .map(row)
        .collect()
}

/// `--row` counts reads, writes and deaths over the first link, and then over the second.
pub(crate) fn measure(options: &Options) -> Result<Table> {
    let parts = ROUND_TRIPS.map(|ms| [reads, writes, deaths].map(|part| (ms, part)));
    let parts = parts.as_flattened();
    if let Some(row) = options
        .row
        .iter()
        .find(|it| !(1..=parts.len()).contains(it))
    {
        bail!("--row {row}: from 1 to {}", parts.len());
    }
    let mut rows = Vec::new();
    for (number, (ms, part)) in (1..).zip(parts) {
        if !options.row.is_empty() && !options.row.contains(&number) {
            continue;
        }
        let link = Link::Zones(Zones {
            round_trip: Duration::from_millis(*ms),
            mtu: 1500,
            loss: 0,
        });
        for (name, ours, other) in part(link, options)? {
            let ratio = Cell::ratio(&ours, &other);
            let [ours, other] = [ours, other].map(|rounds| Cell::range(rounds, 0));
            eprintln!("{ms} ms, {name}: {ours} / {other} = {ratio}");
            let (name, link) = (Cell::text(name), Cell::text(format!("{ms} ms")));
            rows.push(vec![name, link, ours, other, ratio]);
        }
    }
    Ok(Table {
        setting: format!(
            "3 replicas with --backup-leases; readers on a backup's host, with {MANY_KEYS} keys; medians of {} rounds for reads and {} for the rest, in turn",
            options.rounds(5),
            options.rounds(3)
        ),
        columns: vec!["figure", "link", "Electrode", "other", "ratio"],
        rows,
        notes: vec![format!("The peer is {}.", servers::peer_version())],
    })
}

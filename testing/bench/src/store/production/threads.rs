//! What bounds the rate on a machine with many cores: the CPU time that the replica's own thread takes for a command.

use anyhow::{Context as _, Result};
use electrode_load::median;

use super::Variant;
use super::side::{Files, Side};
use crate::Options;
use crate::measured::run_for;
use crate::network::Link;
use crate::store::servers::{VALUE_BYTES, Work, cpu_time, peer_version};
use crate::table::{Cell, Table};

const KEYS: usize = 100_000;

/// Command, connections and pipeline.
const ROWS: [(Work, usize, usize); 4] = [
    (Work::Get, 200, 1),
    (Work::Set, 200, 1),
    (Work::Get, 1, 1),
    (Work::Get, 50, 16),
];

/// The rounds of one side: commands per second, and microseconds for a command.
#[derive(Clone, Default)]
struct Rounds {
    rates: Vec<f64>,
    first_thread: Vec<f64>,
    all_threads: Vec<f64>,
}

/// The nanoseconds of CPU time of a process's first thread, and of all.
fn times(pid: u32) -> Result<[u64; 2]> {
    let path = format!("/proc/{pid}/schedstat");
    let text = std::fs::read_to_string(&path).with_context(|| path.clone())?;
    let first = text.split(' ').next().unwrap_or_default().parse()?;
    Ok([first, cpu_time(&[pid])?])
}

fn measure_variant(options: &Options, (name, variant): (&str, Variant)) -> Result<Vec<Vec<Cell>>> {
    let mut files = Files::make(variant)?;
    let ours = |files: &Files| Side::ours(options, files, Link::Veth, ("auto", None));
    let without = ours(&files)?;
    files.add_flag(&format!("--io-threads={}", options.io_threads));
    let sides = [
        without,
        ours(&files)?,
        Side::peer(&files, Link::Veth, false)?,
    ];
    sides.iter().try_for_each(|side| side.fill(KEYS))?;
    let mut table = Vec::new();
    for (number, (work, connections, pipeline)) in (1..).zip(ROWS) {
        if !options.row.is_empty() && !options.row.contains(&number) {
            continue;
        }
        let steps = work.steps(pipeline, (KEYS, VALUE_BYTES));
        let mut rounds: [Rounds; 3] = Default::default();
        for _ in 0..options.rounds(5) {
            for (side, rounds) in sides.iter().zip(&mut rounds) {
                let pid = side.process_id()?;
                let load = side.load(connections, steps.clone())?;
                let before = times(pid)?;
                let replies = run_for(load, options.seconds(1))?;
                let after = times(pid)?;
                let commands = (replies.count() * pipeline) as f64;
                let micros = |at: usize| (after[at] - before[at]) as f64 / 1000.0 / commands;
                rounds.rates.push(replies.rate() * pipeline as f64);
                rounds.first_thread.push(micros(0));
                rounds.all_threads.push(micros(1));
            }
        }
        let [without, with, peer] = &rounds;
        let mut cells = Vec::from([name, work.name()].map(Cell::text));
        cells.push(Cell::text(format!("{connections} x {pipeline}")));
        cells.extend(
            rounds
                .iter()
                .map(|side| Cell::text(format!("{:.1}", median(side.first_thread.clone())))),
        );
        cells.extend([
            Cell::ratio(&with.first_thread, &peer.first_thread),
            Cell::ratio(&with.all_threads, &without.all_threads),
            Cell::ratio(&with.rates, &without.rates),
            Cell::ratio(&with.rates, &peer.rates),
        ]);
        table.push(cells);
    }
    Ok(table)
}

pub(crate) fn measure(options: &Options) -> Result<Table> {
    let mut rows = Vec::new();
    for variant in super::wanted_variants(options)? {
        if matches!(variant.1, Variant::Plain | Variant::Tls) {
            rows.extend(measure_variant(options, variant)?);
        }
    }
    Ok(Table {
        setting: format!(
            "the flags of production.md, adaptive durability and read leases on veth, without and with --io-threads {}; the peer has one thread, and neither WAIT nor an \
             AOF; µs of the primary's own thread for a command; medians of {} rounds of {} s, in turn",
            options.io_threads,
            options.rounds(5),
            options.seconds(1).as_secs()
        ),
        columns: vec![
            "variant",
            "command",
            "load",
            "without",
            "with",
            "peer",
            "with, to the peer",
            "all threads, to without",
            "rate, to without",
            "rate, to the peer",
        ],
        rows,
        notes: vec![format!("The peer is {}.", peer_version())],
    })
}

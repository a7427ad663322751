//! What the fast path gains: the same binary with it and without it, in turn.
//!
//! On veth the backups' programs run inside the primary's system calls. Behind the delay line they don't, so the
//! primary's CPU time is its own there.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use electrode_load::bench::BenchReport;
use electrode_load::median;

use super::servers::{KEYS, Servers, Setup, Work, cpu_time};
use super::zones::{DATA_BYTES, measure_sides};
use crate::Options;
use crate::measured::Measured;
use crate::network::{Link, Network, Zones};
use crate::table::{Cell, Table};

/// The link within a data centre.
const RACKS: Link = Link::Zones(Zones {
    round_trip: Duration::from_micros(200),
    mtu: 1500,
    loss: 0,
});

#[derive(Clone, Copy, Debug)]
enum Load {
    /// Connections, commands that each sends at once, and bytes of a value.
    Set(usize, usize, usize),
    /// So many native clients of one process.
    Echo(usize),
}

/// Loads, and numbers of replicas.
const ROWS: [(Load, usize); 14] = [
    (Load::Set(1, 1, 64), 3),
    (Load::Set(50, 1, 64), 3),
    (Load::Set(50, 1, 64), 5),
    (Load::Set(50, 1, 1024), 3),
    (Load::Set(1, 1, 4096), 3),
    (Load::Set(50, 1, 4096), 3),
    (Load::Set(1, 1, 9000), 3),
    (Load::Set(50, 1, 16_384), 3),
    (Load::Set(50, 16, 64), 3),
    (Load::Set(50, 16, 64), 5),
    (Load::Echo(32), 3),
    (Load::Echo(32), 5),
    (Load::Echo(32), 7),
    (Load::Echo(256), 3),
];

/// The rate and the primary's CPU time in microseconds, without the fast path and with it.
type Figures = Vec<[f64; 2]>;

fn of_sets(
    options: &Options,
    networks: [Network; 2],
    shape: (usize, usize, usize),
) -> Result<Figures> {
    let keys = KEYS.min(DATA_BYTES / shape.2);
    let start = |(network, setup)| Servers::ours_in(network, options, setup)?.filled(KEYS);
    let setups = networks.into_iter().zip([Setup::OursPlain, Setup::Ours]);
    let all: Vec<Servers> = setups.map(start).collect::<Result<_>>()?;
    let sides: Vec<_> = all.iter().map(|it| (it, Work::Set, keys)).collect();
    measure_sides(&sides, shape, options.rounds(7), options.seconds(1))
}

fn of_echoes(options: &Options, networks: [Network; 2], clients: usize) -> Result<Figures> {
    let mut sides = Vec::new();
    for (network, programs) in networks.into_iter().zip(["none", "all"]) {
        let launch = options.launch(programs)?.with(&["--app", "null"]);
        sides.push((Measured::within(network, &launch, false)?, Vec::new()));
    }
    let seconds = options.seconds(1).as_secs();
    let words = format!("bench --op echo --json --clients {clients} --seconds {seconds}");
    for _ in 0..options.rounds(7) {
        for (measured, samples) in &mut sides {
            let (group, pid) = (&measured.group, measured.pid(measured.wait()?)?);
            let mut command = group.client.command(&group.launch(0).binary);
            command.args(words.split(' '));
            let before = cpu_time(&[pid])?;
            let output = command.env("ELECTRODE_CONFIG", group.config()).output()?;
            let micros = cpu_time(&[pid])?.saturating_sub(before) as f64 / 1000.0;
            let said = output.stderr.escape_ascii();
            ensure!(output.status.success(), "electrode {words}: {said}");
            let report: BenchReport = serde_json::from_slice(&output.stdout)?;
            samples.push([report.requests_per_s, micros / report.requests as f64]);
        }
    }
    let medians = |samples: &[[f64; 2]]| [0, 1].map(|at| median(samples.iter().map(|it| it[at])));
    Ok(sides.iter().map(|side| medians(&side.1)).collect())
}

/// A row for each load.
pub(crate) fn measure(options: &Options) -> Result<Table> {
    if let Some(row) = options.row.iter().find(|it| !(1..=ROWS.len()).contains(it)) {
        bail!("--row {row}: from 1 to {}", ROWS.len());
    }
    let is_wanted = |number: &usize| options.row.is_empty() || options.row.contains(number);
    // Only XDP needs the veth pairs that lose their offloads.
    let veth = match options.hook.as_deref() {
        Some("tc") => Link::Veth,
        _ => Link::Lan,
    };
    let mut rows = Vec::new();
    for (_, (load, replicas)) in (1..).zip(ROWS).filter(|(number, _)| is_wanted(number)) {
        let name = match load {
            Load::Set(connections, pipeline, bytes) => {
                format!("SET, {connections} x {pipeline}, {bytes} bytes")
            }
            Load::Echo(clients) => format!("echo, {clients} clients"),
        };
        let ratios = |plain, accelerated| {
            let networks = [
                Network::of(plain, replicas)?,
                Network::of(accelerated, replicas)?,
            ];
            let figures = match load {
                Load::Set(connections, pipeline, bytes) => {
                    of_sets(options, networks, (connections, pipeline, bytes))?
                }
                Load::Echo(clients) => of_echoes(options, networks, clients)?,
            };
            anyhow::Ok([0, 1].map(|at| figures[1][at] / figures[0][at]))
        };
        let ([on_veth, _], [rate, cpu]) = (ratios(Link::Veth, veth)?, ratios(RACKS, RACKS)?);
        eprintln!("{name}, {replicas} replicas: {on_veth:.2}, {rate:.2}, {cpu:.2}");
        let mut cells = vec![Cell::text(name), Cell::count(replicas)];
        cells.extend([on_veth, rate, cpu].map(|ratio| Cell::Number(ratio, 2)));
        rows.push(cells);
    }
    Ok(Table {
        setting: format!(
            "accelerated divided by plain; medians of {} rounds of {} s, in turn",
            options.rounds(7),
            options.seconds(1).as_secs()
        ),
        columns: vec![
            "load",
            "replicas",
            "rate, veth",
            "rate, 200 µs",
            "primary's CPU, 200 µs",
        ],
        rows,
        notes: Vec::new(),
    })
}

//! What the fast path gains: the same binary with it and without it, in turn.
//!
//! On veth the backups' programs run inside the primary's system calls. Behind the delay line they don't, so the
//! primary's CPU time is its own there.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use electrode_load::bench::BenchReport;

use super::servers::{KEYS, Servers, Setup, Work, cpu_time};
use super::zones::{DATA_BYTES, Rounds, measure_sides};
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
    /// Long values, with no fast path on either side. It shows how much equal groups differ.
    Control,
}

/// The control's load.
const LONG: (usize, usize, usize) = (50, 1, 16_384);

/// The default length of a round. Many short ones follow the machine's drift better than a few long ones.
const ROUND: Duration = Duration::from_millis(400);

/// Loads, and numbers of replicas.
const ROWS: [(Load, usize); 19] = [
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
    (Load::Set(8, 1, 1_000_000), 3),
    (Load::Control, 3),
    (Load::Set(50, 1, 1024), 5),
    (Load::Set(50, 1, 2048), 5),
    (Load::Set(50, 4, 64), 5),
];

/// A network, and whether its group has the fast path.
type Side = (Network, bool);

fn length(options: &Options) -> Duration {
    options.seconds.map_or(ROUND, Duration::from_secs)
}

fn of_sets(
    options: &Options,
    sides: [Side; 2],
    shape: (usize, usize, usize),
) -> Result<Vec<Rounds>> {
    let keys = KEYS.min(DATA_BYTES / shape.2);
    let start = |(network, is_accelerated): Side| {
        let setup = [Setup::OursPlain, Setup::Ours][usize::from(is_accelerated)];
        Servers::ours_in(network, options, setup)?.filled(KEYS)
    };
    let all: Vec<Servers> = sides.into_iter().map(start).collect::<Result<_>>()?;
    let sides: Vec<_> = all.iter().map(|it| (it, Work::Set, keys)).collect();
    measure_sides(&sides, shape, options.rounds(4), length(options))
}

fn of_echoes(options: &Options, sides: [Side; 2], clients: usize) -> Result<Vec<Rounds>> {
    let mut groups = Vec::new();
    for (network, is_accelerated) in sides {
        let programs = if is_accelerated { "all" } else { "none" };
        let launch = options.launch(programs)?.with(&["--app", "null"]);
        groups.push((
            Measured::within(network, &launch, false)?,
            Rounds::default(),
        ));
    }
    let ms = length(options).as_millis();
    let words = format!("bench --op echo --json --clients {clients} --seconds {ms}ms");
    for _ in 0..options.rounds(4) {
        for (measured, rounds) in &mut groups {
            let (group, pid) = (&measured.group, measured.pid(measured.wait()?)?);
            let mut command = group.client.command(&group.launch(0).binary);
            command.args(words.split(' '));
            let before = cpu_time(&[pid])?;
            let output = command.env("ELECTRODE_CONFIG", group.config()).output()?;
            let micros = cpu_time(&[pid])?.saturating_sub(before) as f64 / 1000.0;
            let said = output.stderr.escape_ascii();
            ensure!(output.status.success(), "electrode {words}: {said}");
            let report: BenchReport = serde_json::from_slice(&output.stdout)?;
            rounds.rates.push(report.requests_per_s);
            rounds.cpu.push(micros / report.requests as f64);
        }
    }
    Ok(groups.into_iter().map(|(_, rounds)| rounds).collect())
}

/// The ratios of the rates and of the CPU times, over the links of the plain and of the accelerated group. A group
/// keeps its luck with memory and CPUs while it runs, so a second pair starts in the other order.
fn ratios(
    options: &Options,
    (load, replicas): (Load, usize),
    links: [Link; 2],
) -> Result<[Cell; 2]> {
    let mut all = [Rounds::default(), Rounds::default()];
    for order in [[0, 1], [1, 0]] {
        let side = |at: usize| {
            let is_accelerated = at == 1 && !matches!(load, Load::Control);
            anyhow::Ok((
                Network::of(links[usize::from(is_accelerated)], replicas)?,
                is_accelerated,
            ))
        };
        let sides = [side(order[0])?, side(order[1])?];
        let figures = match load {
            Load::Set(connections, pipeline, bytes) => {
                of_sets(options, sides, (connections, pipeline, bytes))?
            }
            Load::Echo(clients) => of_echoes(options, sides, clients)?,
            Load::Control => of_sets(options, sides, LONG)?,
        };
        for (at, rounds) in order.into_iter().zip(figures) {
            all[at].rates.extend(rounds.rates);
            all[at].cpu.extend(rounds.cpu);
        }
    }
    let [plain, accelerated] = all;
    Ok([
        Cell::ratio(&accelerated.rates, &plain.rates),
        Cell::ratio(&accelerated.cpu, &plain.cpu),
    ])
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
            Load::Control => "16384 bytes, plain against plain".to_owned(),
        };
        let [on_veth, _] = ratios(options, (load, replicas), [Link::Veth, veth])?;
        let [rate, cpu] = ratios(options, (load, replicas), [RACKS; 2])?;
        eprintln!("{name}, {replicas} replicas: {on_veth}, {rate}, {cpu}");
        let cells = vec![Cell::text(name), Cell::count(replicas), on_veth, rate, cpu];
        rows.push(cells);
    }
    Ok(Table {
        setting: format!(
            "accelerated divided by plain; medians of {} rounds of {:?}, in turn, with two pairs of groups",
            2 * options.rounds(4),
            length(options)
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

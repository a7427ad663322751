//! The evaluation of the Electrode paper: latency against throughput for 3, 5 and 7 replicas, with
//! each program added in turn, and a transactional store. The paper's groups don't batch, so every
//! group runs without batching and with it.

mod hosts;
mod plot;
mod shell;

use std::fmt::Write as _;
use std::fs;

use anyhow::{Context, Result, bail};
use electrode_load::median;

use crate::Options;
use crate::table::{Cell, Table};
use hosts::Hosts;

/// The numbers of closed-loop clients. Each is a point of a curve.
const CLIENTS: [usize; 4] = [1, 4, 16, 64];

/// The programs in the paper's order, as a label and as a value of `--accelerate`.
const PROGRAMS: [(&str, &str); 4] = [
    ("none", "none"),
    ("broadcast", "broadcast"),
    ("+ prepare", "broadcast,prepare"),
    ("+ prepare-ok", "all"),
];

/// A group and its load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Setting {
    /// The value of `electrode bench --op`: `echo` or `retwis`.
    op: &'static str,
    replicas: usize,
    batching: bool,
    /// A position in [`PROGRAMS`].
    programs: usize,
}

/// The result for one number of clients. Times are in microseconds.
#[derive(Clone, Copy, Debug)]
struct Point {
    rate: f64,
    p50: f64,
    p99: f64,
    /// The CPU time of the primary's process per request.
    primary_cpu: f64,
    /// That of all replicas' processes.
    replicas_cpu: f64,
}

/// A setting with the medians of its rounds, for each of [`CLIENTS`].
#[derive(Debug)]
struct Curve {
    setting: Setting,
    points: [Point; CLIENTS.len()],
    /// The highest throughput of each round.
    peaks: Vec<f64>,
}

impl Curve {
    /// The point with the highest throughput.
    fn peak(&self) -> Point {
        let higher = |one: Point, other: Point| if other.rate > one.rate { other } else { one };
        self.points.into_iter().fold(self.points[0], higher)
    }
}

/// All settings for which there are enough hosts.
fn settings(hosts: usize) -> Vec<Setting> {
    let mut settings = Vec::new();
    for batching in [false, true] {
        for (op, replicas) in [("echo", 3), ("echo", 5), ("echo", 7), ("retwis", 3)] {
            let steps: &[usize] = if op == "echo" { &[0, 1, 2, 3] } else { &[0, 3] };
            settings.extend(steps.iter().map(|&programs| Setting {
                op,
                replicas,
                batching,
                programs,
            }));
        }
    }
    settings.retain(|setting| setting.replicas <= hosts);
    settings
}

/// A row for each setting. Writes all points as `paper.csv`, and draws them as `paper.svg`.
pub(crate) fn measure(options: &Options) -> Result<Table> {
    let (rounds, seconds) = (options.rounds(3), options.seconds(1));
    let directory = &options.output;
    fs::create_dir_all(directory).with_context(|| format!("--output {}", directory.display()))?;
    let mut hosts = match &options.hosts {
        Some(file) => Hosts::of_file(file, options.binary.as_deref())?,
        None => Hosts::in_lab(&options.binary()?)?,
    };
    if let Some(hook) = &options.hook {
        hosts.hook.clone_from(hook);
    }
    let all = settings(hosts.count());
    if let Some(row) = options.row.iter().find(|it| !(1..=all.len()).contains(it)) {
        bail!("--row {row}: from 1 to {}", all.len());
    }
    let is_wanted = |row: &usize| options.row.is_empty() || options.row.contains(row);
    let wanted = (1..).zip(all).filter(|(row, _)| is_wanted(row));
    let mut samples: Vec<_> = wanted
        .map(|(_, setting)| (setting, CLIENTS.map(|_| Vec::<Point>::new())))
        .collect();
    for round in 1..=rounds {
        for (setting, points) in &mut samples {
            let run = hosts.run(*setting, seconds);
            let run = run.with_context(|| format!("{setting:?}"))?;
            points
                .iter_mut()
                .zip(run)
                .for_each(|(all, it)| all.push(it));
        }
        eprintln!("round {round} of {rounds}");
    }
    let curves = samples.into_iter().map(|(setting, points)| Curve {
        setting,
        peaks: (0..rounds)
            .map(|round| points.iter().map(|it| it[round].rate).fold(0.0, f64::max))
            .collect(),
        points: points.map(|rounds| medians(&rounds)),
    });
    let curves: Vec<Curve> = curves.collect();
    let (csv_file, svg_file) = (directory.join("paper.csv"), directory.join("paper.svg"));
    for (file, text) in [
        (&csv_file, csv(&curves)?),
        (&svg_file, plot::draw(&curves)?),
    ] {
        fs::write(file, text).with_context(|| format!("writing {}", file.display()))?;
    }
    Ok(Table {
        setting: format!(
            "{CLIENTS:?} clients in a closed loop; medians of {rounds} rounds of {} s, in turn",
            seconds.as_secs()
        ),
        columns: vec![
            "load",
            "replicas",
            "batching",
            "programs",
            "peak requests/s",
            "ratio to none",
            "primary's CPU per request at the peak, µs",
            "one client's p50, µs",
            "one client's p99, µs",
        ],
        rows: curves.iter().map(|curve| row(curve, &curves)).collect(),
        notes: vec![format!(
            "{} has all points, and {} draws them.",
            csv_file.display(),
            svg_file.display()
        )],
    })
}

fn medians(rounds: &[Point]) -> Point {
    let of = |figure: fn(&Point) -> f64| median(rounds.iter().map(figure));
    Point {
        rate: of(|it| it.rate),
        p50: of(|it| it.p50),
        p99: of(|it| it.p99),
        primary_cpu: of(|it| it.primary_cpu),
        replicas_cpu: of(|it| it.replicas_cpu),
    }
}

fn on_or_off(batching: bool) -> &'static str {
    if batching { "on" } else { "off" }
}

fn row(curve: &Curve, all: &[Curve]) -> Vec<Cell> {
    let (setting, peak) = (curve.setting, curve.peak());
    let unaccelerated = Setting {
        programs: 0,
        ..setting
    };
    let baseline = all.iter().find(|it| it.setting == unaccelerated);
    let ratio = baseline.map(|it| Cell::ratio(&curve.peaks, &it.peaks));
    vec![
        Cell::text(setting.op),
        Cell::count(setting.replicas),
        Cell::text(on_or_off(setting.batching)),
        Cell::text(PROGRAMS[setting.programs].0),
        Cell::whole(peak.rate),
        ratio.unwrap_or(Cell::text("")),
        Cell::Number(peak.primary_cpu, 1),
        Cell::whole(curve.points[0].p50),
        Cell::whole(curve.points[0].p99),
    ]
}

fn csv(curves: &[Curve]) -> Result<String> {
    let mut text = String::from(
        "load,replicas,batching,programs,clients,requests_per_s,p50_us,p99_us,primary_cpu_us,replicas_cpu_us\n",
    );
    for Curve {
        setting, points, ..
    } in curves
    {
        let (op, replicas) = (setting.op, setting.replicas);
        let (batching, programs) = (on_or_off(setting.batching), PROGRAMS[setting.programs].0);
        for (clients, it) in CLIENTS.iter().zip(points) {
            writeln!(
                text,
                "{op},{replicas},{batching},{programs},{clients},{:.0},{:.1},{:.1},{:.2},{:.2}",
                it.rate, it.p50, it.p99, it.primary_cpu, it.replicas_cpu
            )?;
        }
    }
    Ok(text)
}

//! Whole requests in the kernel: one client's puts, and its gets of one key, beside a group of one and
//! beside groups whose primary answers in user space.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use electrode_lab::{Group, HostFaults, Lab, are_ready, cpu};
use electrode_load::bench::BenchReport;
use electrode_load::median;

use crate::Options;
use crate::measured::{REPLICAS, STARTS};
use crate::table::{Cell, Table};

/// A group's name, its size, its `--accelerate`, and further arguments. The first is the baseline.
const GROUPS: [(&str, usize, &str, &[&str]); 4] = [
    ("alone", 1, "none", &[]),
    ("plain", REPLICAS, "none", &[]),
    (
        "accelerated, no whole requests",
        REPLICAS,
        "all",
        &["--no-kernel-writes", "--no-kernel-reads"],
    ),
    ("accelerated", REPLICAS, "all", &[]),
];

/// An operation, its `--read-share`, and the program that answers it.
const OPS: [(&str, &str, &str); 2] = [("put", "0", "confirm"), ("get", "1", "lookup")];

/// What each packet waits on the slow links.
const LATENCY: Duration = Duration::from_micros(100);

/// One round of one group and operation.
struct Sample {
    report: BenchReport,
    /// The whole machine's CPU time per request, in microseconds.
    cpu: f64,
    /// The share of the requests that a kernel answered.
    in_kernel: f64,
}

/// A row for each link, operation and group.
pub(crate) fn measure(options: &Options) -> Result<Table> {
    let (rounds, seconds) = (options.rounds(5), options.seconds(1));
    let mut rows = Vec::new();
    for (link, latency) in [("direct", None), ("delayed", Some(LATENCY))] {
        let mut samples = OPS.map(|_| GROUPS.map(|_| Vec::new()));
        for round in 1..=rounds {
            for index in 0..GROUPS.len() {
                // One group at a time: the others' heartbeats would count as its CPU time.
                let lab = Lab::new("bench").context("making network namespaces")?;
                let group = start(options, &lab, index, latency)?;
                for (op, samples) in OPS.iter().zip(&mut samples) {
                    samples[index].push(sample(&group, op, seconds)?);
                }
            }
            eprintln!("{link} links: round {round} of {rounds}");
        }
        for ((op, ..), samples) in OPS.iter().zip(&samples) {
            let groups = GROUPS.iter().zip(samples);
            rows.extend(groups.map(|((group, ..), own)| row([link, op, group], own, &samples[0])));
        }
    }
    Ok(Table {
        setting: format!(
            "one client, values of 64 bytes, memory mode, read leases; medians of {rounds} rounds of {} s, in turn",
            seconds.as_secs()
        ),
        columns: vec![
            "link",
            "op",
            "group",
            "requests/s",
            "ratio to alone",
            "p50, µs",
            "p99, µs",
            "machine's CPU per request, µs",
            "answered by the kernel",
        ],
        rows,
        notes: vec![
            "Alone is one replica in user space.".to_owned(),
            format!(
                "On delayed links a thread holds each packet for {} µs. The machine's CPU time includes that thread.",
                LATENCY.as_micros()
            ),
        ],
    })
}

fn start(options: &Options, lab: &Lab, index: usize, latency: Option<Duration>) -> Result<Group> {
    let (_, replicas, programs, arguments) = GROUPS[index];
    let launch = options
        .launch(programs)?
        .with(&["--read-leases"])
        .with(arguments);
    let mut group = Group::in_lab(lab, replicas, &launch)?;
    if let Some(latency) = latency {
        let mut hosts = group.hosts.iter().chain([&group.client]);
        hosts.try_for_each(|host| host.set_latency(latency))?;
    }
    group.start_all()?;
    group.wait("a ready group", STARTS, |reports| {
        are_ready(reports)
            && reports
                .iter()
                .all(|it| it.accelerated.armed == (programs != "none"))
    })?;
    load(&group, "0", Duration::from_millis(200))?;
    Ok(group)
}

fn sample(
    group: &Group,
    (_, share, program): &(&str, &str, &str),
    length: Duration,
) -> Result<Sample> {
    let answered = || -> Result<u64> {
        let reports = group.wait("a status report", STARTS, |_| true)?;
        let counted = reports
            .iter()
            .filter_map(|it| it.counters.get(*program)?.get("answered"));
        Ok(counted.sum())
    };
    let before = (answered()?, cpu::of_system()?);
    let report = load(group, share, length)?;
    let used = cpu::of_system()? - before.1;
    let requests = report.requests as f64;
    Ok(Sample {
        cpu: used * 1e6 / requests,
        in_kernel: (answered()? - before.0) as f64 / requests,
        report,
    })
}

fn load(group: &Group, read_share: &str, length: Duration) -> Result<BenchReport> {
    let mut command = group.electrode("bench");
    command
        .args(["--op", "put", "--keys", "1", "--preload", "--json"])
        .args(["--read-share", read_share])
        .args(["--seconds", &length.as_secs_f64().to_string()])
        .stdout(Stdio::piped());
    let output = group.client.spawn(command)?.wait_with_output()?;
    ensure!(
        output.status.success(),
        "electrode bench failed\n{}",
        group.describe()
    );
    Ok(serde_json::from_slice(&output.stdout)?)
}

fn row(names: [&str; 3], samples: &[Sample], baseline: &[Sample]) -> Vec<Cell> {
    let of = |figure: fn(&Sample) -> f64| median(samples.iter().map(figure));
    let rate = of(|it| it.report.requests_per_s);
    let alone = median(baseline.iter().map(|it| it.report.requests_per_s));
    let figures = [
        Cell::whole(rate),
        Cell::Number(rate / alone, 2),
        Cell::Number(of(|it| it.report.p50_us), 1),
        Cell::Number(of(|it| it.report.p99_us), 1),
        Cell::Number(of(|it| it.cpu), 1),
        Cell::Number(of(|it| it.in_kernel), 2),
    ];
    names.map(Cell::text).into_iter().chain(figures).collect()
}

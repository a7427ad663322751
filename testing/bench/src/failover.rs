//! The cost of the primary's death: how long no client gets an answer. Plain and accelerated groups
//! in turn, with little memory, and with much, which the kernel frees before it closes the
//! process's files and links.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use electrode_lab::Launch;
use electrode_load::quantile;

use crate::measured::{Measured, Plan, REPLICAS, run_for};
use crate::table::{Cell, Table};
use crate::{Options, ballast, mode};

const PLAN: Plan = Plan {
    clients: 8,
    value_bytes: 64,
};

/// How long the load runs before the primary is killed.
const BEFORE: Duration = Duration::from_millis(500);

/// With much memory there is one kill for this many with little.
const FEWER: usize = 3;

/// The outcome of one setting, with an element for each kill.
#[derive(Debug, Default)]
struct Outcome {
    /// The longest time in which no client got an answer.
    gaps: Vec<Duration>,
    /// The longest time in which one client got no answer.
    of_one: Vec<Duration>,
}

/// A row for each setting.
pub(crate) fn measure(options: &Options) -> Result<Table> {
    let (rounds, seconds) = (options.rounds(30), options.seconds(2));
    let mut rows = measure_pair(options, 0, rounds, seconds)?;
    if options.ballast_mib > 0 {
        let rounds = rounds.div_ceil(FEWER);
        rows.extend(measure_pair(options, options.ballast_mib, rounds, seconds)?);
    }
    Ok(Table {
        setting: format!(
            "kill -9 of the primary: {REPLICAS} replicas in memory, {} clients; nobody answered, in ms",
            PLAN.clients
        ),
        columns: vec![
            "mode",
            "ballast, MiB",
            "kills",
            "p50",
            "p90",
            "p99",
            "max",
            "over 250",
            "one client, max",
        ],
        rows,
        notes: Vec::new(),
    })
}

/// Measures a plain and an accelerated group in turn.
fn measure_pair(
    options: &Options,
    ballast_mib: u32,
    rounds: usize,
    after: Duration,
) -> Result<Vec<Vec<Cell>>> {
    has_memory(ballast_mib)?;
    let mut settings = Vec::new();
    for programs in ["none", "all"] {
        let launch = match ballast_mib {
            0 => Launch::new(options.binary()?),
            _ => ballast::launch(ballast_mib)?,
        };
        let measured = Measured::start(&launch.accelerate(programs))?;
        settings.push((programs, measured, Outcome::default()));
    }
    for round in 0..rounds {
        for (programs, measured, outcome) in &mut settings {
            let load = measured.load(PLAN)?;
            thread::sleep(BEFORE);
            let primary = measured.wait()?;
            let killed = Instant::now();
            measured.group.kill(primary)?;
            let answers = run_for(load, after)?;
            let gap = answers.longest_gap_after(killed);
            outcome.gaps.push(gap);
            outcome.of_one.push(answers.longest_gap_of_one(killed));
            eprintln!(
                "kill {}, {}, {ballast_mib} MiB: replica {primary}, nobody answered for {} ms",
                round + 1,
                mode(programs),
                gap.as_millis()
            );
            measured.revive(primary)?;
        }
    }
    let rows = settings.into_iter().map(|(programs, _, outcome)| {
        let late = outcome.gaps.iter().filter(|gap| gap.as_millis() > 250);
        let at = |permille| {
            Cell::ms(quantile(outcome.gaps.iter().copied(), permille).unwrap_or_default())
        };
        vec![
            Cell::text(mode(programs)),
            Cell::whole(ballast_mib),
            Cell::count(rounds),
            at(500),
            at(900),
            at(990),
            at(1000),
            Cell::count(late.count()),
            Cell::ms(outcome.of_one.into_iter().max().unwrap_or_default()),
        ]
    });
    Ok(rows.collect())
}

/// An error if the machine has no room for two groups with this ballast.
fn has_memory(ballast_mib: u32) -> Result<()> {
    let text = std::fs::read_to_string("/proc/meminfo").context("reading /proc/meminfo")?;
    let line = text.lines().find(|line| line.starts_with("MemAvailable:"));
    let kib = line.and_then(|line| line.split_whitespace().nth(1)?.parse::<u64>().ok());
    let wanted = 2 * REPLICAS as u64 * u64::from(ballast_mib);
    match kib {
        Some(kib) if kib / 1024 < wanted => bail!(
            "{} MiB of memory are free, and two groups with --ballast-mib {ballast_mib} take {wanted}: give less, or 0 to leave them out",
            kib / 1024
        ),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ballast_that_no_machine_has_is_refused_with_words() {
        let error = has_memory(u32::MAX).unwrap_err().to_string();
        assert!(error.contains("--ballast-mib"), "{error}");
        has_memory(0).unwrap();
    }
}

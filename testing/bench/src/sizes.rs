//! Values of different sizes, plain and accelerated in turn: answers per second with many clients,
//! and the processor time of the replicas with one.

use std::time::Duration;

use anyhow::{Context, Result};
use electrode_load::median;

use crate::Options;
use crate::measured::{Measured, Plan, REPLICAS, run_for};
use crate::table::{Cell, Table};

/// Bytes of a value.
const SIZES: [usize; 5] = [64, 512, 1024, 1400, 4096];

/// The numbers of clients: many, and one.
const CLIENTS: [usize; 2] = [32, 1];

/// Outcomes of one mode, for one size and number of clients: an element for each round.
#[derive(Default)]
struct Outcome {
    rates: Vec<f64>,
    /// Processor time of all replicas for each put, in microseconds.
    costs: Vec<f64>,
}

/// The outcomes of one mode, by size and number of clients.
type Outcomes = [[Outcome; CLIENTS.len()]; SIZES.len()];

/// A row for each size.
pub(crate) fn measure(options: &Options) -> Result<Table> {
    let (rounds, seconds) = (options.rounds(3), options.seconds(2));
    let mut modes = Vec::new();
    for programs in ["none", "all"] {
        let measured = Measured::start(&options.launch(programs)?)?;
        modes.push((measured, Outcomes::default()));
    }
    for round in 1..=rounds {
        for (size, &value_bytes) in SIZES.iter().enumerate() {
            for (many, &clients) in CLIENTS.iter().enumerate() {
                for (measured, outcomes) in &mut modes {
                    let plan = Plan {
                        clients,
                        value_bytes,
                    };
                    one(measured, plan, seconds, &mut outcomes[size][many])?;
                }
            }
        }
        eprintln!("round {round} of {rounds}");
    }
    let [(_, plain), (_, accelerated)] = &mut modes[..] else {
        unreachable!("there are two modes");
    };
    let rows = SIZES.iter().zip(plain).zip(accelerated);
    let rows = rows.map(|((size, plain), accelerated)| {
        let [plain, accelerated] = [plain, accelerated].map(|of| {
            let [many, one] = of;
            (median(many.rates.drain(..)), median(one.costs.drain(..)))
        });
        vec![
            Cell::count(*size),
            Cell::whole(plain.0),
            Cell::whole(accelerated.0),
            Cell::Number(accelerated.0 / plain.0, 2),
            Cell::Number(plain.1, 1),
            Cell::Number(accelerated.1, 1),
            Cell::Number(accelerated.1 / plain.1, 2),
        ]
    });
    Ok(Table {
        setting: format!(
            "{REPLICAS} replicas in memory, puts; medians of {rounds} rounds of {} s",
            seconds.as_secs()
        ),
        columns: vec![
            "bytes",
            "plain, 32 clients, puts/s",
            "accelerated",
            "ratio",
            "plain, one client, us of processor",
            "accelerated",
            "ratio",
        ],
        rows: rows.collect(),
        notes: Vec::new(),
    })
}

fn one(measured: &Measured, plan: Plan, length: Duration, outcome: &mut Outcome) -> Result<()> {
    let before = busy(measured)?;
    let answers = run_for(measured.load(plan)?, length)?;
    let cost = busy(measured)? - before;
    outcome.rates.push(answers.rate());
    outcome
        .costs
        .push(cost.as_secs_f64() * 1e6 / answers.count() as f64);
    Ok(())
}

/// The time that the replicas' threads have run.
fn busy(measured: &Measured) -> Result<Duration> {
    let mut total = Duration::ZERO;
    for index in 0..REPLICAS {
        let pid = measured.pid(index)?;
        let tasks = format!("/proc/{pid}/task");
        for task in std::fs::read_dir(&tasks).with_context(|| tasks.clone())? {
            // A thread may end meanwhile.
            let Ok(text) = std::fs::read_to_string(task?.path().join("schedstat")) else {
                continue;
            };
            let ran = text
                .split_whitespace()
                .next()
                .and_then(|ns| ns.parse().ok());
            total += Duration::from_nanos(ran.context("schedstat begins with a number")?);
        }
    }
    Ok(total)
}

//! The cost of lost packets for values that are longer than a packet: four clients, 20 kB each.

use std::thread;
use std::time::Duration;

use anyhow::Result;
use electrode_lab::{Faults, HostFaults};

use super::load::Plan;
use super::measured::{Measured, REPLICAS};
use super::table::{Cell, Table};
use super::{Options, median};
use crate::group::Start;
use crate::plan::Durability;

const PLAN: Plan = Plan {
    clients: 4,
    value_bytes: 20_000,
};

/// Lost packets to each host, the clients' included, in 1024ths.
const LOSSES: [(&str, u32); 3] = [("none", 0), ("5 %", 51), ("10 %", 102)];

#[derive(Default)]
struct Outcome {
    /// Values per second, one element for each round.
    rates: Vec<f64>,
    /// The longest time in which no client got an answer.
    gap: Duration,
    /// The longest time that one client waited.
    slowest: Duration,
}

/// A row for each share of lost packets.
pub(super) fn measure(options: &Options) -> Result<Table> {
    let (rounds, seconds) = (options.rounds(3), options.seconds(5));
    let binary = options.binary()?;
    let measured = Measured::start(&binary, Durability::Memory, Start::PLAIN)?;
    let mut outcomes: [Outcome; 3] = Default::default();
    for round in 0..rounds {
        for ((name, drop), outcome) in LOSSES.iter().zip(&mut outcomes) {
            set(&measured, *drop)?;
            let load = measured.load(PLAN)?;
            thread::sleep(seconds);
            let answers = load.end()?;
            outcome.gap = outcome.gap.max(answers.longest_gap(Duration::ZERO));
            outcome.slowest = outcome.slowest.max(answers.slowest());
            outcome.rates.push(answers.rate());
            eprintln!("round {}: {name} lost: {:.0}/s", round + 1, answers.rate());
        }
    }
    set(&measured, 0)?;
    let whole = median(&mut outcomes[0].rates);
    let rows = LOSSES
        .iter()
        .zip(&mut outcomes)
        .map(|((name, _), outcome)| {
            let rate = median(&mut outcome.rates);
            vec![
                Cell::text(*name),
                Cell::whole(rate),
                Cell::Number(rate / whole, 2),
                Cell::ms(outcome.gap),
                Cell::ms(outcome.slowest),
            ]
        });
    Ok(Table {
        setting: format!(
            "{REPLICAS} replicas, accelerated; {} clients, values of {} bytes; {rounds} rounds of {} s",
            PLAN.clients,
            PLAN.value_bytes,
            seconds.as_secs()
        ),
        columns: vec![
            "lost",
            "values/s (median)",
            "of no loss",
            "longest gap, ms",
            "slowest answer, ms",
        ],
        rows: rows.collect(),
        notes: vec![format!(
            "View changes meanwhile: {}.",
            measured.view_changes()
        )],
    })
}

fn set(measured: &Measured, drop: u32) -> Result<()> {
    let faults = Faults {
        drop,
        ..Faults::default()
    };
    for host in measured.replicas.iter().chain([&measured.client]) {
        host.set_faults(faults)?;
    }
    Ok(())
}

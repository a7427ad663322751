//! The cost of lost packets for values that are longer than a packet: four clients, 20 kB each.

use anyhow::Result;
use electrode_lab::{Faults, HostFaults};

use crate::Options;
use crate::measured::{Measured, Plan, REPLICAS, Rounds, run_for};
use crate::table::Table;

const PLAN: Plan = Plan {
    clients: 4,
    value_bytes: 20_000,
};

/// Lost packets to each host, the clients' included, in 1024ths.
const LOSSES: [(&str, u32); 3] = [("none", 0), ("5 %", 51), ("10 %", 102)];

/// A row for each share of lost packets.
pub(crate) fn measure(options: &Options) -> Result<Table> {
    let (rounds, seconds) = (options.rounds(3), options.seconds(5));
    let measured = Measured::start(&options.launch("all")?)?;
    let mut outcomes: [Rounds; 3] = Default::default();
    for round in 0..rounds {
        for ((name, drop), outcome) in LOSSES.iter().zip(&mut outcomes) {
            set(&measured, *drop)?;
            let answers = run_for(measured.load(PLAN)?, seconds)?;
            outcome.add(&answers);
            eprintln!("round {}: {name} lost: {:.0}/s", round + 1, answers.rate());
        }
    }
    set(&measured, 0)?;
    let rows = LOSSES.iter().zip(&outcomes);
    let rows = rows.map(|((name, _), outcome)| outcome.row(name, &outcomes[0]));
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
    for host in measured.group.hosts.iter().chain([&measured.group.client]) {
        host.set_faults(faults)?;
    }
    Ok(())
}

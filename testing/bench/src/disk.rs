//! The cost of one slow disk, depending on whose it is. Each replica has a file system of its own,
//! and one at a time is slow to sync. Also the cost when the primary's disk hangs.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use crate::Options;
use crate::measured::{Measured, Plan, REPLICAS, Rounds, run_for};
use crate::table::Table;

const PLAN: Plan = Plan {
    clients: 8,
    value_bytes: 64,
};

/// Duration of a sync on a slow disk.
const SYNC: Duration = Duration::from_millis(200);

/// How long the load runs before the primary's disk hangs.
const BEFORE: Duration = Duration::from_millis(500);

/// The replica with the slow disk, as a distance from the primary's index.
const SLOW: [(&str, Option<usize>); 4] = [
    ("none is slow", None),
    ("the primary's is slow", Some(0)),
    ("the next one's is slow", Some(1)),
    ("the last one's is slow", Some(2)),
];

/// A row for each slow disk, and one for the primary's disk that hangs.
pub(crate) fn measure(options: &Options) -> Result<Table> {
    let (rounds, seconds) = (options.rounds(3), options.seconds(5));
    let measured = Measured::on_own_disks(options.launch("all")?)?;
    let mut outcomes: [Rounds; SLOW.len()] = Default::default();
    let mut hung = Rounds::default();
    for round in 1..=rounds {
        for ((name, behind), outcome) in SLOW.iter().zip(&mut outcomes) {
            let primary = measured.wait()?;
            let disk = behind.map(|behind| &measured.disks[(primary + behind) % REPLICAS]);
            let slow = disk.map(|disk| disk.slow(SYNC)).transpose();
            let slow = slow.context("slowing a disk")?;
            let replies = run_for(measured.load(PLAN)?, seconds)?;
            drop(slow);
            outcome.add(&replies);
            eprintln!("round {round}: {name}: {:.0}/s", replies.rate());
        }
        measured.wait()?;
        let load = measured.load(PLAN)?;
        thread::sleep(BEFORE);
        let primary = measured.wait()?;
        let hangs = Instant::now();
        let frozen = measured.disks[primary].freeze()?;
        let replies = run_for(load, seconds)?;
        drop(frozen);
        let gap = replies.longest_gap_after(hangs);
        hung.add_with_gap(&replies, gap);
        let gap = gap.as_millis();
        eprintln!("round {round}: the primary's hangs: no reply for {gap} ms");
    }
    let rows = SLOW.iter().zip(&outcomes);
    let mut rows: Vec<_> = rows
        .map(|((name, _), it)| it.row(name, &outcomes[0]))
        .collect();
    rows.push(hung.row("the primary's hangs", &outcomes[0]));
    Ok(Table {
        setting: format!(
            "{REPLICAS} replicas on disk, accelerated; {} clients; {rounds} rounds of {} s; a slow disk takes {} ms for a sync",
            PLAN.clients,
            seconds.as_secs(),
            SYNC.as_millis()
        ),
        columns: vec![
            "disk",
            "puts/s (median)",
            "of none slow",
            "longest gap, ms",
            "slowest answer, ms",
        ],
        rows,
        notes: vec![format!(
            "View changes meanwhile: {}.",
            measured.view_changes()
        )],
    })
}

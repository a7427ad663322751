//! The cost of one slow disk, depending on whose it is. Each replica has a file system of its own,
//! and one at a time is slow to sync. Also the cost when the primary's disk hangs.

use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};

use super::load::{Answers, Plan};
use super::measured::{Measured, REPLICAS};
use super::table::{Cell, Table};
use super::{Options, median};
use crate::group::Start;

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

#[derive(Default)]
struct Outcome {
    rates: Vec<f64>,
    gap: Duration,
    slowest: Duration,
}

impl Outcome {
    fn add(&mut self, answers: &Answers, after: Duration) {
        self.rates.push(answers.rate());
        self.gap = self.gap.max(answers.longest_gap(after));
        self.slowest = self.slowest.max(answers.slowest());
    }

    fn row(mut self, name: &str, whole: f64) -> Vec<Cell> {
        let rate = median(&mut self.rates);
        vec![
            Cell::text(name),
            Cell::whole(rate),
            Cell::Number(rate / whole, 2),
            Cell::ms(self.gap),
            Cell::ms(self.slowest),
        ]
    }
}

/// A row for each slow disk, and one for the primary's disk that hangs.
pub(super) fn measure(options: &Options) -> Result<Table> {
    let (rounds, seconds) = (options.rounds(3), options.seconds(5));
    let mut measured = Measured::on_own_disks(&options.binary()?, Start::PLAIN)?;
    let mut outcomes: [Outcome; SLOW.len()] = Default::default();
    let mut hung = Outcome::default();
    for round in 1..=rounds {
        for ((name, behind), outcome) in SLOW.iter().zip(&mut outcomes) {
            measured.wait()?;
            let primary = measured.primary()?;
            let index = behind.map(|behind| (primary + behind) % REPLICAS);
            let disk = index.map(|index| measured.group.disk(index));
            let slow = disk.map(|disk| disk.slow(SYNC)).transpose();
            let slow = slow.context("slowing a disk")?;
            let load = measured.load(PLAN)?;
            thread::sleep(seconds);
            let answers = load.end()?;
            drop(slow);
            outcome.add(&answers, Duration::ZERO);
            eprintln!("round {round}: {name}: {:.0}/s", answers.rate());
        }
        measured.wait()?;
        let load = measured.load(PLAN)?;
        thread::sleep(BEFORE);
        let primary = measured.primary()?;
        let hangs = load.now();
        let frozen = measured.group.disk(primary).freeze()?;
        thread::sleep(seconds);
        let answers = load.end()?;
        drop(frozen);
        hung.add(&answers, hangs);
        let gap = answers.longest_gap(hangs).as_millis();
        eprintln!("round {round}: the primary's hangs: nobody answered for {gap} ms");
    }
    let whole = outcomes[0].rates.clone();
    let whole = median(&mut { whole });
    let mut rows: Vec<_> = SLOW
        .iter()
        .zip(outcomes)
        .map(|((name, _), outcome)| outcome.row(name, whole))
        .collect();
    rows.push(hung.row("the primary's hangs", whole));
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

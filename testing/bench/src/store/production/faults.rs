//! How long writes pause in the production set-up when a replica stalls or dies, beside disk mode.

use std::time::{Duration, Instant};

use anyhow::Result;
use electrode_load::quantile;

use super::Variant;
use super::side::{Files, Side};
use crate::Options;
use crate::measured::{Measured, REPLICAS, run_for};
use crate::network::Link;
use crate::store::servers::{KEYS, VALUE_BYTES, Work};
use crate::table::{Cell, Table};

/// How long the load runs before a fault, and after it.
const RUN: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    None,
    BackupStalls,
    BackupDies,
    PrimaryDies,
}

const FAULTS: [(&str, Fault); 4] = [
    ("none", Fault::None),
    ("SIGSTOP of a backup", Fault::BackupStalls),
    ("SIGKILL of a backup", Fault::BackupDies),
    ("SIGKILL of the primary", Fault::PrimaryDies),
];

/// The longest time without a reply for one client.
fn pause(files: &Files, measured: &mut Measured, fault: Fault) -> Result<Duration> {
    let primary = measured.wait()?;
    let (server, victim) = match fault {
        Fault::PrimaryDies => ((primary + 1) % REPLICAS, primary),
        _ => (primary, (primary + 1) % REPLICAS),
    };
    let load =
        Side::at(files, measured, server)?.load(8, Work::Set.steps(1, (KEYS, VALUE_BYTES)))?;
    std::thread::sleep(RUN);
    let begun = Instant::now();
    match fault {
        Fault::None => {}
        Fault::BackupStalls => measured.group.pause(victim)?,
        Fault::BackupDies | Fault::PrimaryDies => measured.group.kill(victim)?,
    }
    let pause = run_for(load, RUN)?.longest_gap_of_one(begun);
    match fault {
        Fault::None => {}
        Fault::BackupStalls => measured.group.resume(victim)?,
        Fault::BackupDies | Fault::PrimaryDies => measured.revive(victim)?,
    }
    Ok(pause)
}

pub(crate) fn measure(options: &Options) -> Result<Table> {
    let (files, rounds, mut rows) = (Files::make(Variant::Plain)?, options.rounds(5), Vec::new());
    let start = |durability| Side::group(options, &files, Link::Veth, ("auto", durability));
    let mut groups = [start(None)?, start(Some("disk"))?];
    for (name, fault) in FAULTS {
        let mut pauses = [Vec::new(), Vec::new()];
        for _ in 0..rounds {
            for (group, pauses) in groups.iter_mut().zip(&mut pauses) {
                pauses.push(pause(&files, group, fault)?);
            }
        }
        let cells = pauses.iter().flat_map(|pauses| {
            [500, 1000].map(|permille| {
                Cell::ms(quantile(pauses.iter().copied(), permille).unwrap_or_default())
            })
        });
        rows.push([Cell::text(name)].into_iter().chain(cells).collect());
    }
    Ok(Table {
        setting: format!(
            "the flags of production.md, adaptive durability and read leases on veth; the longest time in ms without a reply to one of 8 clients that send SET, in {rounds} rounds"
        ),
        columns: vec![
            "fault",
            "median",
            "max",
            "disk mode, median",
            "disk mode, max",
        ],
        rows,
        notes: Vec::new(),
    })
}

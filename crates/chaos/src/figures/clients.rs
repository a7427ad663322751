//! One process with many requests in flight to the null service, in turn with another build. Each
//! group is asked by the `electrode bench` of its own build.

use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};

use super::measured::{Measured, REPLICAS};
use super::table::{Cell, Table};
use super::{Options, median};
use crate::group::Start;
use crate::plan::Durability;

/// Bytes of a request, and requests in flight.
const SETTINGS: [(usize, usize); 5] = [(64, 1), (64, 64), (64, 256), (16, 64), (16, 256)];

/// A row for each setting.
pub(super) fn measure(options: &Options) -> Result<Table> {
    let (rounds, seconds) = (options.rounds(3), options.seconds(2).as_secs());
    let other = options
        .other
        .clone()
        .context("clients: --other names the binary to compare with")?;
    let binaries = [other, options.binary()?];
    let mut rates = SETTINGS.map(|_| [Vec::new(), Vec::new()]);
    for round in 1..=rounds {
        // The groups are new in each round, since a group has few places for sessions.
        let start = Start {
            null: true,
            ..Start::PLAIN
        };
        let groups = binaries
            .iter()
            .map(|it| Measured::start(it, Durability::Memory, start));
        let groups: Vec<Measured> = groups.collect::<Result<_>>()?;
        for (setting, rates) in SETTINGS.into_iter().zip(&mut rates) {
            for ((binary, measured), rates) in binaries.iter().zip(&groups).zip(rates) {
                rates.push(bench(binary, measured, setting, seconds)?);
            }
        }
        eprintln!("round {round} of {rounds}");
    }
    let rows = SETTINGS
        .into_iter()
        .zip(rates)
        .map(|((bytes, clients), rates)| {
            let [other, this] = rates.map(|mut rates| median(&mut rates));
            vec![
                Cell::count(bytes),
                Cell::count(clients),
                Cell::whole(other),
                Cell::whole(this),
                Cell::Number(this / other, 1),
            ]
        });
    Ok(Table {
        setting: format!(
            "{REPLICAS} accelerated replicas in memory, null service; medians of {rounds} rounds of {seconds} s"
        ),
        columns: vec!["bytes", "in flight", "other, requests/s", "this", "ratio"],
        rows: rows.collect(),
        notes: Vec::new(),
    })
}

/// Requests per second.
fn bench(
    binary: &Path,
    measured: &Measured,
    (bytes, clients): (usize, usize),
    seconds: u64,
) -> Result<f64> {
    let words = format!(
        "bench --json --warmup 200ms --seconds {seconds} --clients {clients} --value-size {bytes}"
    );
    let mut command = measured.client.command(binary);
    command
        .args(words.split(' '))
        .env("ELECTRODE_CONFIG", measured.group.config())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let output = measured.client.spawn(command)?.wait_with_output()?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "{} {words}: {said}",
        binary.display()
    );
    let report: serde_json::Value = serde_json::from_slice(&output.stdout)?;
    let requests = report["requests"]
        .as_f64()
        .context("a report has requests")?;
    Ok(requests / seconds as f64)
}

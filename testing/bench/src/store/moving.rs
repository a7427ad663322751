//! Moving data in and out: following a server, the cost of an archive, and the rates of the tools.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use electrode_load::median;
use tempfile::TempDir;

use super::resync::fill;
use super::servers::{KEYS, SOURCE, Servers, Setup, Work, peer_version};
use super::zones::NEAR;
use crate::Options;
use crate::table::{Cell, Table};

/// The pipeline of each of 50 connections, and the bytes of a value.
pub(super) const LOADS: [(usize, usize); 4] = [(1, 64), (16, 64), (1, 1 << 10), (1, 16 << 10)];

/// The keys that a load writes.
const WRITTEN: usize = 2048;

/// A process that is killed when this is dropped.
pub(super) struct Running(pub(super) Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

/// Starts a command, and waits until it prints these words.
fn start_until(mut command: Command, words: &str) -> Result<Running> {
    let (reader, writer) = std::io::pipe()?;
    let running = Running(command.stdout(writer.try_clone()?).stderr(writer).spawn()?);
    drop(command);
    let mut lines = BufReader::new(reader).lines().map_while(Result::ok);
    ensure!(
        lines.any(|it| it.contains(words)),
        "it ended without {words:?}"
    );
    thread::spawn(move || lines.count());
    Ok(running)
}

fn output_of(mut command: Command) -> Result<String> {
    let output = command.stderr(Stdio::inherit()).output()?;
    ensure!(output.status.success(), "{command:?}: {}", output.status);
    Ok(String::from_utf8(output.stdout)?)
}

pub(super) fn table(setting: String, columns: &[&'static str], rows: Vec<Vec<Cell>>) -> Table {
    Table {
        setting,
        columns: columns.to_vec(),
        rows,
        notes: Vec::new(),
    }
}

/// The source's rate, the group's, and the cut-over's pause in ms. That is infinite if the group fell behind.
fn follow(
    ours: &Servers,
    options: &Options,
    (pipeline, bytes): (usize, usize),
) -> Result<[f64; 3]> {
    ours.write(["FLUSHALL".to_owned()].into_iter(), 1)?;
    let (source, url) = (ours.source()?, format!("redis://{SOURCE}"));
    let _importer = start_until(ours.electrode(&["import", "--follow", &url])?, "following")?;
    let load = source.load_with(Work::Set, (50, pipeline), (WRITTEN, bytes))?;
    let begun = Instant::now();
    thread::sleep(options.seconds(5));
    let cut_over = |timeout| ours.electrode(&["import", "--cut-over", &url, "--timeout", timeout]);
    let under_load = cut_over("2")?.output()?;
    source.ask(0, "CLIENT UNPAUSE")?;
    let (rate, wrote) = (load.end()?.rate() * pipeline as f64, begun.elapsed());
    if !under_load.status.success() {
        output_of(cut_over("300")?)?;
        return Ok([
            rate,
            rate * wrote.div_duration_f64(begun.elapsed()),
            f64::INFINITY,
        ]);
    }
    let printed = String::from_utf8(under_load.stdout)?;
    let paused = printed
        .split_once("paused for ")
        .and_then(|it| it.1.split(' ').next()?.parse().ok());
    Ok([rate, rate, paused.context(printed)?])
}

/// A cut-over while the source's clients write at full speed.
pub(crate) fn measure_follow(options: &Options) -> Result<Table> {
    let (ours, rounds) = (
        Servers::ours_on(NEAR, options, Setup::Ours)?.filled(0)?,
        options.rounds(3),
    );
    let mut rows = Vec::new();
    for (_, load) in (1..)
        .zip(LOADS)
        .filter(|it| options.row.is_empty() || options.row.contains(&it.0))
    {
        let samples = (0..rounds)
            .map(|_| follow(&ours, options, load))
            .collect::<Result<Vec<_>>>()?;
        let [rate, applied, paused] = [0, 1, 2].map(|at| samples.iter().map(move |it| it[at]));
        let counts = [load.0, load.1].map(Cell::count);
        rows.push(
            counts
                .into_iter()
                .chain([
                    Cell::range(rate, 0),
                    Cell::range(applied, 0),
                    match median(paused.clone()).is_finite() {
                        true => Cell::range(paused, 0),
                        false => Cell::text("fell behind"),
                    },
                ])
                .collect(),
        );
    }
    let setting = format!(
        "50 connections set keys at the source, {}; the group has 1 ms between its replicas; medians of {rounds} rounds",
        peer_version()
    );
    let columns = [
        "pipeline",
        "value, bytes",
        "SET/s at the source",
        "applied",
        "pause, ms",
    ];
    Ok(table(setting, &columns, rows))
}

/// The group's rate with and without an archive.
pub(crate) fn measure_archive(options: &Options) -> Result<Table> {
    let (ours, rounds) = (
        Servers::ours_on(NEAR, options, Setup::Ours)?.filled(KEYS)?,
        options.rounds(5),
    );
    let rate = |(pipeline, bytes), archives: bool| {
        let directory = TempDir::new()?;
        let path = directory.path().to_string_lossy();
        let archive = archives
            .then(|| start_until(ours.electrode(&["archive", &path])?, "saved a checkpoint"));
        let (archive, load) = (
            archive.transpose()?,
            ours.load_with(Work::Set, (50, pipeline), (WRITTEN, bytes))?,
        );
        thread::sleep(options.seconds(3));
        let rate = load.end()?.rate() * pipeline as f64;
        let ended = Instant::now();
        if archive.is_some() {
            let manifest = || std::fs::read(directory.path().join("archive.json"));
            let op = ours.commit()?;
            let has_all = || {
                let manifest: serde_json::Value = serde_json::from_slice(&manifest()?)?;
                let segments = manifest["segments"].as_array().context("no segments")?;
                let joins = |a: &&serde_json::Value, b: &&serde_json::Value| a["end"] == b["after"];
                ensure!(segments.iter().is_sorted_by(joins), "the archive has a gap");
                Ok(segments.last().and_then(|it| it["end"].as_u64()) >= Some(op))
            };
            while !has_all()? {
                ensure!(
                    ended.elapsed().as_secs() < 30,
                    "the archive doesn't catch up"
                );
                thread::sleep(std::time::Duration::from_millis(20));
            }
            eprintln!(
                "{rate:.0} SET/s, and the archive had them {:.1?} later",
                ended.elapsed()
            );
        }
        Ok(rate)
    };
    let mut rows = Vec::new();
    for (_, load) in (1..)
        .zip(LOADS)
        .filter(|it| options.row.is_empty() || options.row.contains(&it.0))
    {
        let pair = |_| anyhow::Ok((rate(load, false)?, rate(load, true)?));
        let (without, with): (Vec<_>, Vec<_>) = (0..rounds).map(pair).collect::<Result<_>>()?;
        let ratio = Cell::ratio(&with, &without);
        let (without, with) = (median(without), median(with));
        let counts = [load.0 as f64, load.1 as f64, without.round(), with.round()].map(Cell::whole);
        rows.push(counts.into_iter().chain([ratio]).collect());
    }
    let setting =
        format!("SET on 50 connections over 1 ms; medians of {rounds} alternating rounds");
    Ok(table(
        setting,
        &[
            "pipeline",
            "value, bytes",
            "without",
            "with an archive",
            "ratio",
        ],
        rows,
    ))
}

/// How fast a state of long values leaves and enters a group.
pub(crate) fn measure_tools(options: &Options) -> Result<Table> {
    let (ours, rounds) = (
        Servers::ours_on(NEAR, options, Setup::Ours)?.filled(0)?,
        options.rounds(3),
    );
    fill(&ours, options.state_mib)?;
    let directory = TempDir::new()?;
    let file = directory.path().join("file").to_string_lossy().into_owned();
    let (bytes, mut rows) = (
        f64::from(options.state_mib) * f64::from(1 << 20),
        Vec::new(),
    );
    let puts = (options.state_mib * 64).to_string();
    for words in [
        &["backup", "--output", &file][..],
        &["export", "--output", &file],
        &["import", "--replace", &file],
        &[
            "bench",
            "--op",
            "put",
            "--read-share",
            "0",
            "--value-size",
            "16384",
            "--clients",
            "50",
            "--requests",
            &puts,
        ],
    ] {
        let run = |_| {
            let begun = Instant::now();
            output_of(ours.electrode(words)?)?;
            anyhow::Ok(bytes / 1e6 / begun.elapsed().as_secs_f64())
        };
        let rates = (0..rounds).map(run).collect::<Result<Vec<_>>>()?;
        rows.push(vec![Cell::text(words[0]), Cell::range(rates, 0)]);
    }
    let setting = format!(
        "{} MiB in values of 16 KiB over 1 ms; medians of {rounds} rounds",
        options.state_mib
    );
    Ok(table(setting, &["command", "MB/s"], rows))
}

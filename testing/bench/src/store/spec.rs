//! Redis's public benchmark suites, beside Valkey with two replicas and without WAIT. So the figures show what it costs
//! to lose no write.

mod suite;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use electrode_load::median;

use super::moving::Running;
use super::servers::{Servers, Setup, cpu_time, peer_version};
use crate::Options;
use crate::network::Link;
use crate::table::{Cell, Table};
use suite::Suite;

const MEMTIER: &str = "memtier_benchmark";

/// How long a suite may take to load its data, and how much longer than planned to run.
const TIMEOUT: Duration = Duration::from_secs(90);

/// A suite is given up when only one part in so many of the machine's memory is left. Suites often ask for far more than they use.
const SPARE_PART: u64 = 8;

/// Below so many bytes of the peer's data, a ratio of resident memory is noise.
const LEAST_DATA: u64 = 8 << 20;

/// Servers that have a suite's data.
struct Side {
    servers: Servers,
    primary: u32,
    /// The primary's resident bytes for those data.
    data_bytes: u64,
    /// For each round, commands a second, and the primary's microseconds of CPU time for one.
    rates: Vec<f64>,
    costs: Vec<f64>,
}

fn has_spare_memory(meminfo: &str) -> bool {
    let [total, available] = ["MemTotal:", "MemAvailable:"].map(|name| {
        let mut words = meminfo.split_whitespace().skip_while(|word| *word != name);
        words.nth(1)?.parse::<u64>().ok()
    });
    available > total.map(|total| total / SPARE_PART)
}

/// Waits for work that should take this time.
fn wait_for(time: Duration, mut is_done: impl FnMut() -> Result<bool>) -> Result<()> {
    let until = Instant::now() + time + TIMEOUT;
    while !is_done()? {
        ensure!(Instant::now() < until, "it takes too long");
        ensure!(
            has_spare_memory(&fs::read_to_string("/proc/meminfo")?),
            "it doesn't fit into memory: try fewer --keys"
        );
        thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}

fn run_commands(servers: &Servers, commands: Vec<Vec<String>>) -> Result<()> {
    let mut connection = servers.redis_connection()?;
    let run = move |words| redis::Cmd::new().arg(words).exec(&mut connection);
    // If the wait fails, the thread ends with the servers.
    let sender = thread::spawn(|| commands.into_iter().try_for_each(run));
    wait_for(Duration::ZERO, || Ok(sender.is_finished()))?;
    Ok(sender.join().expect("it doesn't panic")?)
}

/// Runs `memtier_benchmark`, and returns the number of commands that it has sent.
fn run_memtier(servers: &Servers, arguments: &[String], time: Duration) -> Result<f64> {
    let directory = tempfile::tempdir()?;
    let [json, log] = ["json", "log"].map(|name| directory.path().join(name));
    let (mut command, output) = (servers.on_client(MEMTIER), File::create(&log)?);
    command.args(arguments).arg("--json-out-file").arg(&json);
    command.args(servers.login().map(|it| format!("--authenticate={it}")));
    command.stdout(output.try_clone()?).stderr(output);
    let mut process = Running(command.spawn()?);
    wait_for(time, || Ok(process.0.try_wait()?.is_some()))?;
    let [json, log] = [json, log].map(|file| fs::read(file).unwrap_or_default());
    let [json, log] = [&json, &log].map(|bytes| String::from_utf8_lossy(bytes));
    if let Some((_, error)) = log.split_once("error response: ") {
        bail!("{}", error.lines().next().unwrap_or_default());
    }
    total(&json).with_context(|| {
        format!(
            "no command was answered: {}",
            log.lines().next().unwrap_or_default()
        )
    })
}

/// The file isn't always valid JSON, since it repeats the commands' arguments unquoted. Its rate is sometimes
/// a hundredth of the real one, so only its count is used.
fn total(json: &str) -> Option<f64> {
    let (_, rest) = json.split_once("\"Totals\"")?.1.split_once("\"Count\":")?;
    let count: f64 = rest.split([',', '}']).next()?.trim().parse().ok()?;
    (count > 0.0).then_some(count)
}

impl Side {
    fn load(servers: Servers, suite: &Suite, keys: u64) -> Result<Side> {
        let servers = servers.filled(0)?;
        if servers.measured().is_err() {
            run_commands(&servers, suite.peer_commands()?)?;
        }
        let (primary, empty) = (servers.process_ids()?[0], servers.resident_bytes()?[0]);
        if let Some(arguments) = suite.preload(keys)? {
            run_memtier(&servers, &arguments, Duration::ZERO)?;
        }
        run_commands(&servers, suite.first_commands()?)?;
        // Buffers are freed meanwhile.
        thread::sleep(Duration::from_secs(1));
        Ok(Side {
            data_bytes: servers.resident_bytes()?[0].saturating_sub(empty),
            servers,
            primary,
            rates: Vec::new(),
            costs: Vec::new(),
        })
    }

    fn measure(&mut self, arguments: &[String], time: Duration) -> Result<()> {
        let before = cpu_time(&[self.primary])?;
        let count = run_memtier(&self.servers, arguments, time)?;
        let nanoseconds = cpu_time(&[self.primary])? - before;
        self.costs.push(nanoseconds as f64 / 1000.0 / count);
        self.rates.push(count / time.as_secs_f64());
        Ok(())
    }
}

/// A suite's figures.
struct Row {
    name: String,
    /// Our CPU time for a command and the peer's, in microseconds.
    costs: [f64; 2],
    /// Ours divided by the peer's: that time, the rate, and the memory.
    ratios: [Option<f64>; 3],
}

fn most_keys(options: &Options) -> u64 {
    options.keys.map_or(250_000, Into::into)
}

/// Our set-up, the peer's, and their description.
fn setups(options: &Options) -> Result<(Setup, Setup, &'static str)> {
    match &options.variant[..] {
        [] => Ok((
            Setup::OursAsShipped,
            Setup::Peer,
            "in memory mode with read leases",
        )),
        [name] if name == "production" => Ok((
            Setup::OursInProduction,
            Setup::PeerWithLog,
            "with the flags of production.md, adaptive durability and read leases, and the peer with `appendfsync everysec`",
        )),
        other => bail!("--variant {}: spec has only `production`", other.join(", ")),
    }
}

fn measure_suite(options: &Options, name: &str, suite: &Suite) -> Result<Row> {
    let time = options.seconds(2);
    let arguments = suite.run(most_keys(options), time)?;
    let (ours, peer, _) = setups(options)?;
    let ours = Servers::ours_on(Link::Veth, options, ours)?;
    let peer = Servers::peer_on(Link::Veth, peer)?.with_context(peer_version)?;
    let mut peer = Side::load(peer, suite, most_keys(options)).context("the peer")?;
    let mut ours = Side::load(ours, suite, most_keys(options)).context("Electrode")?;
    for _ in 0..options.rounds(3) {
        peer.measure(&arguments, time).context("the peer")?;
        ours.measure(&arguments, time).context("Electrode")?;
    }
    let ratio = |ours: &[f64], peer: &[f64]| {
        Some(median(
            ours.iter().zip(peer).map(|(ours, peer)| ours / peer),
        ))
    };
    let memory = ours.data_bytes as f64 / peer.data_bytes as f64;
    Ok(Row {
        name: name.to_owned(),
        ratios: [
            ratio(&ours.costs, &peer.costs),
            ratio(&ours.rates, &peer.rates),
            (peer.data_bytes >= LEAST_DATA).then_some(memory),
        ],
        costs: [ours.costs, peer.costs].map(median),
    })
}

impl Row {
    fn cells(&self) -> Vec<Cell> {
        let costs = self.costs.map(|cost| Cell::Number(cost, 1));
        let cells = [Cell::text(&self.name)].into_iter().chain(costs);
        cells.chain(self.ratios.map(ratio_cell)).collect()
    }
}

fn ratio_cell(ratio: Option<f64>) -> Cell {
    ratio.map_or(Cell::text(""), |ratio| Cell::Number(ratio, 2))
}

fn geometric_mean(ratios: impl Iterator<Item = f64>) -> Option<f64> {
    let logarithms: Vec<_> = ratios.map(f64::ln).collect();
    let sum: f64 = logarithms.iter().sum();
    (!logarithms.is_empty()).then(|| (sum / logarithms.len() as f64).exp())
}

/// The chosen suites' names and files, in the order of the names.
fn chosen(options: &Options, directory: &Path) -> Result<Vec<(String, PathBuf)>> {
    let entries =
        fs::read_dir(directory).with_context(|| format!("--suites {}", directory.display()))?;
    let named = entries.flatten().filter_map(|entry| {
        let file = entry.file_name().into_string().ok()?;
        let name = file
            .strip_prefix("memtier_benchmark-")?
            .strip_suffix(".yml")?;
        let is_named = options.only.iter().any(|part| name.contains(part));
        (is_named || options.only.is_empty()).then(|| (name.to_owned(), entry.path()))
    });
    let mut all: Vec<_> = named.collect();
    all.sort();
    ensure!(
        !all.is_empty(),
        "--suites {}: it has no chosen file memtier_benchmark-*.yml",
        directory.display()
    );
    Ok(all.into_iter().step_by(options.every.get()).collect())
}

pub(crate) fn measure(options: &Options) -> Result<Table> {
    let directory = options.suites.as_deref().context(
        "give --suites the folder test-suites of the PyPI package redis-benchmarks-specification",
    )?;
    let (files, (.., set_up)) = (chosen(options, directory)?, setups(options)?);
    let version = Command::new(MEMTIER).arg("--version").output();
    version.with_context(|| format!("this needs {MEMTIER} in PATH"))?;
    let (mut rows, mut notes) = (Vec::new(), Vec::new());
    for (name, file) in files {
        match Suite::read(&file).and_then(|suite| measure_suite(options, &name, &suite)) {
            Ok(row) => {
                let cells: Vec<_> = row.cells().iter().map(Cell::to_string).collect();
                eprintln!("{}", cells.join(" | "));
                rows.push(row);
            }
            Err(error) => notes.push(format!("No result for {name}: {error:#}.")),
        }
    }
    let mean = |column: usize| geometric_mean(rows.iter().filter_map(|row| row.ratios[column]));
    let name = format!("geometric mean of {} suites", rows.len());
    let start = [&name, "", ""].map(Cell::text).into_iter();
    let means = start.chain([0, 1, 2].map(mean).map(ratio_cell)).collect();
    Ok(Table {
        setting: format!(
            "At most {} keys, and one thread of {MEMTIER}; over veth, {set_up}; medians of {} rounds of {} s, in \
             turn. The peer is {}, with two replicas and without WAIT.",
            most_keys(options),
            options.rounds(3),
            options.seconds(2).as_secs(),
            peer_version()
        ),
        columns: vec![
            "suite",
            "primary's CPU per command, µs",
            "peer's",
            "CPU ratio",
            "rate ratio",
            "memory ratio",
        ],
        rows: rows.iter().map(Row::cells).chain([means]).collect(),
        notes,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suite_may_go_on_while_some_memory_is_available() {
        let meminfo = |kib| format!("MemTotal: 800 kB\nMemFree: 1 kB\nMemAvailable: {kib} kB\n");
        assert!(has_spare_memory(&meminfo(101)));
        assert!(!has_spare_memory(&meminfo(99)));
    }

    #[test]
    fn the_totals_are_found_behind_those_of_single_commands() {
        let json =
            "{\"Sets\":{\"Count\": 1},\"Totals\":{\n\t\"Count\": 20\n\t,\"Ops/sec\": 9.50\n}";
        assert_eq!(total(json), Some(20.0));
        assert_eq!(total(&json.replace("20", "0")), None);
    }
}

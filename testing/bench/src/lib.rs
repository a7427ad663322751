//! Benchmarks: real groups in different settings, measured alternately in one run, as a table. They
//! assert nothing about time. Run by `cargo xtask bench NAME`.

mod loss;
mod measured;
mod network;
mod paper;
mod peers;
mod store;
mod table;

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use argh::FromArgs;
use electrode_lab::Launch;

use table::Table;

/// The longest time that a setting is measured at once, in seconds: an hour.
const LONGEST: u64 = 3600;

/// The most rounds.
const MOST: usize = 1000;

/// The most state, in MiB.
const MOST_STATE: u32 = 64 << 10;

/// Measures one figure.
type Measure = fn(&Options) -> Result<Table>;

/// The figures.
const FIGURES: &[(&str, Measure)] = &[
    ("amplification", store::footprint::measure_amplification),
    ("archive", store::moving::measure_archive),
    ("cluster", store::cluster::measure),
    ("commands", store::commands::measure),
    ("follow", store::moving::measure_follow),
    ("follower", store::follower::measure),
    ("gain", store::gain::measure),
    ("limit", store::footprint::measure_limit),
    ("links", store::links::measure),
    ("loss", loss::measure),
    ("memory", store::memory::measure),
    ("paper", paper::measure),
    ("pauses", store::production::faults::measure),
    ("production", store::production::measure),
    ("reads", store::reads::measure),
    ("resync", store::resync::measure),
    ("spec", store::spec::measure),
    ("threads", store::production::threads::measure),
    ("tools", store::moving::measure_tools),
    ("zones", store::zones::measure),
];

/// measure real groups in network namespaces.
/// production: the manual's set-up beside Valkey; pauses: how long its writes wait when a replica stalls or dies;
/// threads: CPU time of the replica's thread with and without I/O threads, beside Valkey;
/// zones: values of 64 bytes to 1 MB over links with delay and loss, beside Valkey or Redis;
/// reads: GET at a backup with a lease, beside a replica of Valkey, and what leases cost writes;
/// spec: Redis's public benchmark suites beside Valkey; it needs --suites, and memtier_benchmark in PATH;
/// commands: CPU time of every command on values of two sizes, beside Valkey;
/// gain: rates and the primary's own CPU time, accelerated against plain, with 3 to 7 replicas;
/// paper: the Electrode paper's evaluation, with a plot; also on real hosts;
/// memory: resident bytes per item, beside Valkey or Redis; limit: peak memory under a limit; amplification: bytes written to disk;
/// loss: values of 20 kB while 5 % and 10 % of all packets are lost;
/// links: writes over narrow and long links, and how soon a backup that was away catches up;
/// resync: a replica that lost everything catches up; follow: a cut-over from Valkey or Redis under load;
/// archive: what one costs; tools: backup, export, import and native puts;
/// cluster: a primary's death and a move of slots beside Valkey 9, and CPU per command with 8 groups
#[derive(Clone, FromArgs, Debug)]
pub(crate) struct Options {
    /// which figure
    #[argh(positional)]
    name: String,
    /// how long each setting is measured, each time (default: 2 for spec and zones, 1 for paper, otherwise 5)
    #[argh(option)]
    seconds: Option<u64>,
    /// how often each setting is measured (default: mostly 3)
    #[argh(option)]
    rounds: Option<usize>,
    /// resync, tools, amplification, cluster, memory --variant applications: mebibytes of values; limit: the limit (default 1024)
    #[argh(option, default = "1024")]
    state_mib: u32,
    /// limit: in disk mode
    #[argh(switch)]
    on_disk: bool,
    /// production, threads, paper, zones, memory, limit, resync, follow, archive, cluster, commands, links, reads, gain: measure only this row, counted from 1; may be repeated
    #[argh(option)]
    row: Vec<usize>,
    /// for `production` only this variant: plain, tls, five or slow-disks (repeatable); for `memory`: applications; for `spec`: production
    #[argh(option)]
    variant: Vec<String>,
    /// production: start no groups in memory mode or without the fast path
    #[argh(switch)]
    only_peer: bool,
    /// spec: the folder test-suites of the PyPI package redis-benchmarks-specification
    #[argh(option)]
    suites: Option<PathBuf>,
    /// spec: only the suites with this text in their names (repeatable)
    #[argh(option)]
    only: Vec<String>,
    /// spec: a sample of one suite in so many (default 1)
    #[argh(option, default = "NonZeroUsize::MIN")]
    every: NonZeroUsize,
    /// spec: the most keys of a suite (default 250000); zones: of a row
    #[argh(option)]
    keys: Option<std::num::NonZeroU64>,
    /// paper: a file with a line `replica ADDRESS COMMAND` for each host and a line `client COMMAND`, where COMMAND
    /// starts a shell there, such as `ssh root@a sh` (default: network namespaces on this machine)
    #[argh(option)]
    hosts: Option<PathBuf>,
    /// paper: the directory for paper.svg and paper.csv (default: target)
    #[argh(option, default = "PathBuf::from(\"target\")")]
    output: PathBuf,
    /// the replicas' --hook: xdp or tc (default: xdp)
    #[argh(option)]
    hook: Option<String>,
    /// threads: the replicas' --io-threads (default 1)
    #[argh(option, default = "1")]
    io_threads: usize,
    /// print JSON instead of a table
    #[argh(switch)]
    json: bool,
    /// the replicas' binary (default: `electrode` beside this one; with --hosts, the one on each host's PATH)
    #[argh(option)]
    binary: Option<PathBuf>,
    /// zones: a binary of Electrode to compare with, in place of Valkey
    #[argh(option)]
    other: Option<PathBuf>,
}

impl Options {
    fn seconds(&self, otherwise: u64) -> Duration {
        Duration::from_secs(self.seconds.unwrap_or(otherwise))
    }

    fn rounds(&self, otherwise: usize) -> usize {
        self.rounds.unwrap_or(otherwise)
    }

    fn binary(&self) -> Result<PathBuf> {
        match &self.binary {
            Some(binary) => Ok(binary.clone()),
            None => Ok(std::env::current_exe()
                .context("finding this binary")?
                .with_file_name("electrode")),
        }
    }

    /// Replicas of that binary as in the paper, in memory mode and without a key, with this value of `--accelerate`.
    fn launch(&self, programs: &str) -> Result<Launch> {
        self.launch_in("memory", programs)
    }

    /// The same with this value of `--durability`.
    fn launch_in(&self, durability: &str, programs: &str) -> Result<Launch> {
        let launch = Launch::new(self.binary()?).accelerate(programs);
        let launch = launch.with(&["--durability", durability, "--insecure"]);
        Ok(self
            .hook
            .iter()
            .fold(launch, |launch, hook| launch.with(&["--hook", hook])))
    }

    fn check(&self) -> Result<()> {
        if let Some(seconds) = self.seconds.filter(|it| !(1..=LONGEST).contains(it)) {
            bail!("--seconds {seconds}: from 1 to {LONGEST}");
        }
        if let Some(rounds) = self.rounds.filter(|it| !(1..=MOST).contains(it)) {
            bail!("--rounds {rounds}: from 1 to {MOST}");
        }
        if !(1..=MOST_STATE).contains(&self.state_mib) {
            bail!("--state-mib {}: from 1 to {MOST_STATE}", self.state_mib);
        }
        Ok(())
    }
}

/// Measures the figure that the arguments name. Returns a table, JSON, or the help text.
///
/// # Errors
/// There is no such figure, or this machine can't measure it.
pub fn figures(arguments: &[&str]) -> Result<String> {
    let options = match Options::from_args(&["electrode-bench"], arguments) {
        Ok(options) => options,
        Err(early) if early.status.is_ok() => return Ok(early.output),
        Err(early) => bail!("{}", early.output.trim_end()),
    };
    let Some((name, measure)) = FIGURES.iter().find(|(name, _)| *name == options.name) else {
        let names: Vec<&str> = FIGURES.iter().map(|(name, _)| *name).collect();
        bail!(
            "no figure is called {}; there are {}",
            options.name,
            names.join(", ")
        );
    };
    options.check()?;
    if options.hosts.is_none() && !electrode_lab::is_root() {
        bail!("network namespaces and programs in the kernel need root: run it with sudo");
    }
    electrode_lab::clean_on_signals().context("handling signals")?;
    let table = measure(&options)?;
    match options.json {
        true => Ok(table.json(name)?),
        false => Ok(table.to_string()),
    }
}

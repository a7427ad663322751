//! The pauses of a group with a large typed state, while it serializes and transfers that.

use std::cell::Cell;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use argh::FromArgs;
use electrode::typed::{Application, Client};
use electrode::{Admin, Config, Context, StatusReport};
use futures_util::future::try_join_all;
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

use crate::processes::{Group, Side};

const PAGE_BYTES: usize = 1024;
const CLIENTS: u64 = 16;
/// The next checkpoint may be as many bytes of log away as the state has.
const TIMEOUT: Duration = Duration::from_secs(600);

/// Measure the longest pauses with a large state, and the most CPU time of a replica between two commands.
#[derive(FromArgs)]
#[argh(subcommand, name = "large")]
pub(crate) struct Arguments {
    /// the state's size in MiB
    #[argh(option, default = "1024")]
    mib: u64,
    /// a directory on the disk for the logs
    #[argh(option, default = "std::env::temp_dir()")]
    directory: PathBuf,
}

/// A command writes one page.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Pages(imbl::OrdMap<u64, Arc<str>>);

impl Application for Pages {
    const NAME: &str = "pages";
    type Command = (u64, Arc<str>);
    type Output = ();
    type Query = ();
    type Answer = usize;

    fn apply(&mut self, _: &Context, (number, page): Self::Command) {
        note_step();
        self.0.insert(number, page);
    }

    fn query(&self, (): ()) -> usize {
        self.0.len()
    }
}

fn write_page(number: u64) -> (u64, Arc<str>) {
    let page = format!("{number:016x}").repeat(PAGE_BYTES / 16);
    (number, page.into())
}

static LONGEST_STEP_NS: AtomicU64 = AtomicU64::new(0);

/// Notes the CPU time of the replica's thread since its last command. No step in between was longer.
fn note_step() {
    thread_local!(static LAST: Cell<Option<Duration>> = const { Cell::new(None) });
    let now = Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
    if let Some(last) = LAST.replace(Some(now)) {
        LONGEST_STEP_NS.fetch_max((now - last).as_nanos() as u64, Ordering::Relaxed);
    }
}

pub(crate) fn take_longest_step_ns() -> u64 {
    LONGEST_STEP_NS.swap(0, Ordering::Relaxed)
}

pub(crate) async fn run(arguments: &Arguments) -> Result<()> {
    let pages = (arguments.mib << 20) / PAGE_BYTES as u64;
    ensure!(pages > 0, "--mib must be 1 or more");
    let mut group = Group::start(Side::Large, &arguments.directory)?;
    let client = Client::<Pages>::connect(&group.config)?.with_deadline(TIMEOUT);
    for first in (0..pages).step_by(64) {
        try_join_all((first..first + 64).map(|number| client.execute(write_page(number)))).await?;
    }
    let load = Load { client, pages };
    println!("| during | time | writes/s | most CPU | p99.9 | slowest reply | view changes |");
    println!("| --- | ---: | ---: | ---: | ---: | ---: | ---: |");

    let log = group.directory.path().join("replica-0/log");
    let checkpoint = move || {
        let last = last_checkpoint(&log)?;
        wait_until(|| Ok(last_checkpoint(&log)? > last))
    };
    load.during("a checkpoint", &mut group, &[0, 1, 2], checkpoint)
        .await?;

    let admin = Admin::connect(&group.config)?.with_timeout(TIMEOUT);
    let file = group.directory.path().join("backup");
    let backup = move || Ok(admin.backup(file).map(drop)?);
    load.during("a backup", &mut group, &[0, 1, 2], backup)
        .await?;

    let backup = reports(&group.config)?
        .into_iter()
        .find(|it| it.role == "backup");
    let replaced = backup.context("the group has no backup")?.index;
    group.replace(replaced)?;
    let config = group.config.clone();
    let recovery =
        move || wait_until(|| Ok(reports(&config)?.iter().filter(|it| it.is_ready()).count() == 3));
    let others = [(replaced + 1) % 3, (replaced + 2) % 3];
    load.during("a state transfer", &mut group, &others, recovery)
        .await?;
    ensure!(
        load.client.query(()).await? as u64 == pages,
        "pages are missing"
    );
    Ok(())
}

/// Clients that overwrite pages all over the state.
struct Load {
    client: Client<Pages>,
    pages: u64,
}

impl Load {
    /// Runs until `work` is done, and prints a row with the steps of the `serving` replicas.
    async fn during(
        &self,
        name: &str,
        group: &mut Group,
        serving: &[u8],
        work: impl FnOnce() -> Result<()> + Send + 'static,
    ) -> Result<()> {
        let longest_step = |group: &mut Group| {
            let mut steps = serving.iter().map(|index| group.longest_step_ns(*index));
            steps.try_fold(0, |most, step| anyhow::Ok(step?.max(most)))
        };
        let view =
            |config| anyhow::Ok(reports(config)?.iter().map(|it| it.view).max().unwrap_or(0));
        let config = group.config.clone();
        let first_view = view(&config)?;
        self.client.execute(write_page(0)).await?;
        longest_step(group)?;
        let started = Instant::now();
        let work = tokio::task::spawn_blocking(work);
        let loops = (0..CLIENTS).map(async |mut count| {
            let mut latencies = Vec::new();
            while !work.is_finished() {
                count += CLIENTS;
                let sent = Instant::now();
                let command = write_page(count * 7919 % self.pages);
                self.client.execute(command).await?;
                latencies.push(sent.elapsed());
            }
            anyhow::Ok(latencies)
        });
        let mut latencies = try_join_all(loops).await?.concat();
        work.await??;
        let seconds = started.elapsed().as_secs_f64();
        latencies.sort();
        let slowest = latencies.last().context("no write was sent")?;
        println!(
            "| {name} | {seconds:.1} s | {:.0} | {:.1} ms | {:.1} ms | {:.1} ms | {} |",
            latencies.len() as f64 / seconds,
            longest_step(group)? as f64 / 1e6,
            latencies[latencies.len() * 999 / 1000].as_secs_f64() * 1e3,
            slowest.as_secs_f64() * 1e3,
            view(&config)? - first_view,
        );
        Ok(())
    }
}

fn reports(config: &Config) -> Result<Vec<StatusReport>> {
    let answers = electrode::status(config, Duration::from_millis(500))?;
    Ok(answers
        .into_iter()
        .filter_map(|it| it.report.ok())
        .collect())
}

/// The name of the newest checkpoint file.
fn last_checkpoint(log: &std::path::Path) -> Result<Option<String>> {
    let files = std::fs::read_dir(log)?.flatten();
    let names = files.filter_map(|file| file.file_name().into_string().ok());
    Ok(names.filter(|name| name.starts_with("checkpoint-")).max())
}

fn wait_until(mut is_met: impl FnMut() -> Result<bool>) -> Result<()> {
    let until = Instant::now() + TIMEOUT;
    while !is_met()? {
        ensure!(Instant::now() < until, "not done after {TIMEOUT:?}");
        std::thread::sleep(Duration::from_millis(100));
    }
    Ok(())
}

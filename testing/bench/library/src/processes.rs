//! A group of three replica processes, with a temporary directory.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result};
use argh::{FromArgValue, FromArgs};
use electrode::{Accelerate, Builder, Config, Durability, Replica, StateMachine};
use tempfile::TempDir;
use tracing_subscriber::filter::LevelFilter;

use crate::large::{self, Pages};
use crate::ledger::Ledger;

/// What a replica runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, FromArgValue)]
pub(crate) enum Side {
    /// Openraft, which sends each append at once. That suits few clients.
    Pipelined,
    /// Openraft, which has one append in flight to each follower, and so makes larger batches.
    Batched,
    Adaptive,
    Disk,
    Large,
}

/// Run one replica; the benchmarks do that.
#[derive(FromArgs)]
#[argh(subcommand, name = "replica")]
pub(crate) struct Arguments {
    #[argh(positional)]
    side: Side,
    #[argh(positional)]
    directory: PathBuf,
    #[argh(positional)]
    index: u8,
}

/// Runs a replica. It replies to each line of its input with its longest step, and ends with its input.
pub(crate) fn serve(arguments: &Arguments) -> Result<()> {
    std::thread::spawn(|| {
        for _ in std::io::stdin().lines() {
            println!("{}", large::take_longest_step_ns());
        }
        std::process::exit(0);
    });
    let ledger = || Replica::typed(Ledger::default());
    match arguments.side {
        Side::Adaptive => run(arguments, ledger().adaptive_durability(true)),
        Side::Disk => run(arguments, ledger().durability(Durability::Disk)),
        Side::Large => {
            // A warning explains a pause or a view change.
            let warnings = tracing_subscriber::fmt().with_max_level(LevelFilter::WARN);
            warnings.with_writer(std::io::stderr).init();
            let replica = Replica::typed(Pages::default()).background_snapshots();
            run(arguments, replica.adaptive_durability(true))
        }
        Side::Pipelined | Side::Batched => {
            let addresses = config(&arguments.directory)?.resolve()?;
            let log = state_dir(&arguments.directory, arguments.index);
            let pipelines = arguments.side == Side::Pipelined;
            let serving = crate::peer::serve(arguments.index, addresses, &log, pipelines);
            crate::runtime()?.block_on(serving)
        }
    }
}

fn run(arguments: &Arguments, replica: Builder<impl StateMachine>) -> Result<()> {
    let replica = replica
        .group(config(&arguments.directory)?)
        .index(arguments.index)
        .state_dir(state_dir(&arguments.directory, arguments.index));
    Ok(replica.accelerate(Accelerate::None).run()?)
}

fn config(directory: &Path) -> Result<Config> {
    Ok(Config::load(directory.join("config.txt"))?)
}

fn state_dir(directory: &Path, index: u8) -> PathBuf {
    directory.join(format!("replica-{index}"))
}

/// Dropping it ends the replicas and removes their files.
pub(crate) struct Group {
    side: Side,
    replicas: Vec<Process>,
    pub(crate) config: Config,
    pub(crate) directory: TempDir,
    /// Where adaptive durability copies unsynced ops.
    runtime_directory: TempDir,
}

struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Group {
    /// The files are below `parent`, which should be on the disk to measure.
    pub(crate) fn start(side: Side, parent: &Path) -> Result<Group> {
        let directory = tempfile::tempdir_in(parent)
            .with_context(|| format!("making a directory in {}", parent.display()))?;
        let listeners = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0"));
        let mut lines = String::new();
        for listener in listeners {
            lines += &format!("replica {}\n", listener?.local_addr()?);
        }
        std::fs::write(directory.path().join("config.txt"), lines)?;
        let mut group = Group {
            side,
            replicas: Vec::new(),
            config: config(directory.path())?,
            directory,
            runtime_directory: tempfile::tempdir_in("/dev/shm")?,
        };
        for index in 0..3 {
            group.replicas.push(group.spawn(index)?);
        }
        Ok(group)
    }

    pub(crate) fn addresses(&self) -> Result<Vec<SocketAddr>> {
        Ok(self.config.resolve()?)
    }

    /// Kills a replica, and starts it again without its files.
    pub(crate) fn replace(&mut self, index: u8) -> Result<()> {
        self.replicas.remove(index.into());
        let old = self.directory.path().join("replaced");
        std::fs::rename(state_dir(self.directory.path(), index), old)?;
        self.replicas.insert(index.into(), self.spawn(index)?);
        Ok(())
    }

    /// The longest step of a replica since the last call, in nanoseconds.
    pub(crate) fn longest_step_ns(&mut self, index: u8) -> Result<u64> {
        let Process(child) = &mut self.replicas[usize::from(index)];
        writeln!(child.stdin.as_mut().context("no input")?)?;
        let mut line = String::new();
        BufReader::new(child.stdout.as_mut().context("no output")?).read_line(&mut line)?;
        line.trim().parse().context("a replica has ended")
    }

    fn spawn(&self, index: u8) -> Result<Process> {
        let child = Command::new(std::env::current_exe()?)
            .args(["replica", &format!("{:?}", self.side).to_lowercase()])
            .arg(self.directory.path())
            .arg(index.to_string())
            .env("RUNTIME_DIRECTORY", self.runtime_directory.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        Ok(Process(child))
    }
}

//! One test binary, and how it is run.
//!
//! The binaries run directly, not through cargo-nextest: installing that takes as long as the whole
//! test run, and a process for each test would build the eBPF programs again in each.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::OnceLock;
use std::time::{Duration, Instant};
use std::{iter, thread};

use anyhow::{Context, Result, anyhow, bail};
use electrode_testkit::setup::{self, Setup};

use super::compiler;
use super::leftovers::{GRACE, Mark};
use super::sandbox::Sandbox;
use super::tiers::{self, Lane};
use crate::FEATURES;
use crate::cargo::{Executable, cargo, executables, root, target};

/// Most tests of groups wait, so even two cores run this many at a time.
const MIN_THREADS: usize = 6;

/// More groups at a time would only load the machine.
const MAX_THREADS: usize = 8;

/// A binary that runs longer than this hangs, also on a slow machine.
const TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// The programs that tests run. The other examples are compiled into tests, and linted.
const PROGRAMS: &[&str] = &[
    "--bins",
    "--example=client",
    "--example=counter",
    "--example=election",
];

/// All test binaries of the workspace.
#[derive(Debug)]
pub(super) struct Suites {
    /// The system tests. They take longest, so they start before the others are built.
    pub(super) system: Suite,
    others: OnceLock<Result<Vec<Suite>>>,
    /// The packages whose tests are left out, by their folders.
    excluded: &'static [&'static str],
}

impl Suites {
    /// Builds the system tests, and leaves the others to the first call of [`Suites::others`].
    pub(super) fn build_system(excluded: &'static [&'static str]) -> Result<Suites> {
        let system = Suite::build("--test=system", excluded)?.pop();
        Ok(Suites {
            system: system.context("cargo built no system tests")?,
            others: OnceLock::new(),
            excluded,
        })
    }

    /// Builds all of them in one call of cargo, which keeps more CPUs busy than two.
    pub(super) fn build_all(excluded: &'static [&'static str]) -> Result<Suites> {
        let mut others = Suite::build("--tests", excluded)?;
        if excluded.is_empty() {
            let tests = others.iter().flat_map(Suite::qualified_tests);
            tiers::check(&tests.collect::<Vec<_>>())?;
        }
        others.sort_by_key(|suite| tiers::order(&suite.name));
        let system = others.iter().position(|suite| suite.name == "cli/system");
        Ok(Suites {
            system: others.remove(system.context("cargo built no system tests")?),
            others: Ok(others).into(),
            excluded,
        })
    }

    /// The suites other than the system tests, fastest first.
    pub(super) fn others(&self) -> Result<&[Suite]> {
        let build = || Ok(Suites::build_all(self.excluded)?.others()?.to_vec());
        let built = self.others.get_or_init(build).as_deref();
        built.map_err(|error| anyhow!("{error:#}"))
    }

    /// The same, when another thread has built them.
    pub(super) fn await_others(&self) -> Result<&[Suite]> {
        self.others.wait();
        self.others()
    }

    pub(super) fn all(&self) -> Result<impl Iterator<Item = &Suite>> {
        Ok(iter::once(&self.system).chain(self.others()?))
    }

    /// The same suites, each with a change.
    pub(super) fn map(&self, change: impl Fn(&Suite) -> Suite) -> Result<Suites> {
        Ok(Suites {
            system: change(&self.system),
            others: Ok(self.others()?.iter().map(change).collect()).into(),
            excluded: self.excluded,
        })
    }
}

/// A test binary with the names of its tests.
#[derive(Clone, Debug)]
pub(super) struct Suite {
    /// `package/target`: `vr/lib`, `cli/system`.
    pub(super) name: String,
    pub(super) tests: Vec<String>,
    directory: PathBuf,
    binary: PathBuf,
    sandbox: Option<Sandbox>,
    setup: Setup,
}

/// The size of random searches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Size {
    Tenth,
    Full,
    /// Full, and twice that for the longest searches.
    Long,
}

/// What a run printed, and whether it succeeded.
#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) output: String,
    pub(super) success: bool,
    pub(super) took: Duration,
}

impl Suite {
    /// Builds the test binaries that this argument of cargo selects.
    fn build(selection: &str, excluded: &[&str]) -> Result<Vec<Suite>> {
        let mut command = cargo();
        // With `--workspace`, every selection has the same features, so no crate is compiled twice.
        command.args(["build", "--workspace", selection]);
        command.args((excluded.iter()).map(|folder| format!("--exclude=electrode-{folder}")));
        compiler::wrap(&mut command)?;
        let built = executables(command.args(PROGRAMS).args(FEATURES))?;
        let tests = built.into_iter().filter(|built| built.is_test);
        tests.map(Suite::list).collect()
    }

    fn list(built: Executable) -> Result<Suite> {
        let package = built.folder.file_name().unwrap_or_default().display();
        let target = if built.is_library { "lib" } else { &built.name };
        let mut suite = Suite {
            name: format!("{package}/{target}"),
            tests: Vec::new(),
            directory: built.folder,
            binary: built.path,
            sandbox: None,
            setup: Setup::default(),
        };
        let listed = suite.command().args(["--list", "--format=terse"]).output();
        let listed = listed.with_context(|| suite.binary.display().to_string())?;
        if !listed.status.success() {
            bail!("{} --list: {}", suite.binary.display(), listed.status);
        }
        let lines = String::from_utf8_lossy(&listed.stdout);
        let names = lines.lines().filter_map(|line| line.strip_suffix(": test"));
        suite.tests = names.map(str::to_owned).collect();
        Ok(suite)
    }

    /// The same suite, to be run in this sandbox.
    pub(super) fn inside(&self, sandbox: &Sandbox) -> Suite {
        let sandbox = Some(sandbox.clone());
        Suite {
            sandbox,
            ..self.clone()
        }
    }

    /// Those of its tests that take this set-up, to be run under it.
    pub(super) fn under(&self, setup: Setup) -> Suite {
        let mut suite = Suite {
            setup,
            ..self.clone()
        };
        suite
            .tests
            .retain(|test| tiers::takes(&self.qualified(test), setup));
        suite
    }

    /// Its name in reports and logs, with the set-up unless that is the default.
    pub(super) fn title(&self) -> String {
        match self.setup {
            Setup::Production => self.name.clone(),
            other => format!("{}@{other}", self.name),
        }
    }

    /// `package/target::name`, as filters and the table of tiers name a test.
    pub(super) fn qualified(&self, test: &str) -> String {
        format!("{}::{test}", self.name)
    }

    pub(super) fn qualified_tests(&self) -> impl Iterator<Item = String> {
        self.tests.iter().map(|test| self.qualified(test))
    }

    /// Runs these tests, which are all of one lane.
    pub(super) fn run(&self, tests: &[&str], size: Size, lane: Lane) -> Result<Outcome> {
        let started = Instant::now();
        let logs = if self.sandbox.is_some() {
            "test-logs/sandbox"
        } else {
            "test-logs"
        };
        let directory = target()?
            .join(logs)
            .join(format!("{lane:?}-{size:?}").to_lowercase());
        fs::create_dir_all(&directory).with_context(|| directory.display().to_string())?;
        let path = directory.join(self.title().replace('/', "-") + ".log");
        // A file, unlike a pipe, ends with the binary even if a failed test leaves a child behind.
        let log = File::create(&path).with_context(|| path.display().to_string())?;
        let mut command = self.command();
        let valkey = crate::tools::valkey_folder()?.join("bin/valkey-server");
        if valkey.exists() {
            command.env(electrode_testkit::VALKEY, valkey);
        }
        if size != Size::Tenth {
            command.env(electrode_testkit::FULL, "1");
        }
        if size == Size::Long {
            command.env(electrode_testkit::LONG, "1");
        }
        let threads = threads(&self.name, lane, size);
        command.arg(format!("--test-threads={threads}"));
        command.arg("--exact").args(tests);
        command.stdout(log.try_clone()?).stderr(log.try_clone()?);
        let mark = Mark::put(&mut command);
        let mut success = wait(&mut command, TIMEOUT)?;
        for process in mark.end(GRACE) {
            writeln!(
                &log,
                "a test left this process, which was killed: {process}"
            )?;
            success = false;
        }
        let output = String::from_utf8_lossy(&fs::read(&path)?).into_owned();
        Ok(Outcome {
            output,
            success,
            took: started.elapsed(),
        })
    }

    /// The binary, in the environment that `cargo test` would give it.
    fn command(&self) -> Command {
        let mut command = match &self.sandbox {
            Some(sandbox) => sandbox.command(&self.binary, &self.directory, self.setup),
            None => Command::new(&self.binary),
        };
        // Nix names a file that doesn't exist, and redis-rs then opens no TLS connection.
        if std::env::var_os("SSL_CERT_FILE").is_some_and(|file| fs::metadata(file).is_err()) {
            command.env_remove("SSL_CERT_FILE");
        }
        command
            .env(setup::VARIABLE, self.setup.to_string())
            .current_dir(root().join(&self.directory))
            .env("CARGO_MANIFEST_DIR", &self.directory)
            .stdin(Stdio::null());
        command
    }
}

/// The number of a suite's tests that run at a time.
fn threads(suite: &str, lane: Lane, size: Size) -> usize {
    let cores = thread::available_parallelism().map_or(1, usize::from);
    // xtask's tests write scripts, which can't be run while another thread starts a process.
    if lane == Lane::Exclusive || suite.starts_with("xtask/") {
        1
    } else if lane == Lane::Background {
        // More threads would together outweigh their low priority.
        cores
    } else if size == Size::Full {
        // The gate's groups move much data. Six on two slow cores miss their deadlines, and take twice as long in all.
        (cores + 1).min(MAX_THREADS)
    } else {
        cores.clamp(MIN_THREADS, MAX_THREADS)
    }
}

/// Whether the command succeeds. It is killed at the timeout.
fn wait(command: &mut Command, timeout: Duration) -> Result<bool> {
    let name = command.get_program().display().to_string();
    let mut child = command.spawn().with_context(|| name.clone())?;
    let started = Instant::now();
    while started.elapsed() < timeout {
        if let Some(status) = child.try_wait()? {
            return Ok(status.success());
        }
        thread::sleep(Duration::from_millis(20));
    }
    println!("{name} was killed after {} s", timeout.as_secs());
    child.kill()?;
    child.wait()?;
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tests_that_need_the_machine_run_one_at_a_time() {
        assert!(threads("cli/system", Lane::Foreground, Size::Tenth) >= MIN_THREADS);
        assert_eq!(threads("cli/system", Lane::Exclusive, Size::Full), 1);
    }

    #[test]
    fn a_binary_that_hangs_is_killed_and_fails() {
        assert!(wait(&mut Command::new("true"), TIMEOUT).unwrap());
        assert!(!wait(&mut Command::new("false"), TIMEOUT).unwrap());
        assert!(!wait(Command::new("sleep").arg("600"), Duration::ZERO).unwrap());
    }
}

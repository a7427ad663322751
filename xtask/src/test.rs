//! `cargo xtask test` and `cargo xtask gate`: the tiers of tests.

pub(crate) mod compiler;
mod leftovers;
mod programs;
mod report;
mod sandbox;
mod schedule;
mod suite;
mod tiers;

use std::env;
use std::process::Command;

use anyhow::{Context, Result, bail};
use argh::FromArgs;
use electrode_testkit::setup::Setup;

use crate::FEATURES;
use crate::cargo::{Part, cargo};
use crate::tools::{self, Needed};
use report::Report;
use sandbox::Sandbox;
use schedule::Schedule;
use suite::{Size, Suite, Suites};
use tiers::Tier;

/// install what is missing, build, and run the tests
#[derive(FromArgs, Debug)]
#[argh(subcommand, name = "test")]
pub(crate) struct Test {
    /// run only the tests, of any tier, that have this in `package/target::name`
    #[argh(positional)]
    filter: Option<String>,

    /// run everything: also the gate, all set-ups, all seeds, the mutations, programs written for Redis, `cargo install`, and every VM scenario on every kernel
    #[argh(switch)]
    all: bool,

    /// run them as the flake's check `tests` does: without root or network, and with only its files and commands
    #[argh(switch)]
    sandbox: bool,

    /// run only the system tests that take a set-up, under this one: production, fast, full, full-volatile, shards or trial
    #[argh(option)]
    setup: Option<Setup>,
}

/// run what CI adds to `test`: lints, docs, packages, API listings, more seeds, real clients, Nix, some VMs
#[derive(FromArgs, Debug)]
#[argh(subcommand, name = "gate")]
pub(crate) struct Gate {}

pub(crate) fn test(arguments: &Test) -> Result<()> {
    let mut report = Report::open()?;
    let suites = |build: &dyn Fn() -> Result<Suites>| {
        let mut suites = prepare(Needed::Tests, build)?;
        if let Some(setup) = arguments.setup {
            suites = suites.map(|suite| suite.under(setup))?;
        }
        if arguments.sandbox {
            sandboxed(&suites)
        } else {
            Ok(suites)
        }
    };
    match (&arguments.filter, arguments.all) {
        (Some(_), true) => bail!("--all runs everything: give no filter with it"),
        (None, true) if arguments.sandbox => bail!("--all includes --sandbox: give only one"),
        (None, true) if arguments.setup.is_some() => {
            bail!("--all includes the set-ups: give no --setup with it")
        }
        (Some(filter), false) => {
            let suites = suites(&|| Suites::build_all(&[]))?;
            let chosen = |test: &str| test.contains(filter) && tiers::of(test) != Tier::Child;
            let mut tests = suites.all()?.flat_map(Suite::qualified_tests);
            if !tests.any(|test| chosen(&test)) {
                bail!("no test has {filter:?} in its `package/target::name`");
            }
            run(Schedule::of(&suites, &chosen), &mut report)?;
        }
        (None, false) => {
            let suites = suites(&|| Suites::build_system(tiers::DEFERRED))?;
            run(Schedule::of(&suites, &tiers::is_default), &mut report)?;
        }
        (None, true) => {
            let suites = prepare(Needed::Gate, &|| Suites::build_all(&[]))?;
            let everything = Schedule {
                size: Size::Long,
                ..Schedule::of(&suites, &|_| true)
            };
            with_checks(everything, tiers::needs_sandbox, "--all", &mut report)?;
            for setup in [
                Setup::Fast,
                Setup::Full,
                Setup::FullVolatile,
                Setup::Shards,
                Setup::OneAddress,
                Setup::OneThread,
                Setup::FourThreads,
            ] {
                let suites = &suites.map(|suite| suite.under(setup))?;
                run(
                    Schedule {
                        suites,
                        ..everything
                    },
                    &mut report,
                )?;
            }
            report.command("mutations", &mut xtask(&["sim", "--mutations"])?);
            report.command("installation", &mut xtask(&["install"])?);
        }
    }
    report.close()
}

pub(crate) fn gate() -> Result<()> {
    let mut report = Report::open()?;
    let suites = prepare(Needed::Gate, &|| Suites::build_system(&[]))?;
    let chosen = |test: &str| matches!(tiers::of(test), Tier::Gate | Tier::Deferred);
    let schedule = Schedule {
        size: Size::Full,
        ..Schedule::of(&suites, &chosen)
    };
    with_checks(schedule, tiers::samples_sandbox, "--test", &mut report)?;
    report.close()
}

/// Installs the tools and builds test binaries.
fn prepare(needed: Needed, build: &dyn Fn() -> Result<Suites>) -> Result<Suites> {
    Part::new("tools").run(|| tools::provide(needed))?;
    Part::new("build").run(build)
}

/// Provides what the chosen system tests start, and runs the schedule.
fn run(schedule: Schedule<'_>, report: &mut Report) -> Result<()> {
    let tests = schedule.suites.system.qualified_tests();
    let tests: Vec<_> = tests.filter(|test| (schedule.chosen)(test)).collect();
    if tests.iter().any(|test| tiers::of(test) == Tier::Programs) {
        report.check("programs", Part::new("programs").run(programs::install));
    }
    if tests.iter().any(|test| tiers::upgrades(test)) {
        report.check(
            "previous release",
            Part::new("previous release").run(crate::chaos::provide_previous),
        );
    }
    Part::new("tests").run(|| schedule.run(report))
}

fn sandboxed(suites: &Suites) -> Result<Suites> {
    let sandbox = Sandbox::prepare()?;
    suites.map(|suite| suite.inside(&sandbox))
}

/// Repeats tests in the sandbox. Skips are expected there, and the tests are counted already, so it has a
/// report of its own.
fn repeat_in_sandbox(suites: &Suites, chosen: fn(&str) -> bool) -> Result<()> {
    let mut report = Report::default();
    Schedule::of(&sandboxed(suites)?, &chosen).run(&mut report)?;
    report.failures()
}

/// Runs the schedule with the rest of the gate. That repeats the tests `in_sandbox`, and runs the VM scenarios that
/// the flag `machines` selects.
fn with_checks(
    schedule: Schedule<'_>,
    in_sandbox: fn(&str) -> bool,
    machines: &str,
    report: &mut Report,
) -> Result<()> {
    let foreground = |report: &mut Report| {
        let repeated = Part::new("sandbox").run(|| repeat_in_sandbox(schedule.suites, in_sandbox));
        report.check("sandbox", repeated);
        let mut doc_tests = cargo();
        doc_tests.args(["test", "--quiet", "--doc", "--workspace", "--no-fail-fast"]);
        doc_tests.args(["--profile", "ci"]).args(FEATURES);
        // Both of the next steps may install packages, so they don't overlap.
        report.command("nix", &mut xtask(&["nix"])?);
        report.commands([
            ("virtual machines", &mut xtask(&["vm", machines])?),
            ("doc tests", &mut doc_tests),
        ]);
        Ok(())
    };
    let background = |report: &mut Report| {
        let verified = tools::output_of(&mut xtask(&["verify"])?);
        report.check("verify", verified.map(|output| print!("{output}")));
        Ok(())
    };
    let schedule = Schedule {
        foreground: &foreground,
        background: &background,
        ..schedule
    };
    run(schedule, report)
}

/// Another task, as a process whose output can be read.
fn xtask(arguments: &[&str]) -> Result<Command> {
    let mut command = Command::new(env::current_exe().context("the path of xtask")?);
    command.args(arguments);
    Ok(command)
}

//! `cargo xtask test` and `cargo xtask gate`: the tiers of tests.

pub(crate) mod compiler;
mod leftovers;
mod programs;
mod report;
mod sandbox;
mod schedule;
mod suite;
mod tiers;

use std::process::Command;
use std::{env, panic, thread};

use anyhow::{Context, Result, bail};
use argh::FromArgs;
use electrode_testkit::setup::Setup;

use crate::FEATURES;
use crate::cargo::{Part, cargo};
use crate::tools::{self, Needed};
use report::Report;
use sandbox::Sandbox;
use schedule::Planned;
use suite::{Mode, Suite};
use tiers::Tier;

/// install what is missing, build, and run the tests, fastest first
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

    /// run only the system tests that take a set-up, under this one: production, full, full-volatile, shards or trial
    #[argh(option)]
    setup: Option<Setup>,
}

/// run what CI adds to `test`: lints, docs, packages, API listings, more seeds, real clients, Nix, some VMs
#[derive(FromArgs, Debug)]
#[argh(subcommand, name = "gate")]
pub(crate) struct Gate {}

pub(crate) fn test(arguments: &Test) -> Result<()> {
    let mut report = Report::open()?;
    let suites = || {
        let mut suites = build(Needed::Tests)?;
        if let Some(setup) = arguments.setup {
            suites = under(&suites, setup);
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
            let suites = suites()?;
            let chosen = |suite: &Suite, test: &str| suite.qualified(test).contains(filter);
            if run(&suites, chosen, Mode::Scaled, &mut report)? == 0 {
                bail!("no test has {filter:?} in its `package/target::name`");
            }
        }
        (None, false) => {
            let suites = suites()?;
            let chosen = |suite: &Suite, test: &str| {
                matches!(
                    tiers::of(&suite.qualified(test)),
                    Tier::Default | Tier::Scaled
                )
            };
            run(&suites, chosen, Mode::Scaled, &mut report)?;
        }
        (None, true) => {
            let suites = build(Needed::Gate)?;
            with_checks(&suites, &mut report, "--all", |report| {
                run(&suites, |_, _| true, Mode::Full, report)?;
                for setup in [Setup::Full, Setup::FullVolatile, Setup::Shards] {
                    run(&under(&suites, setup), |_, _| true, Mode::Full, report)?;
                }
                Ok(())
            })?;
            report.command("mutations", &mut xtask(&["sim", "--mutations"])?);
            report.command("installation", &mut xtask(&["install"])?);
        }
    }
    report.close()
}

pub(crate) fn gate() -> Result<()> {
    let mut report = Report::open()?;
    let suites = build(Needed::Gate)?;
    let chosen = |suite: &Suite, test: &str| {
        matches!(tiers::of(&suite.qualified(test)), Tier::Scaled | Tier::Gate)
    };
    with_checks(&suites, &mut report, "--test", |report| {
        run(&suites, chosen, Mode::Full, report).map(drop)
    })?;
    report.close()
}

/// Installs the tools and builds the test binaries. Returns them, fastest first.
fn build(needed: Needed) -> Result<Vec<Suite>> {
    Part::new("tools").run(|| tools::provide(needed))?;
    let mut suites = Part::new("build").run(Suite::build)?;
    let names = suites.iter().flat_map(Suite::qualified_tests);
    tiers::check(&names.collect::<Vec<_>>())?;
    suites.sort_by_key(|suite| tiers::order(&suite.name));
    Ok(suites)
}

/// Runs the chosen tests of each suite. Returns their number.
fn run(
    suites: &[Suite],
    chosen: impl Fn(&Suite, &str) -> bool,
    mode: Mode,
    report: &mut Report,
) -> Result<usize> {
    let runs_programs = |suite: &Suite| {
        let mut tests = suite.tests.iter().filter(|test| chosen(suite, test));
        tests.any(|test| tiers::of(&suite.qualified(test)) == Tier::Programs)
    };
    if suites.iter().any(runs_programs) {
        report.check("programs", Part::new("programs").run(programs::install));
    }
    let mut planned: Vec<Planned<'_>> = Vec::new();
    for suite in suites {
        let is_test = |test| tiers::of(&suite.qualified(test)) != Tier::Child;
        let tests = suite.tests.iter().map(String::as_str);
        let tests = tests.filter(|test| is_test(test) && chosen(suite, test));
        planned.push((suite, tests.collect()));
    }
    planned.retain(|(_, tests)| !tests.is_empty());
    let upgrades = |(suite, tests): &Planned<'_>| {
        tests
            .iter()
            .map(|test| suite.qualified(test))
            .any(|test| tiers::UPGRADES.iter().any(|start| test.starts_with(start)))
    };
    if planned.iter().any(upgrades) {
        report.check(
            "previous release",
            Part::new("previous release").run(crate::chaos::provide_previous),
        );
    }
    let count = planned.iter().map(|(_, tests)| tests.len()).sum();
    Part::new("tests").run(|| schedule::run(planned, mode, report))?;
    Ok(count)
}

fn under(suites: &[Suite], setup: Setup) -> Vec<Suite> {
    suites.iter().map(|suite| suite.under(setup)).collect()
}

fn sandboxed(suites: &[Suite]) -> Result<Vec<Suite>> {
    let sandbox = Sandbox::prepare()?;
    Ok(suites.iter().map(|suite| suite.inside(&sandbox)).collect())
}

/// The default tier in the sandbox, except for what only computes. Skips are expected there, and its
/// tests are counted already, so it has a report of its own.
fn repeat_in_sandbox(suites: &[Suite]) -> Result<()> {
    let mut report = Report::default();
    let chosen = |suite: &Suite, test: &str| tiers::needs_sandbox(&suite.qualified(test));
    run(&sandboxed(suites)?, chosen, Mode::Scaled, &mut report)?;
    report.failures()
}

/// Runs `tests`, and the rest of the gate with the VM scenarios that the flag `machines` selects.
fn with_checks(
    suites: &[Suite],
    report: &mut Report,
    machines: &str,
    tests: impl FnOnce(&mut Report) -> Result<()>,
) -> Result<()> {
    // Tests of groups mostly wait, so the lints get the CPU time that those leave.
    let mut verify = Command::new("nice");
    verify.args(["-n", "19"]).arg(xtask(&[])?.get_program());
    thread::scope(|scope| {
        let verifying = scope.spawn(|| tools::output_of(verify.arg("verify")));
        tests(report)?;
        let repeated = Part::new("sandbox").run(|| repeat_in_sandbox(suites));
        report.check("sandbox", repeated);
        let verified = verifying
            .join()
            .unwrap_or_else(|it| panic::resume_unwind(it));
        report.check("verify", verified.map(|output| print!("{output}")));
        anyhow::Ok(())
    })?;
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
}

/// Another task, as a process whose output can be read.
fn xtask(arguments: &[&str]) -> Result<Command> {
    let mut command = Command::new(env::current_exe().context("the path of xtask")?);
    command.args(arguments);
    Ok(command)
}

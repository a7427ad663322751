//! `cargo xtask test` and `cargo xtask gate`: the tiers of tests.

mod programs;
mod report;
mod schedule;
mod suite;
mod tiers;

use std::env;
use std::process::Command;

use anyhow::{Context, Result, bail};
use argh::FromArgs;

use crate::cargo::{Part, cargo};
use crate::tools::{self, Needed};
use crate::{FEATURES, checks, sim};
use report::Report;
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

    /// run everything: also the gate, programs written for Redis, `cargo install`, and every VM scenario on every kernel
    #[argh(switch)]
    all: bool,
}

/// run what CI adds to `test`: lints, docs, packages, API listings, all seeds, mutations, real clients, Nix, some VMs
#[derive(FromArgs, Debug)]
#[argh(subcommand, name = "gate")]
pub(crate) struct Gate {}

pub(crate) fn test(arguments: &Test) -> Result<()> {
    let mut report = Report::open()?;
    match (&arguments.filter, arguments.all) {
        (Some(_), true) => bail!("--all runs everything: give no filter with it"),
        (Some(filter), false) => {
            let suites = build(Needed::Tests)?;
            let chosen = |suite: &Suite, test: &str| suite.qualified(test).contains(filter);
            if run(&suites, chosen, Mode::Scaled, &mut report)? == 0 {
                bail!("no test has {filter:?} in its `package/target::name`");
            }
        }
        (None, false) => {
            let suites = build(Needed::Tests)?;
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
            run(&suites, |_, _| true, Mode::Full, &mut report)?;
            gate_checks(&mut report)?;
            report.command("mutations", &mut xtask(&["sim", "--mutations"])?);
            report.command("installation", &mut xtask(&["install"])?);
            report.command("virtual machines", &mut xtask(&["vm", "--all"])?);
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
    sim::while_building_mutations(|| -> Result<()> {
        run(&suites, chosen, Mode::Full, &mut report)?;
        gate_checks(&mut report)?;
        // Most of these scenarios use one CPU.
        report.commands([
            ("virtual machines", &mut xtask(&["vm", "--test"])?),
            ("mutations", &mut xtask(&["sim", "--mutations"])?),
        ]);
        Ok(())
    })??;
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
    let count = planned.iter().map(|(_, tests)| tests.len()).sum();
    Part::new("tests").run(|| schedule::run(planned, mode, report))?;
    Ok(count)
}

/// The gate without its test binaries, mutations and virtual machines. A failed check doesn't stop the others.
fn gate_checks(report: &mut Report) -> Result<()> {
    for (name, check) in checks::ALL {
        report.check(name, Part::new(name).run(check));
    }
    let mut doc_tests = cargo();
    doc_tests.args(["test", "--quiet", "--doc", "--workspace", "--no-fail-fast"]);
    doc_tests.args(["--profile", "ci"]).args(FEATURES);
    report.command("doc tests", &mut doc_tests);
    report.command("nix", &mut xtask(&["nix"])?);
    Ok(())
}

/// Another task, as a process whose output can be read.
fn xtask(arguments: &[&str]) -> Result<Command> {
    let mut command = Command::new(env::current_exe().context("the path of xtask")?);
    command.args(arguments);
    Ok(command)
}

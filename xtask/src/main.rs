//! The repository's tasks: `cargo xtask test` runs everything, `verify` only the checks without
//! tests, and `fix` repairs what can be repaired automatically.

#![forbid(unsafe_code)]

mod cargo;
mod chaos;
mod deb;
mod edges;
mod nix;
mod packages;
mod redis;
mod reproduce;
mod runner;
mod sim;
mod tidy;
mod tools;
mod vm;

use std::process::ExitCode;

use anyhow::Result;
use argh::FromArgs;

use cargo::{CargoFailed, Part};

/// tasks of the repository
#[derive(FromArgs, Debug)]
struct Xtask {
    #[argh(subcommand)]
    task: Task,
}

#[derive(FromArgs, Debug)]
#[argh(subcommand)]
enum Task {
    Test(Test),
    Verify(Verify),
    Fix(Fix),
    Tidy(Tidy),
    Vm(vm::Vm),
    Nix(nix::Nix),
    Deb(deb::Deb),
    Reproduce(reproduce::Reproduce),
    Redis(redis::Redis),
    Sim(Sim),
    Chaos(Chaos),
    Upgrade(Upgrade),
    Figures(Figures),
}

/// install what is missing, verify, build and run every test
#[derive(FromArgs, Debug)]
#[argh(subcommand, name = "test")]
struct Test {}

/// check format, edges, words, lints, documentation and packages; writes nothing
#[derive(FromArgs, Debug)]
#[argh(subcommand, name = "verify")]
struct Verify {}

/// format, and apply the lints' own suggestions
#[derive(FromArgs, Debug)]
#[argh(subcommand, name = "fix")]
struct Fix {}

/// check who imports whom, published descriptions, and words in the sources; writes nothing
#[derive(FromArgs, Debug)]
#[argh(subcommand, name = "tidy")]
struct Tidy {}

/// run the simulator: --seeds N, --seed S --trace, --hours N, --mutations, --speed (more: cargo xtask sim --help)
#[derive(FromArgs, Debug)]
#[argh(subcommand, name = "sim")]
struct Sim {}

/// run real replicas under chaos: --minutes N, --seed S, --replicas N (more: cargo xtask chaos --help)
#[derive(FromArgs, Debug)]
#[argh(subcommand, name = "chaos")]
struct Chaos {}

/// the same with the previous release in half of the replicas; each changes its release whenever it starts again
#[derive(FromArgs, Debug)]
#[argh(subcommand, name = "upgrade")]
struct Upgrade {}

/// measure real groups: clients, disk, failover, loss, overload, sizes, state, store (more: cargo xtask figures --help)
#[derive(FromArgs, Debug)]
#[argh(subcommand, name = "figures")]
struct Figures {}

fn main() -> ExitCode {
    // The simulator and the chaos runner parse their own arguments.
    let mut arguments = std::env::args_os().skip(1);
    let first = arguments.next();
    let arguments: Vec<_> = arguments.collect();
    match first.as_ref().and_then(|first| first.to_str()) {
        Some("sim") => return exit(sim::run(&arguments)),
        Some("chaos") => return exit(chaos::run(&arguments)),
        Some("upgrade") => return exit(chaos::upgrade(&arguments)),
        Some("figures") => return exit(chaos::figures(&arguments)),
        _ => {}
    }
    // A test program parses its own arguments too.
    let mut arguments = std::env::args_os().skip(1);
    if arguments.next().is_some_and(|first| first == runner::TASK) {
        return exit(runner::run(arguments));
    }
    let Xtask { task } = argh::from_env();
    exit(match task {
        Task::Test(_) => test(),
        Task::Verify(_) => verify(),
        Task::Fix(_) => fix(),
        Task::Tidy(_) => tidy::check(),
        Task::Vm(arguments) => vm::run(&arguments),
        Task::Nix(_) => nix::run(),
        Task::Deb(arguments) => deb::run(&arguments),
        Task::Reproduce(_) => reproduce::run(),
        Task::Redis(arguments) => redis::run(&arguments),
        Task::Sim(_) => sim::run(&[]),
        Task::Chaos(_) => chaos::run(&[]),
        Task::Upgrade(_) => chaos::upgrade(&[]),
        Task::Figures(_) => chaos::figures(&[]),
    })
}

fn exit(done: Result<()>) -> ExitCode {
    match done {
        Ok(()) => ExitCode::SUCCESS,
        // cargo has already printed the reason, so nothing is added.
        Err(error) if error.is::<CargoFailed>() => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("xtask: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Features that are off by default: commands with dependencies that their libraries don't need.
const FEATURES: &[&str] = &["--features", "bpf-asm/cli"];

fn verify() -> Result<()> {
    Part::new("format").cargo(&["fmt", "--all", "--check"])?;
    Part::new("tidy").run(tidy::check)?;
    let clippy = ["clippy", "--workspace", "--all-targets", "--profile", "ci"];
    Part::new("lints").cargo(&[&clippy[..], FEATURES, &["--", "-D", "warnings"]].concat())?;
    // This finds links that lead nowhere.
    let doc = ["doc", "--workspace", "--no-deps", "--profile", "ci"];
    let strict = ["--config", "build.rustdocflags=['-D', 'warnings']"];
    Part::new("documentation").cargo(&[&doc[..], FEATURES, &strict].concat())?;
    packages::pack()
}

fn test() -> Result<()> {
    Part::new("tools").run(tools::provide)?;
    verify()?;
    // All steps select the same packages, because another selection has other features and would be
    // built again.
    let test = ["test", "--profile", "ci", "--no-fail-fast", "--workspace"];
    let test = [&test[..], FEATURES].concat();
    Part::new("build").cargo(&[&test[..], &["--no-run"]].concat())?;
    Part::new("tests in the documentation").cargo(&[&test[..], &["--doc"]].concat())?;
    // The simulator has to notice each rule that is removed. It is built once more for this.
    sim::run(&["--mutations".into()])?;
    Part::new("nix").run(nix::run)?;
    Part::new("virtual machines").run(vm::run_all)?;
    // This comes last, so that cargo's own summary ends the output. The summary also has the
    // duration.
    let runner = runner::configuration()?;
    let tests = [&test[..], &["--tests", "--config", &runner]].concat();
    Part::new("tests").last(&tests)
}

fn fix() -> Result<()> {
    let clippy = ["clippy", "--workspace", "--all-targets", "--fix"];
    Part::new("lints").cargo(&[&clippy[..], &["--allow-dirty", "--allow-staged"]].concat())?;
    Part::new("format").cargo(&["fmt", "--all"])
}

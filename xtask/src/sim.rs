//! `cargo xtask sim` runs the optimised simulator, which parses its own arguments (`cargo xtask sim
//! --help`).

use std::ffi::OsString;
use std::process::Command;

use anyhow::{Context, Result};

use crate::cargo::{CargoFailed, Part, cargo, target};

/// Runs the simulator with these arguments. `--mutations` runs the test that removes one rule after
/// the other.
pub(crate) fn run(arguments: &[OsString]) -> Result<()> {
    if arguments.iter().any(|argument| argument == "--mutations") {
        return Part::new("mutations").run(mutations);
    }
    let mut command = cargo();
    command.args([
        "run",
        "--quiet",
        "--profile=dist",
        "--package",
        "electrode-sim",
    ]);
    command
        .args(["--bin", "electrode-sim", "--"])
        .args(arguments);
    let status = command.status().context("starting the simulator")?;
    if !status.success() {
        return Err(CargoFailed::new("run electrode-sim").into());
    }
    Ok(())
}

/// The command for the mutation tests. Their flag changes every crate, so they have a target
/// directory of their own, and no other build ever sees a mutated one.
fn mutation_tests() -> Result<Command> {
    let mut flags = std::env::var_os("RUSTFLAGS").unwrap_or_default();
    flags.push(" --cfg electrode_mutations");
    let mut command = cargo();
    command
        .args(["test", "--profile", "ci", "--package", "electrode-sim"])
        .args(["--test", "sim", "--target-dir"])
        .arg(target()?.join("mutations"))
        .env("RUSTFLAGS", flags)
        // This would take precedence over RUSTFLAGS.
        .env_remove("CARGO_ENCODED_RUSTFLAGS");
    Ok(command)
}

/// Builds and runs the mutation tests.
fn mutations() -> Result<()> {
    let status = mutation_tests()?.args(["--", "--nocapture"]).status();
    if !status.context("starting the mutation tests")?.success() {
        return Err(CargoFailed::new("test electrode-sim").into());
    }
    Ok(())
}

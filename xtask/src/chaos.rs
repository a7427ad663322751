//! `cargo xtask chaos` tests real replicas under faults, and parses its own arguments (`cargo xtask
//! chaos --help`). `cargo xtask figures` measures in the same lab.

use std::ffi::OsString;
use std::process::Command;

use anyhow::{Context, Result};

use crate::cargo::{CargoFailed, cargo, target};
use crate::reproduce::export;

/// Builds the replicas' binary and the chaos runner, and starts the runner with these arguments.
pub(crate) fn run(arguments: &[OsString]) -> Result<()> {
    // This profile has assertions and overflow checks, which find bugs and cost little.
    build_and_run("ci", arguments)
}

/// The same for figures, with the release profile.
pub(crate) fn figures(arguments: &[OsString]) -> Result<()> {
    let has = |word: &str| arguments.iter().any(|argument| argument == word);
    let mut all = [&["figures".into()], arguments].concat();
    if has("clients") && !has("--other") {
        all.extend(previous("release")?);
    }
    build_and_run("release", &all)
}

/// The release before this one, and its commit.
const PREVIOUS: (&str, &str) = ("0.1.0", "8659da8");

/// As [`run`], with the previous release in half of the replicas.
pub(crate) fn upgrade(arguments: &[OsString]) -> Result<()> {
    build_and_run("ci", &[&previous("ci")?, arguments].concat())
}

/// The arguments that name the previous release. It is built from the history, once.
fn previous(profile: &str) -> Result<[OsString; 2]> {
    let (release, commit) = PREVIOUS;
    let folder = target()?.join("releases").join(release);
    let binary = folder.join("target").join(profile).join("electrode");
    if !binary.exists() {
        let tree = folder.join("tree");
        export(commit, &tree)?;
        let built = cargo()
            .current_dir(&tree)
            .env("CARGO_TARGET_DIR", folder.join("target"))
            .args(["build", "--quiet", "--locked", "--profile", profile])
            .args(["--package", "electrode-cli"])
            .status()
            .context("starting cargo build")?;
        if !built.success() {
            return Err(CargoFailed::new("build of the previous release").into());
        }
    }
    Ok(["--other".into(), binary.into_os_string()])
}

fn build_and_run(profile: &str, arguments: &[OsString]) -> Result<()> {
    // A single build, so that both share their dependencies.
    let built = cargo()
        .args(["build", "--quiet", "--profile", profile])
        .args(["--features", "bpf-asm/cli"])
        .args(["--package", "electrode-cli", "--package", "electrode-chaos"])
        .status()
        .context("starting cargo build")?;
    if !built.success() {
        return Err(CargoFailed::new("build").into());
    }
    // The runner looks for the replicas' binary in its own folder.
    let status = Command::new(target()?.join(profile).join("electrode-chaos"))
        .args(arguments)
        .status()
        .context("starting electrode-chaos")?;
    if !status.success() {
        return Err(CargoFailed::new("xtask chaos").into());
    }
    Ok(())
}

//! Runs cargo and the parts of a task, each with its name and its duration.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::Instant;

use anyhow::{Context, Result, bail};

/// The root of the repository.
pub(crate) fn root() -> PathBuf {
    let manifest = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    manifest.parent().map(PathBuf::from).unwrap_or(manifest)
}

/// The cargo that started this task, so that the same toolchain is used.
pub(crate) fn cargo() -> Command {
    let mut command = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.current_dir(root());
    // `cargo run` sets these for xtask. Build scripts that watch them would run again whenever
    // cargo is called by hand in between.
    for (name, _) in env::vars_os() {
        let own = |start| name.to_string_lossy().starts_with(start);
        if own("CARGO_PKG_") || own("CARGO_MANIFEST_") {
            command.env_remove(name);
        }
    }
    command
}

/// The folder for cargo's builds: `target` in the repository, unless the environment or cargo's
/// configuration names another. Tasks put their own files there too.
pub(crate) fn target() -> Result<PathBuf> {
    static TARGET: OnceLock<PathBuf> = OnceLock::new();
    if let Some(known) = TARGET.get() {
        return Ok(known.clone());
    }
    let asked = target_of(&mut cargo())?;
    Ok(TARGET.get_or_init(|| asked).clone())
}

/// The target folder that this cargo reports.
fn target_of(cargo: &mut Command) -> Result<PathBuf> {
    let output = cargo
        .args(["metadata", "--format-version", "1", "--no-deps"])
        .output()
        .context("starting cargo metadata")?;
    if !output.status.success() {
        bail!(
            "cargo metadata: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        );
    }
    let metadata: serde_json::Value =
        serde_json::from_slice(&output.stdout).context("cargo's metadata")?;
    let folder = metadata["target_directory"].as_str();
    Ok(folder.context("cargo names no target folder")?.into())
}

/// A part of a task.
pub(crate) struct Part {
    name: &'static str,
    started: Instant,
}

impl Part {
    pub(crate) fn new(name: &'static str) -> Part {
        println!("== {name}");
        Part {
            name,
            started: Instant::now(),
        }
    }

    /// Runs the work and prints its duration.
    pub(crate) fn run<T>(self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        let done = work()?;
        println!("== {}: {} s", self.name, self.started.elapsed().as_secs());
        Ok(done)
    }

    /// Runs cargo and prints the duration.
    pub(crate) fn cargo(self, arguments: &[&str]) -> Result<()> {
        self.run(|| run(arguments))
    }
}

/// Runs cargo.
pub(crate) fn run(arguments: &[&str]) -> Result<()> {
    let described = arguments.join(" ");
    let status = cargo()
        .args(arguments)
        .status()
        .with_context(|| format!("starting cargo {described}"))?;
    if !status.success() {
        return Err(CargoFailed(described).into());
    }
    Ok(())
}

/// An executable that cargo has built.
#[derive(Debug)]
pub(crate) struct Executable {
    /// The folder of its package.
    pub(crate) folder: PathBuf,
    pub(crate) name: String,
    pub(crate) is_test: bool,
    pub(crate) is_library: bool,
    pub(crate) path: PathBuf,
}

/// Runs cargo with the profile of the tests. Returns the executables that it has built or that were up to date.
pub(crate) fn executables(cargo: &mut Command) -> Result<Vec<Executable>> {
    let output = cargo
        .args([
            "--profile",
            "ci",
            "--message-format",
            "json-render-diagnostics",
        ])
        .stderr(std::process::Stdio::inherit())
        .output()
        .context("starting cargo")?;
    if !output.status.success() {
        return Err(CargoFailed::new("build").into());
    }
    let mut found = Vec::new();
    for line in String::from_utf8_lossy(&output.stdout).lines() {
        let message: serde_json::Value = serde_json::from_str(line).context("cargo's messages")?;
        let text = |value: &serde_json::Value| value.as_str().map(str::to_owned);
        let manifest = text(&message["manifest_path"]);
        let (name, path) = (
            text(&message["target"]["name"]),
            text(&message["executable"]),
        );
        if let (Some(manifest), Some(name), Some(path)) = (manifest, name, path) {
            let folder = Path::new(&manifest).parent().map(PathBuf::from);
            found.push(Executable {
                folder: folder.unwrap_or_default(),
                name,
                is_test: message["profile"]["test"] == true,
                is_library: message["target"]["kind"][0] == "lib",
                path: path.into(),
            });
        }
    }
    Ok(found)
}

/// A cargo command that failed. It has already printed the reason, so nothing else needs to be
/// printed.
#[derive(Debug, thiserror::Error)]
#[error("cargo {0} failed")]
pub(crate) struct CargoFailed(String);

impl CargoFailed {
    /// The arguments of the command.
    pub(crate) fn new(described: &str) -> CargoFailed {
        CargoFailed(described.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn the_target_folder_is_what_cargo_says_it_is() {
        let set = |name: &str| target_of(cargo().env(name, "/elsewhere")).unwrap();
        assert_eq!(set("CARGO_TARGET_DIR"), PathBuf::from("/elsewhere"));
        let mut unset = cargo();
        unset
            .env_remove("CARGO_TARGET_DIR")
            .env_remove("CARGO_BUILD_TARGET_DIR")
            .args(["--config", "build.target-dir='/configured'"]);
        assert_eq!(target_of(&mut unset).unwrap(), PathBuf::from("/configured"));
    }

    #[test]
    fn no_task_believes_to_know_the_target_folder() {
        let needle = concat!("root().join(\"", "target");
        let mut folders = vec![root().join("xtask/src")];
        while let Some(folder) = folders.pop() {
            for entry in fs::read_dir(folder).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() {
                    folders.push(path);
                    continue;
                }
                // Removing white space finds the call however it is split over lines.
                let text: String = fs::read_to_string(&path)
                    .unwrap()
                    .split_whitespace()
                    .collect();
                assert!(!text.contains(needle), "{}", path.display());
            }
        }
    }
}

//! Lints Python files with ruff, and checks the types of those that aren't tests with mypy.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::cargo::{root, target};
use crate::{tidy, tools};

const PACKAGES: &[&str] = &["ruff==0.17.8", "mypy==2.5.0", "ty==1.6.0"];

/// The files that are older than these checks, and exempt.
const EXEMPT: &str = include_str!("python-exempt.txt");

pub(crate) fn check() -> Result<()> {
    let mut files = tidy::files(".py")?;
    files.retain(|file| !EXEMPT.lines().any(|exempt| exempt == file));
    let sources: Vec<&String> = files.iter().filter(|file| !is_test(file)).collect();
    println!("ruff: {} files, mypy: {}", files.len(), sources.len());
    if !files.is_empty() {
        succeed(tool("ruff")?.args(["check", "--no-cache"]).args(&files))?;
    }
    if !sources.is_empty() {
        let mut mypy = tool("mypy")?;
        mypy.args(["--strict", "--cache-dir"]);
        succeed(mypy.arg(target()?.join("tools/mypy")).args(sources))?;
    }
    Ok(())
}

fn is_test(path: &str) -> bool {
    let mut parts = path.split('/');
    parts.any(|part| ["tests", "system", "scenarios"].contains(&part) || part.starts_with("test_"))
}

/// A tool of [`PACKAGES`], installed below the target directory at its first use.
pub(crate) fn tool(name: &str) -> Result<Command> {
    let environment: PathBuf = target()?
        .join("tools")
        .join(PACKAGES.join("-").replace('=', ""));
    let path = environment.join("bin").join(name);
    if !path.is_file() {
        install(&environment, PACKAGES)?;
    }
    let mut command = Command::new(path);
    command.current_dir(root());
    Ok(command)
}

/// Installs packages in a virtual environment, which it creates.
pub(crate) fn install(environment: &Path, packages: &[&str]) -> Result<()> {
    if !tools::quietly("python3", &["-c", "import ensurepip"]) {
        tools::install(&["python3-venv"]);
    }
    succeed(
        Command::new("python3")
            .args(["-m", "venv"])
            .arg(environment),
    )
    .context("sudo apt-get install python3-venv")?;
    let mut pip = Command::new(environment.join("bin/pip"));
    pip.args(["install", "--quiet", "--disable-pip-version-check"]);
    succeed(pip.args(packages))
}

fn succeed(command: &mut Command) -> Result<()> {
    let name = command.get_program().display().to_string();
    let status = command.status().with_context(|| name.clone())?;
    if !status.success() {
        bail!("{name}: {status}");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_source_needs_types() {
        assert!(is_test("vm-tests/scenarios/new.py") && is_test("tools/test_new.py"));
        assert!(!is_test("vm-tests/runner/new.py"));
    }

    #[test]
    fn every_exempt_file_exists() {
        for file in EXEMPT.lines() {
            assert!(root().join(file).is_file(), "{file}");
        }
    }
}

//! apt with its own lists and state, so that the machine's own don't change.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use anyhow::Result;

use super::architecture::Architecture;
use super::kernels::succeed;

pub(super) struct Apt {
    pub(super) state: PathBuf,
    pub(super) downloads: PathBuf,
    options: Vec<String>,
}

impl Apt {
    pub(super) fn new(folder: &Path, sources: &str, architecture: Architecture) -> Result<Apt> {
        let state = folder.join("apt");
        let downloads = folder.join("packages");
        for made in [&state, &downloads] {
            let _ = fs::remove_dir_all(made);
        }
        for made in ["lists/partial", "cache", "sources"] {
            fs::create_dir_all(state.join(made))?;
        }
        fs::create_dir_all(downloads.join("partial"))?;
        fs::write(state.join("status"), "")?;
        fs::write(state.join("sources/kernel.sources"), sources)?;
        let at = |name: &str| state.join(name).display().to_string();
        let options = [
            "Dir::Etc::SourceList=/dev/null".to_owned(),
            format!("Dir::Etc::SourceParts={}", at("sources")),
            format!("Dir::State::Lists={}", at("lists")),
            format!("Dir::Cache={}", at("cache")),
            "Acquire::Languages=none".to_owned(),
            "Acquire::IndexTargets::deb::DEP-11::DefaultEnabled=false".to_owned(),
            format!("APT::Architecture={}", architecture.debian()),
            format!("Dir::Cache::Archives={}", downloads.display()),
            // No package counts as installed.
            format!("Dir::State::Status={}", at("status")),
            // The lists of old suites have expired, but their signatures are still valid.
            "Acquire::Check-Valid-Until=false".to_owned(),
            "APT::Update::Error-Mode=any".to_owned(),
            // apt's own user may have no access to the folder.
            "APT::Sandbox::User=root".to_owned(),
        ];
        Ok(Apt {
            state,
            downloads,
            options: options.into(),
        })
    }

    pub(super) fn run(&self, command: &str, arguments: &[&str]) -> Result<Output> {
        let mut process = Command::new(command);
        for option in &self.options {
            process.args(["-o", option]);
        }
        succeed(process.args(arguments).current_dir(&self.downloads))
    }

    /// Puts these packages into `downloads`, and all that they need.
    pub(super) fn download_with_dependencies(&self, packages: &[&str]) -> Result<()> {
        let install = [
            "install",
            "-qq",
            "--download-only",
            "--no-install-recommends",
        ];
        self.run("apt-get", &[&install, packages].concat())
            .map(drop)
    }

    /// The kernel packages that a package needs.
    pub(super) fn depends(&self, package: &str) -> Result<Vec<String>> {
        let output = self.run("apt-cache", &["depends", "--important", package])?;
        let kernels = ["linux-image-", "linux-binary-", "linux-modules-"];
        let text = String::from_utf8_lossy(&output.stdout);
        let names = text
            .lines()
            .filter_map(|line| line.trim().strip_prefix("Depends: "));
        Ok(names
            .filter(|name| kernels.iter().any(|start| name.starts_with(start)))
            .map(str::to_owned)
            .collect())
    }
}

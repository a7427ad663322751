//! `nix/inputs.json`: the files of the package, and the commands that the check `tests` has, by
//! their packages in nixpkgs.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::strings;
use crate::cargo::root;

fn read() -> Result<Value> {
    serde_json::from_slice(&fs::read(root().join("nix/inputs.json"))?).context("nix/inputs.json")
}

pub(crate) fn commands() -> Result<Vec<String>> {
    let inputs = read()?;
    let packages = inputs["programs"].as_object().context("programs")?;
    Ok(packages.values().flat_map(strings).collect())
}

pub(super) fn files() -> Result<Vec<String>> {
    Ok(strings(&read()?["files"]))
}

/// Checks that the package has every file from which cargo has built `binary`.
pub(super) fn check_files(binary: &Path) -> Result<()> {
    let files = files()?;
    let path = binary.with_extension("d");
    let rule = fs::read_to_string(&path).with_context(|| path.display().to_string())?;
    let (root, target) = (root().canonicalize()?, crate::cargo::target()?);
    let words = rule.replace("\\ ", "\0");
    let sources = words.split_whitespace().skip(1);
    for source in sources.filter_map(|it| Path::new(&it.replace('\0', " ")).canonicalize().ok()) {
        if let Ok(name) = source.strip_prefix(&root) {
            ensure!(
                source.starts_with(&target) || files.iter().any(|it| name.starts_with(it)),
                "the command is built from {}: add that to `files` in nix/inputs.json",
                name.display()
            );
        }
    }
    Ok(())
}

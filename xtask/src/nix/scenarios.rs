//! Lints the scripts of the VM tests and checks their types, as the NixOS test driver does.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use serde_json::Value;

use super::strings;
use crate::cargo::root;
use crate::python::tool;
use crate::tools::output_of;

/// `scripts` has each test's `testScript` and `machines`.
pub(super) fn check(scripts: &Value, folder: &Path, nixpkgs: Option<&Path>) -> Result<()> {
    let types = match nixpkgs {
        Some(tree) => tree.join("nixos/lib/test-script-prepend.py"),
        None => root().join("nix/driver_types.py"),
    };
    let types = fs::read_to_string(&types).with_context(|| types.display().to_string())?;
    let _ = fs::remove_dir_all(folder);
    fs::create_dir_all(folder)?;
    // Each kernel has a test with the same script.
    let mut seen = BTreeSet::new();
    for (name, test) in scripts.as_object().context("the tests' scripts")? {
        let script = test["testScript"].as_str().context("a test's script")?;
        if seen.insert(script) {
            let machines = strings(&test["machines"]).join(" = create_fake_qemu_machine()\n");
            let text = format!("{types}{machines} = create_fake_qemu_machine()\n{script}");
            fs::write(folder.join(name.replace('-', "_") + ".py"), text)?;
        }
    }
    let lint = ["check", "--isolated", "--no-cache", "--select", "F"];
    output_of(tool("ruff")?.args(lint).arg(folder))?;
    let mut ty = tool("ty")?;
    ty.current_dir(folder)
        .args(["check", "--project", ".", "--python-version", "3.12"]);
    if let Some(tree) = nixpkgs {
        ty.arg("--extra-search-path");
        ty.arg(tree.join("nixos/lib/test-driver/src"));
    }
    // Without names, ty would leave out what Git ignores.
    let files = fs::read_dir(folder)?.flatten().map(|entry| entry.path());
    output_of(ty.args(files)).map(drop)
}

//! The checks that run no test: `cargo xtask verify`, and a part of the gate.

use anyhow::{Result, bail};

use crate::cargo::{Part, cargo, run};
use crate::tools::{self, Needed};
use crate::{FEATURES, api, packages, python, tidy};

type Check = fn() -> Result<()>;

/// Every check with its name, fastest first.
pub(crate) const ALL: &[(&str, Check)] = &[
    ("format", || run(&["fmt", "--all", "--check"])),
    ("tidy", tidy::check),
    ("packages", packages::pack),
    ("embedders", embedders),
    ("python", python::check),
    ("lints", lints),
    ("documentation", documentation),
    ("public API", api::check),
];

pub(crate) fn verify() -> Result<()> {
    tools::provide(Needed::Lints)?;
    ALL.iter()
        .try_for_each(|(name, check)| Part::new(name).run(check))
}

fn lints() -> Result<()> {
    let clippy = ["clippy", "--quiet", "--workspace", "--all-targets"];
    let strict = ["--profile", "ci", "--", "-D", "warnings"];
    run(&[&clippy[..], FEATURES, &strict].concat())
}

/// Builds the documentation, which finds links that lead nowhere.
pub(crate) fn documentation() -> Result<()> {
    let doc = ["doc", "--quiet", "--workspace", "--no-deps"];
    let strict = ["--config", "build.rustdocflags=['-D', 'warnings']"];
    run(&[&doc[..], &["--profile", "ci"], FEATURES, &strict].concat())
}

/// A program that depends on `electrode` compiles no C, no Redis commands and no simulator.
fn embedders() -> Result<()> {
    let mut tree = cargo();
    tree.args(["tree", "--package", "electrode", "--edges", "normal,build"]);
    let output = tree.args(["--prefix=none", "--format={p} {f}"]).output()?;
    let listed = String::from_utf8_lossy(&output.stdout);
    if !listed.contains("electrode-vr ") {
        bail!("cargo tree: {}", String::from_utf8_lossy(&output.stderr));
    }
    for line in listed.lines() {
        let unwanted = [
            "cc ",
            "electrode-redis-",
            "electrode-store ",
            "electrode-sim ",
        ];
        if unwanted.iter().any(|name| line.starts_with(name)) {
            bail!("embedders would compile {line}; see `cargo tree -p electrode -e features`");
        }
    }
    Ok(())
}

//! Runs the command lines of the flake's derivations as nixpkgs does: cargo behind `cargo auditable`,
//! and with only the package's files. `rustc.sh` stands in for the compiler, and "builds" the real
//! command, so the scripts that use the package run too.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::{evaluate, inputs, strings};
use crate::cargo::{cargo, root};
use crate::tools::output_of;
use crate::{FEATURES, group};

/// The release that the locked nixpkgs has.
pub(super) const CARGO_AUDITABLE: &str = "cargo-auditable@0.7.2";

/// What nixpkgs' standard environment gives the scripts.
const ENVIRONMENT: &str = r#"
set -eu -o pipefail
shopt -s nullglob
export REAL_RUSTC=$(command -v rustc)
triple=$(rustc --print host-tuple)
cargo() { PATH=$tools:$PATH CARGO_AUDITABLE_IGNORE_UNSUPPORTED=1 command "$real_cargo" auditable "$@"; }
runHook() { :; }
installManPage() { test -s "$1"; }
installShellCompletion() { test -s "${@: -1}"; }
"#;

/// A build directory, and a store beside it.
struct Builder<'a> {
    folder: &'a Path,
    binary: &'a Path,
    auditable: &'a Path,
}

pub(super) fn check(binary: &Path, auditable: &Path, folder: &Path) -> Result<()> {
    let cases: Value = serde_json::from_str(&evaluate("build-cases.nix")?)?;
    // Nix has the crates of every platform before a build starts.
    output_of(cargo().args(["fetch", "--locked"]))?;
    let builder = Builder {
        folder,
        binary,
        auditable,
    };
    let _ = fs::remove_dir_all(folder);
    fs::create_dir_all(builder.source())?;
    for name in inputs::files()? {
        symlink(root().join(&name), builder.source().join(name))?;
    }
    builder.build("package", &cases["package"])?;
    let objects = builder.build("objects", &cases["objects"])?;
    ensure!(fs::read(objects.join("lib/bpf/all.o"))?.starts_with(b"\x7fELF"));
    builder.build("test-programs", &cases["testPrograms"])?;

    // The checks have the whole repository, with its alias `xtask`.
    symlink(root().join(".cargo"), builder.source().join(".cargo"))?;
    let checks = cases["checks"].as_array().context("the checks")?;
    ensure!(!checks.is_empty(), "the flake has no check that runs cargo");
    for script in checks {
        builder.build("check", script)?;
    }
    // The builds of `cargo xtask test` inherit the wrapper.
    let tests = format!(
        "cargo build --workspace --bins --examples {}",
        FEATURES.join(" ")
    );
    builder.build("tests", &tests.into())?;

    builder.run_apps(&cases["apps"])?;
    builder
        .run_image(&cases["image"])
        .context("the OCI image")?;
    Ok(fs::remove_dir_all(folder)?)
}

impl Builder<'_> {
    fn source(&self) -> PathBuf {
        self.folder.join("source")
    }

    fn package(&self) -> PathBuf {
        self.folder.join("package")
    }

    /// Runs a derivation's script. Returns its output's path.
    fn build(&self, name: &str, script: &Value) -> Result<PathBuf> {
        let out = self.folder.join(name);
        let script = script.as_str().context("a script")?;
        output_of(self.shell(script).env("out", &out))
            .with_context(|| format!("Nix would fail to build {name}"))?;
        Ok(out)
    }

    fn shell(&self, script: &str) -> Command {
        let stand_in = root().join("xtask/src/nix/rustc.sh");
        let mut shell = Command::new("bash");
        shell.current_dir(self.source());
        shell.args(["-c", &format!("{ENVIRONMENT}{script}")]);
        shell.env("real_cargo", cargo().get_program());
        shell.env("tools", self.auditable.parent().unwrap_or(self.auditable));
        shell.env("package", self.package());
        shell.env("ELECTRODE", self.binary);
        shell.env("CARGO_TARGET_DIR", self.source().join("target"));
        shell.env("CARGO_NET_OFFLINE", "true");
        shell.env("RUSTC", &stand_in).env("RUSTC_WRAPPER", stand_in);
        // `cargo xtask verify` checks the format itself.
        shell.env("RUSTFMT", "true");
        shell
    }

    /// Each app has to reach its subcommand, with the arguments that `nix run` gives it.
    fn run_apps(&self, apps: &Value) -> Result<()> {
        for (name, app) in apps.as_object().context("the apps")? {
            let program = app.as_str().context("an app's program")?;
            let (script, usage) = if program.contains('\n') {
                (program.to_owned(), format!("Usage: electrode {name} "))
            } else {
                (format!("{program} \"$@\""), "Usage: electrode ".to_owned())
            };
            let help = output_of(self.shell(&script).args(["app", "--help"]))?;
            ensure!(help.starts_with(&usage), "the app {name} prints {help}");
        }
        Ok(())
    }

    /// Packs the image, and runs a group by its entry point, with nothing but its environment.
    fn run_image(&self, image: &Value) -> Result<()> {
        let archive = self.build("image.tar.gz", &image["buildCommand"])?;
        let listing = output_of(Command::new("tar").arg("-tzf").arg(archive))?;
        ensure!(listing.contains("layer/tmp/"), "it has no /tmp: {listing}");

        let config = &image["config"];
        let working = config["WorkingDir"].as_str().context("WorkingDir")?;
        ensure!(
            config["Volumes"].get(working).is_some(),
            "the state directory is below {working}, which isn't a volume"
        );
        let package = self.package().display().to_string();
        let words = strings(&config["Entrypoint"]);
        let (program, arguments) = words.split_first().context("Entrypoint")?;
        let variables = strings(&config["Env"]);
        let container = || {
            let mut command = Command::new(program.replace("$package", &package));
            command.args(arguments).env_clear();
            command.envs(variables.iter().filter_map(|pair| pair.split_once('=')));
            command
        };
        let replicas = ["0", "1", "2"].map(|index| {
            let mut command = container();
            command.args(["replica", "--index", index]);
            command.args(group::FLAGS.split(' '));
            command
        });
        let volume = self.folder.join("volume");
        fs::create_dir(&volume)?;
        group::check(&volume, replicas, container)
    }
}

//! `cargo xtask nix` checks the Nix files as far as that is possible without nixpkgs. It evaluates
//! the modules against the stand-in in `nix/`, and compares the resulting units and config.txt with
//! golden files. Then systemd and the `electrode` binary check them, and the derivations' scripts run.

mod alerts;
mod builds;
mod disk;
mod image;
pub(crate) mod inputs;
mod manual;
mod scenarios;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use argh::FromArgs;
use serde_json::Value;

use crate::cargo::{cargo, root, target};
use crate::chaos::PREVIOUS;
use crate::tools::{self, output_of};

/// The highest exposure that `systemd-analyze security` may report for a unit, in tenths.
pub(crate) const EXPOSURE_TENTHS: u32 = 25;

/// The path of the binary in the test cases. systemd requires that the file exists.
const BINARY_IN_CASES: &str = "/usr/bin/electrode";

/// check the Nix files and what the modules write, without nixpkgs; GOLDEN=write takes what comes for right
#[derive(FromArgs, Debug)]
#[argh(subcommand, name = "nix")]
pub(crate) struct Nix {
    /// a nixpkgs tree, to check the manual's snippets and the VM tests' scripts with; it needs a Nix in PATH that is new enough
    #[argh(option)]
    nixpkgs: Option<PathBuf>,
}

/// Runs all checks whose tools are installed, and names the others.
pub(crate) fn run(arguments: &Nix) -> Result<()> {
    if !tools::provided("nix-instantiate", "nix-bin") {
        println!("SKIPPED: the Nix files: no nix-instantiate here (package nix-bin)");
        return Ok(());
    }
    let binary = target()?.join("ci/electrode");
    if !binary.is_file() {
        bail!("{} is missing: cargo build --profile ci", binary.display());
    }
    let files = files()?;
    for file in &files {
        output_of(nix()?.arg("--parse").arg(file)).context("parsing")?;
    }
    with_tool("nixfmt", "nixfmt_rs", |tool| {
        output_of(Command::new(tool).arg("--check").args(&files)).map(drop)
    })?;
    with_tool("deadnix", "deadnix", |tool| {
        output_of(Command::new(tool).arg("--fail").args(&files)).map(drop)
    })?;
    let text = evaluate("module-cases.nix")?;
    let cases: Value = serde_json::from_str(&text).context("the cases as JSON")?;
    if cases["broken"] != serde_json::json!([]) {
        bail!(
            "nix/flake-cases.nix: these rules don't hold: {:#}",
            cases["broken"]
        );
    }
    if !fs::read_to_string(root().join("flake.nix"))?.contains(&format!("rev-parse {PREVIOUS}")) {
        bail!(
            "flake.nix: the advice for the input `previous` should name {PREVIOUS}, as in xtask/src/chaos.rs"
        );
    }
    let rendered = rendered(&cases)?;
    compare(&rendered)?;
    compare(&[("production.nix".into(), manual::production()?)].into())?;
    evaluate("vm-manual-debian.nix")?;
    let folder = target()?.join("nix");
    inputs::check_files(&binary)?;
    with_tool("cargo-auditable", builds::CARGO_AUDITABLE, |tool| {
        builds::check(&binary, tool, &folder.join("builds"))
    })?;
    settings_checks(&cases["settingsChecks"], &binary, &folder)?;
    special_arguments(&cases["arguments"], &folder)?;
    let mut units_and_configs = rendered;
    let debian = debian_unit(&units_and_configs["accelerated.service"])?;
    units_and_configs.insert("electrode-debian.service".into(), debian);
    let archive = fs::read_to_string(root().join("packaging/debian/electrode-archive.service"))?;
    // The manual page isn't installed here.
    let archive = archive.replace("Documentation=", "#");
    units_and_configs.insert("archive-debian.service".into(), archive);
    units(&units_and_configs, &binary)?;
    alerts::check(units_and_configs.values(), &binary, &folder.join("alerts"))?;
    image::check(&binary, &folder.join("image"))?;
    disk::check(&folder.join("disk"))?;
    let nixpkgs = arguments.nixpkgs.as_deref().map(fs::canonicalize);
    let nixpkgs = nixpkgs.transpose().context("--nixpkgs")?;
    scenarios::check(
        &cases["testScripts"],
        &folder.join("scripts"),
        nixpkgs.as_deref(),
    )?;
    manual::check(&binary, &folder.join("manual"), nixpkgs.as_deref())
}

/// The value of a file in `nix/`, as JSON.
pub(crate) fn evaluate(name: &str) -> Result<String> {
    ensure!(
        tools::provided("nix-instantiate", "nix-bin"),
        "nix/{name} needs nix-instantiate: sudo apt-get install nix-bin"
    );
    let file = root().join("nix").join(name);
    output_of(nix()?.args(["--eval", "--strict", "--json"]).arg(file))
}

/// The strings of a JSON array.
fn strings(list: &Value) -> Vec<String> {
    let items = list.as_array().into_iter().flatten();
    items.filter_map(Value::as_str).map(Into::into).collect()
}

/// The unit of the Debian package, after a check that its settings equal those of the module's
/// unit.
fn debian_unit(module: &str) -> Result<String> {
    let path = root().join("packaging/debian/electrode.service");
    let text = fs::read_to_string(&path).with_context(|| path.display().to_string())?;
    if let Some(difference) = difference(&settings(module), &settings(&text)) {
        bail!(
            "{}: not what the module writes: {difference}",
            path.display()
        );
    }
    Ok(text)
}

/// The settings of a unit for its service and its restarts, without those that depend on the
/// configuration.
fn settings(unit: &str) -> String {
    let own = [
        "ExecStart=",
        "LoadCredential=",
        "SetCredential=",
        "EnvironmentFile=",
        // The module's copy of the credentials, which a reload renews.
        "ExecReload=+",
        "RuntimeDirectory",
        "#",
    ];
    let starts = unit.lines().filter(|line| line.starts_with("StartLimit"));
    let mut lines: Vec<&str> = unit
        .lines()
        .skip_while(|line| *line != "[Service]")
        .take_while(|line| *line != "[Install]")
        .filter(|line| !line.is_empty() && !own.iter().any(|start| line.starts_with(start)))
        .chain(starts)
        .collect();
    lines.sort_unstable();
    lines.join("\n")
}

/// Every Nix file, with its full path.
fn files() -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for folder in ["", "nix", "nixos-modules"] {
        let folder = root().join(folder);
        let entries = fs::read_dir(&folder).with_context(|| folder.display().to_string())?;
        for entry in entries {
            let path = entry?.path();
            if path.extension().is_some_and(|extension| extension == "nix") {
                files.push(path);
            }
        }
    }
    files.sort();
    Ok(files)
}

/// nix-instantiate with a store and a configuration of its own. It only evaluates, and changes
/// nothing on the machine.
fn nix() -> Result<Command> {
    let folder = target()?.join("nix");
    let configuration = folder.join("conf");
    fs::create_dir_all(&configuration).with_context(|| configuration.display().to_string())?;
    fs::write(
        configuration.join("nix.conf"),
        "build-users-group =\nsubstituters =\n",
    )?;
    let mut command = Command::new("nix-instantiate");
    command
        .env("NIX_STORE_DIR", folder.join("store"))
        .env("NIX_STATE_DIR", folder.join("state"))
        .env("NIX_LOG_DIR", folder.join("log"))
        .env("NIX_CONF_DIR", configuration)
        .env("NIX_REMOTE", "local")
        .env("HOME", &folder);
    Ok(command)
}

/// Runs a check with a tool that cargo can install. It uses the tool from PATH or from `tools` in
/// the target folder, and else installs it there.
fn with_tool(name: &str, package: &str, check: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
    if tools::present(name) {
        return check(Path::new(name));
    }
    let folder = target()?.join("tools");
    let own = folder.join("bin").join(name);
    if !own.is_file() {
        println!("installing {package} into {}", folder.display());
        // A debug build takes a third of the time, and the tool only reads a few small files.
        let mut install = cargo();
        install
            .args([
                "install", package, "--locked", "--debug", "--quiet", "--root",
            ])
            .arg(&folder)
            .arg("--target-dir")
            .arg(folder.join("build"));
        if !install.status().is_ok_and(|status| status.success()) {
            println!("SKIPPED: {name} over the Nix files: cargo install {package} --locked failed");
            return Ok(());
        }
    }
    check(&own)
}

/// The results of the test cases as golden files, with names and texts.
fn rendered(cases: &Value) -> Result<BTreeMap<String, String>> {
    let mut files = BTreeMap::new();
    let units = cases["units"].as_object().context("units in the cases")?;
    for (name, unit) in units {
        let text = unit["unit"].as_str().context("a unit's text")?;
        files.insert(format!("{name}.service"), text.to_owned());
        if let Some(watcher) = unit["watcher"].as_str() {
            files.insert(format!("{name}-files.service"), watcher.to_owned());
        }
        if let Some(config) = unit["config"].as_str() {
            files.insert(format!("{name}.config.txt"), config.to_owned());
        }
    }
    let ports: BTreeMap<&String, &Value> = units
        .iter()
        .map(|(name, unit)| (name, &unit["ports"]))
        .collect();
    let complaints = serde_json::json!({
        "complaints": cases["complaints"],
        "ports": ports,
        "refused": cases["refused"],
    });
    let complaints = serde_json::to_string_pretty(&complaints)? + "\n";
    files.insert("complaints.json".into(), complaints);
    let image = serde_json::to_string_pretty(&cases["imageSettings"])? + "\n";
    files.insert("image.json".into(), image);
    Ok(files)
}

fn compare(rendered: &BTreeMap<String, String>) -> Result<()> {
    let golden = root().join("nix/golden");
    if std::env::var("GOLDEN").is_ok_and(|value| value == "write") {
        fs::create_dir_all(&golden)?;
        for (name, text) in rendered {
            fs::write(golden.join(name), text)?;
        }
        return Ok(());
    }
    for (name, text) in rendered {
        let path = golden.join(name);
        let expected = fs::read_to_string(&path).with_context(|| path.display().to_string())?;
        if let Some(difference) = difference(&expected, text) {
            bail!(
                "{}: {difference}; if that is right, GOLDEN=write cargo xtask nix",
                path.display()
            );
        }
    }
    Ok(())
}

/// The first line that differs.
fn difference(expected: &str, found: &str) -> Option<String> {
    let mut expected = expected.lines();
    let mut found = found.lines();
    for number in 1.. {
        match (expected.next(), found.next()) {
            (None, None) => return None,
            (a, b) if a == b => {}
            (a, b) => {
                let or_end = |line: Option<&str>| line.unwrap_or("(end)").to_owned();
                return Some(format!(
                    "line {number} was `{}` and is `{}`",
                    or_end(a),
                    or_end(b)
                ));
            }
        }
    }
    None
}

/// Runs the scripts that check the modules' `settings`. Only the case `misspelt` must fail.
fn settings_checks(scripts: &Value, binary: &Path, folder: &Path) -> Result<()> {
    for (name, script) in scripts.as_object().context("the checks of settings")? {
        let script = script.as_str().context("a script")?;
        let script = script.replace(BINARY_IN_CASES, "\"$0\"");
        let mut shell = Command::new("sh");
        shell.current_dir(folder).env("out", "checked");
        let output = shell.args(["-ec", &script]).arg(binary).output()?;
        let is_refused = String::from_utf8_lossy(&output.stderr).contains("no such flag");
        ensure!(
            is_refused == (name == "misspelt") && is_refused != output.status.success(),
            "the check of the settings of {name}: {output:?}"
        );
    }
    Ok(())
}

/// Checks that systemd reads the case's `words` at the end of its command `line`.
fn special_arguments(case: &Value, folder: &Path) -> Result<()> {
    if !tools::present("systemd-analyze") {
        return Ok(());
    }
    let line = case["line"].as_str().context("the command line")?;
    let line = line.replace(BINARY_IN_CASES, "/bin/echo");
    let unit = folder.join("arguments.service");
    fs::write(&unit, format!("[Service]\nExecStart={line}\n"))?;
    let mut verify = Command::new("systemd-analyze");
    let dump = output_of(
        verify
            .env("SYSTEMD_LOG_LEVEL", "debug")
            .arg("verify")
            .arg(unit),
    )?;
    // systemd prints the line for a shell, with specifiers resolved. Variables follow at the start,
    // where `$$` is a `$`.
    let mut lines = dump.lines();
    let read = lines.find_map(|it| it.trim().strip_prefix("Command Line: /bin/echo "));
    let print = format!("printf '%s\\0' {}", read.context("systemd's command line")?);
    let found = output_of(Command::new("sh").args(["-c", &print]))?;
    let words = strings(&case["words"]).into_iter();
    // A shell doesn't read systemd's `\n`.
    let expected = words.map(|it| it.replace('$', "$$").replace('\n', "\\n") + "\0");
    let expected: String = expected.collect();
    ensure!(
        found.ends_with(&expected),
        "systemd reads {line} as {found:?}"
    );
    Ok(())
}

/// Checks the units with systemd, and the configurations with the binary that reads them.
fn units(rendered: &BTreeMap<String, String>, binary: &Path) -> Result<()> {
    let folder = target()?.join("nix/units");
    fs::create_dir_all(&folder)?;
    let systemd = tools::present("systemd-analyze");
    if !systemd {
        println!("SKIPPED: units before systemd-analyze: it isn't here (package systemd)");
    }
    for (name, text) in rendered {
        let path = folder.join(name);
        fs::write(
            &path,
            text.replace(BINARY_IN_CASES, &binary.display().to_string()),
        )?;
        if name.ends_with(".config.txt") {
            output_of(Command::new(binary).args(["check", "--config"]).arg(&path))?;
        }
        if name.ends_with(".service") && systemd {
            output_of(Command::new("systemd-analyze").arg("verify").arg(&path))?;
            // The unit of the load generator is started by hand and holds no data. A watcher has to
            // be root, and has no network.
            if !name.starts_with("bench") && !name.ends_with("-files.service") {
                let threshold = format!("--threshold={EXPOSURE_TENTHS}");
                let mut security = Command::new("systemd-analyze");
                output_of(
                    security
                        .args(["security", "--offline=true", &threshold])
                        .arg(&path),
                )?;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_line_that_differs_is_named() {
        assert_eq!(difference("a\nb\n", "a\nb\n"), None);
        let found = difference("a\nb\n", "a\nc\n").unwrap();
        assert_eq!(found, "line 2 was `b` and is `c`");
        let found = difference("a\n", "").unwrap();
        assert_eq!(found, "line 1 was `a` and is `(end)`");
    }

    #[test]
    fn settings_are_compared_whatever_their_order_and_without_what_is_told() {
        let a = "[Unit]\nAfter=x\n[Service]\nExecStart=a\nUMask=1\nType=notify\n\n[Install]\nWantedBy=y\n";
        let b = "[Service]\nType=notify\nUMask=1\nExecStart=b\nEnvironmentFile=c\n";
        assert_eq!(settings(a), settings(b));
        assert_ne!(settings(a), settings("[Service]\nUMask=1\n"));
        let limited = format!("[Unit]\nStartLimitIntervalSec=0\n{b}");
        assert_ne!(settings(a), settings(&limited));
    }

    #[test]
    fn units_and_configurations_become_files_of_their_own() {
        let cases = serde_json::json!({
            "units": { "plain": { "unit": "[Unit]\n", "config": "f 1\n", "ports": [1] } },
            "complaints": {}, "refused": {},
        });
        let files = rendered(&cases).unwrap();
        let names: Vec<_> = files.keys().map(String::as_str).collect();
        assert_eq!(
            names,
            [
                "complaints.json",
                "image.json",
                "plain.config.txt",
                "plain.service"
            ]
        );
        assert!(rendered(&serde_json::json!({})).is_err());
    }
}

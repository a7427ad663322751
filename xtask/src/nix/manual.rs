//! Evaluates every Nix snippet of the manual, and runs its commands for deploying.
//!
//! The first snippet of nixos.md is a flake. The snippets of each other section are pasted into it.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use super::{nix, strings};
use crate::cargo::root;
use crate::tools::output_of;
use crate::{group, tidy};

const PAGE: &str = "docs/operating/nixos.md";

/// The start of a snippet, and the start of the flake's line that it goes before. If the two are
/// the same, it replaces that line.
const PLACES: &[(&str, &str)] = &[
    ("inputs.", "outputs ="),
    ("replicas =", "replicas ="),
    ("services.", "nixpkgs.hostPlatform ="),
    ("security.", "nixpkgs.hostPlatform ="),
    ("nixosConfigurations =", "nixosConfigurations ="),
    ("deploy.", "nixosConfigurations ="),
];

/// The blocks of code in this language.
fn blocks<'t>(text: &'t str, language: &str) -> Vec<&'t str> {
    let code = text.split("```").skip(1).step_by(2);
    code.filter_map(|it| it.strip_prefix(language)?.strip_prefix('\n'))
        .collect()
}

fn paste(flake: &str, snippet: &str) -> Result<String> {
    if snippet.starts_with('{') {
        return Ok(snippet.to_owned());
    }
    let place = PLACES
        .iter()
        .find(|it| snippet.trim_start().starts_with(it.0));
    let (start, anchor) =
        place.context("PLACES in xtask/src/nix/manual.rs lacks this kind of snippet")?;
    let line = flake.lines().find(|it| it.trim_start().starts_with(anchor));
    let line = line.with_context(|| format!("the flake has no line `{anchor}`"))?;
    let kept = if start == anchor { "" } else { line };
    Ok(flake.replacen(line, &format!("{snippet}{kept}"), 1))
}

/// The flake with the snippets of the production page.
pub(super) fn production() -> Result<String> {
    let page = fs::read_to_string(root().join(PAGE))?;
    let flake = *blocks(&page, "nix").first().context("the page's flake")?;
    let page = fs::read_to_string(root().join("docs/operating/production.md"))?;
    (blocks(&page, "nix").into_iter()).try_fold(flake.to_owned(), |flake, it| paste(&flake, it))
}

pub(super) fn check(binary: &Path, folder: &Path, nixpkgs: Option<&Path>) -> Result<()> {
    let _ = fs::remove_dir_all(folder);
    fs::create_dir_all(folder.join("hardware"))?;
    for index in 0..4 {
        let file = folder.join(format!("hardware/{index}.nix"));
        fs::copy(root().join("nix/disk.nix"), file)?;
    }
    let page = fs::read_to_string(root().join(PAGE))?;
    let flake = *blocks(&page, "nix").first().context("the page's flake")?;
    let config = evaluate(flake, binary, folder, nixpkgs).context(PAGE)?;
    for name in tidy::files(".md")? {
        for section in fs::read_to_string(root().join(&name))?.split("\n##") {
            let snippets = blocks(section, "nix");
            if !snippets.is_empty() && snippets != [flake] {
                let mut snippets = snippets.into_iter();
                (snippets.try_fold(flake.to_owned(), |flake, it| paste(&flake, it)))
                    .and_then(|flake| evaluate(&flake, binary, folder, nixpkgs))
                    .with_context(|| {
                        format!("{name}: ##{}", section.lines().next().unwrap_or(""))
                    })?;
            }
        }
    }
    let (_, deploying) = page.split_once("\n## Deploying\n").context("Deploying")?;
    ensure!(
        blocks(deploying, "text").first() == Some(&&*config),
        "{PAGE}: config.txt should be that of the flake:\n{config}"
    );
    deploy(&blocks(deploying, "sh"), binary, folder).with_context(|| format!("{PAGE}: Deploying"))
}

/// Checks a flake's machines. Returns the configuration file of the first.
fn evaluate(flake: &str, binary: &Path, folder: &Path, nixpkgs: Option<&Path>) -> Result<String> {
    fs::write(folder.join("flake.nix"), flake)?;
    let mut command = nix()?;
    command.args(["--eval", "--strict", "--json"]);
    command.arg(root().join("nix/manual-cases.nix"));
    command.args(["--argstr", "folder"]).arg(folder);
    if let Some(tree) = nixpkgs {
        command.args(["--argstr", "tree"]).arg(tree);
    }
    let machines: Vec<Value> = serde_json::from_str(&output_of(&mut command)?)?;
    let mut texts = Vec::new();
    for machine in &machines {
        let complaints = strings(&machine["complaints"]);
        ensure!(complaints.is_empty(), "{complaints:#?}");
        let lost = strings(&machine["credentials"]);
        let lost = lost
            .iter()
            .find(|it| it.contains(":/run/") || it.contains(":/tmp/"));
        ensure!(lost.is_none(), "{lost:?} is gone after a reboot");
        let text = machine["config"].as_str().context("a configuration")?;
        fs::write(folder.join("config.txt"), text)?;
        output_of(Command::new(binary).current_dir(folder).args([
            "check",
            "--config",
            "config.txt",
        ]))?;
        texts.push(text.to_owned());
    }
    texts.into_iter().next().context("the flake has no machine")
}

/// `nixos-rebuild` restarts a replica on loopback, or fails for the machine `$BROKEN`.
const STAND_INS: &str = r#"
electrode() { "$ELECTRODE" "$@"; }
nixos-rebuild() {
    n=${3##*r}
    [ "$n" != "$BROKEN" ] || return 1
    printf %s "$n" >> deployed
    if [ -e "pid$n" ]; then
        kill "$(cat "pid$n")"
        flock "lock$n" true
    fi
    exec 9> "lock$n"
    flock 9
    "$ELECTRODE" replica --index "$n" --group-key-file key $FLAGS >> "log$n" 2>&1 &
    echo $! > "pid$n"
    exec 9>&-
}
trap 'kill -KILL $(cat pid?); flock lock0 flock lock1 flock lock2 true; rm -rf pid? electrode-?.state' EXIT
"#;

/// Runs the commands that create a group, and those that update it.
fn deploy(commands: &[&str], binary: &Path, folder: &Path) -> Result<()> {
    let [create, update, ..] = commands else {
        bail!("expected the commands that create a group, and those that update it");
    };
    // As on the page, only the replicas have the key.
    fs::write(
        folder.join("config.txt"),
        group::configuration() + "encrypt\n",
    )?;
    fs::write(folder.join("key"), "0123456789abcdef".repeat(2))?;
    let impatient = update.replace("--timeout 600", "--timeout 1");
    for (script, deployed, succeeds) in [
        (format!("({create}) && ({update})"), "012012", true),
        (format!("BROKEN=1; ({create})"), "0", false),
        (
            format!("({create}) && BROKEN=1 && ({update})"),
            "0120",
            false,
        ),
        // Without a healthy group, an update must not stop another replica.
        (format!("({impatient})"), "", false),
    ] {
        fs::write(folder.join("deployed"), "")?;
        let mut shell = Command::new("bash");
        shell
            .current_dir(folder)
            .arg("-c")
            .arg(format!("{STAND_INS}{script}"));
        shell.env("ELECTRODE", binary).env("FLAGS", group::FLAGS);
        let output = shell
            .env("BROKEN", "")
            .env_remove("ELECTRODE_CONFIG")
            .output()?;
        let found = fs::read_to_string(folder.join("deployed"))?;
        ensure!(
            found == deployed && output.status.success() == succeeds,
            "{script}\nexpected the machines {deployed:?} and success {succeeds}, got {found:?} and {output:?}"
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snippet_replaces_its_line_or_goes_before_it_and_an_unknown_one_is_an_error() {
        let flake = "{\n  outputs = 1;\n  replicas = 2;\n}";
        assert_eq!(
            paste(flake, "replicas = 3;").unwrap(),
            "{\n  outputs = 1;\nreplicas = 3;\n}"
        );
        assert!(
            paste(flake, "inputs.a = 1;")
                .unwrap()
                .contains("inputs.a = 1;  outputs")
        );
        assert!(paste(flake, "other = 1;").is_err());
        assert_eq!(blocks("a\n```nix\n1\n```\n```sh\n2\n```", "nix"), ["1\n"]);
    }
}

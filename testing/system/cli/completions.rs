//! `electrode completions`: the shells themselves run the scripts.

use std::process::{Command, Output};

use tempfile::NamedTempFile;

/// The script for a shell, in a file.
fn script(shell: &str) -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    let mut command = Command::new(crate::ELECTRODE);
    let status = command
        .args(["completions", shell])
        .stdout(file.reopen().unwrap())
        .status()
        .unwrap();
    assert!(status.success());
    file
}

/// Runs a shell with these arguments. Returns its standard output, or none if it isn't installed.
/// Every complaint is a failure.
fn shell(name: &str, arguments: &[&str]) -> Option<String> {
    electrode_testkit::require_tool(name).then_some(())?;
    let mut command = Command::new(name);
    // A locale that isn't installed, or a start file, would complain.
    command.env("LC_ALL", "C").env_remove("BASH_ENV");
    let Output {
        status,
        stdout,
        stderr,
    } = command.args(arguments).output().unwrap();
    let said = String::from_utf8_lossy(&stderr);
    assert!(status.success() && said.is_empty(), "{name}: {said}");
    Some(String::from_utf8(stdout).unwrap())
}

/// Command lines up to the cursor, with some of the expected completions and some that are wrong
/// there.
const LINES: &[(&str, &[&str], &[&str])] = &[
    ("electrode ", &["replica", "wait-normal", "man"], &["put"]),
    (
        "electrode dev --",
        &["--data-dir", "--accelerate"],
        &["--index"],
    ),
    ("electrode st", &["status"], &["replica"]),
    ("electrode --", &["--help", "--version"], &["--config"]),
    (
        "electrode replica --",
        &["--index", "--help"],
        &["--value-size"],
    ),
    (
        "electrode replica --durability ",
        &["memory", "disk"],
        &["--index"],
    ),
    ("electrode client ", &["put", "scan"], &["replica"]),
    ("electrode client --timeout 5 ", &["put"], &["replica"]),
    ("electrode client put status --", &["--hex"], &["--watch"]),
    ("electrode client put ", &[], &["put", "replica"]),
    ("electrode man ", &["client", "replica"], &["put"]),
    (
        "electrode completions ",
        &["bash", "zsh", "fish"],
        &["replica"],
    ),
];

fn check(shell: &str, line: &str, found: &str, expected: &[&str], wrong: &[&str]) {
    // Fish adds descriptions, after a tab.
    let words = found.lines().map(|line| line.split('\t').next().unwrap());
    let words: Vec<&str> = words.collect();
    for word in expected {
        assert!(words.contains(word), "{shell}: {line:?}: {word}: {found}");
    }
    for word in wrong {
        assert!(!words.contains(word), "{shell}: {line:?}: {word}: {found}");
    }
}

/// Completes the last of the arguments as bash does, without a terminal.
const IN_BASH: &str = r#"
source "$0"
complete -p electrode > /dev/null || exit
compopt() { echo "compopt $*"; }
COMP_WORDS=("$@")
COMP_CWORD=$(($# - 1))
_electrode
printf '%s\n' "${COMPREPLY[@]}"
"#;

#[test]
fn bash_completes_commands_options_and_values() {
    let script = script("bash");
    let path = script.path().to_str().unwrap();
    let completed = |words: &[&str]| {
        let arguments = [&["--norc", "-c", IN_BASH, path], words].concat();
        shell("bash", &arguments)
    };
    for (line, expected, wrong) in LINES {
        let words: Vec<&str> = line.split(' ').collect();
        let Some(found) = completed(&words) else {
            return;
        };
        check("bash", line, &found, expected, wrong);
    }
    // Bash splits words at the equals sign.
    let found = completed(&["electrode", "replica", "--app", "=", "k"]).unwrap();
    check("bash", "--app=k", &found, &["kv"], &["null"]);
    let found = completed(&["electrode", "client", "--timeout", "=", "5", ""]).unwrap();
    check("bash", "--timeout=5", &found, &["put"], &[]);
    let found = completed(&["electrode", "check", "--config", ""]).unwrap();
    check("bash", "--config", &found, &["compopt -o default"], &[]);
}

#[test]
fn fish_completes_commands_options_and_values() {
    let script = script("fish");
    let path = script.path().to_str().unwrap();
    for (line, expected, wrong) in LINES {
        let command = format!("source {path}; complete -C '{line}'");
        let Some(found) = shell("fish", &["--no-config", "-c", &command]) else {
            return;
        };
        check("fish", line, &found, expected, wrong);
    }
}

#[test]
fn zsh_reads_its_script() {
    let script = script("zsh");
    let path = script.path().to_str().unwrap();
    let loaded = format!("compdef() {{ echo \"$@\" }}; source {path}");
    if let Some(found) = shell("zsh", &["-f", "-c", &loaded]) {
        assert_eq!(found, "_electrode electrode\n");
    }
}

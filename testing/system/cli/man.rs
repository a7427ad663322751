//! `electrode man`: the pages have everything that the help has, and formatters have no complaint.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

fn electrode(arguments: &[&str]) -> Output {
    Command::new(crate::ELECTRODE)
        .args(arguments)
        .output()
        .unwrap()
}

fn printed(arguments: &[&str]) -> String {
    let output = electrode(arguments);
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// The commands that `electrode --help` lists.
fn commands() -> Vec<String> {
    let help = printed(&["--help"]);
    let (_, list) = help.split_once("Commands:\n").unwrap();
    let names = list.lines().filter(|line| !line.starts_with("   "));
    names
        .map(|line| line.split_whitespace().next().unwrap().to_owned())
        .collect()
}

#[test]
fn a_page_has_every_option_and_exit_code_of_the_help() {
    for command in commands() {
        let help = printed(&[&command, "--help"]);
        let page = printed(&["man", &command]).replace("\\-", "-");
        for section in ["NAME", "SYNOPSIS", "DESCRIPTION", "OPTIONS", "EXIT STATUS"] {
            assert!(page.contains(&format!(".SH {section}\n")), "{command}");
        }
        let (usage, list) = help.split_once("\n\n").unwrap();
        // A long usage line omits the optional flags.
        let listed = list.lines().filter(|line| line.starts_with("  --"));
        let listed = listed.filter_map(|line| line.split_whitespace().next());
        let listed = listed.filter(|name| *name != "--help,");
        let options = usage.split([' ', '[', ']']).chain(listed);
        for option in options.filter(|word| word.starts_with("--") && word.len() > 2) {
            let tag = format!(".TP\n\\fB{option}\\fR");
            assert!(page.contains(&tag), "{command} {option}: {page}");
        }
        let codes = list
            .split_once("Error codes:\n")
            .map_or("", |(_, codes)| codes);
        for code in codes.lines() {
            let (number, meaning) = code.trim().split_once(' ').unwrap();
            let (_, found) = page.split_once(&format!(".TP\n{number}\n")).unwrap();
            assert!(found[1..].starts_with(&meaning[1..]), "{command} {code}");
        }
    }
}

/// The complaints of a formatter about a page; none if it isn't installed.
fn complaints(formatter: &[&str], page: &Path) -> Option<String> {
    electrode_testkit::require_tool(formatter[0]).then_some(())?;
    let mut command = Command::new(formatter[0]);
    let output = command.args(&formatter[1..]).arg(page).output().unwrap();
    let said = [output.stdout, output.stderr].concat();
    let said = String::from_utf8_lossy(&said).into_owned();
    // Pages have no date, so that builds can be reproduced.
    let lines = said.lines().filter(|line| !line.contains("missing date"));
    Some(lines.collect())
}

#[test]
fn all_pages_are_written_and_formatters_accept_them() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path().join("man1");
    printed(&["man", "--output-dir", folder.to_str().unwrap()]);
    let mut expected: Vec<String> = commands()
        .iter()
        .map(|command| format!("electrode-{command}.1"))
        .collect();
    expected.push("electrode.1".to_owned());
    expected.sort();
    let entries = fs::read_dir(&folder).unwrap().map(Result::unwrap);
    let mut pages: Vec<String> = entries
        .map(|entry| entry.file_name().into_string().unwrap())
        .collect();
    pages.sort();
    assert_eq!(pages, expected);
    for formatter in [
        &["groff", "-man", "-ww", "-z", "-Tutf8"][..],
        &["mandoc", "-Tlint", "-Wwarning"],
    ] {
        for page in &pages {
            let Some(said) = complaints(formatter, &folder.join(page)) else {
                break;
            };
            assert_eq!(said, "", "{formatter:?} {page}");
        }
    }
}

#[test]
fn a_page_that_is_not_there_is_a_usage_error() {
    for (arguments, words) in [
        (&["man", "dance"][..], "there is no command \"dance\""),
        (&["man", "replica", "--output-dir", "x"], "omit the command"),
    ] {
        let output = electrode(arguments);
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{said}");
        assert!(said.contains(words), "{said}");
    }
    // A file is in the way of the folder.
    let output = electrode(&["man", "--output-dir", "/dev/null/man1"]);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
}

//! The commands and options in the documentation exist, and so do the targets of its links.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// The Markdown files of the repository.
fn pages() -> Vec<PathBuf> {
    fn add(directory: &Path, deep: bool, pages: &mut Vec<PathBuf>) {
        for entry in fs::read_dir(directory).unwrap() {
            let entry = entry.unwrap();
            let path = entry.path();
            if path.extension().is_some_and(|it| it == "md") {
                pages.push(path);
            } else if deep && entry.file_type().unwrap().is_dir() && !path.ends_with("target") {
                add(&path, deep, pages);
            }
        }
    }
    let mut pages = Vec::new();
    add(&root(), false, &mut pages);
    for directory in ["bpf-asm", "crates", "docs", "testing", "vm-tests"] {
        add(&root().join(directory), true, &mut pages);
    }
    pages
}

/// The text outside of code blocks.
fn prose(page: &str) -> String {
    page.split("```").step_by(2).collect()
}

/// The anchors that GitHub gives to the headings of a page.
fn anchors(page: &str) -> BTreeSet<String> {
    let anchor = |heading: &str| {
        let mut title = heading.trim_start_matches('#').trim().to_lowercase();
        title.retain(|it| it.is_alphanumeric() || " -_".contains(it));
        title.replace(' ', "-")
    };
    let text = prose(page);
    let headings = text.lines().filter(|line| line.starts_with('#'));
    headings.map(anchor).collect()
}

/// Whether this link on this page leads to a file and heading. Other sites aren't checked.
fn leads_somewhere(page: &Path, link: &str) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    if file.contains("://") {
        return true;
    }
    let target = if file.is_empty() {
        page.to_owned()
    } else {
        page.parent().unwrap().join(file)
    };
    if anchor.is_empty() {
        return target.exists();
    }
    fs::read_to_string(target).is_ok_and(|text| anchors(&text).contains(anchor))
}

#[test]
fn every_link_in_the_documentation_leads_to_a_file_and_heading() {
    let readme = root().join("README.md");
    assert!(leads_somewhere(&readme, "docs/store.md#locks"));
    assert!(!leads_somewhere(&readme, "docs/store.md#lock"));
    assert!(!leads_somewhere(&readme, "store.md"));

    let mut links = Vec::new();
    for page in pages() {
        let text = prose(&fs::read_to_string(&page).unwrap());
        let text: String = text.split('`').step_by(2).collect();
        for rest in text.split("](").skip(1) {
            let link = rest.split(')').next().unwrap();
            links.push((page.clone(), link.to_owned()));
        }
    }
    assert!(links.len() > 100, "{links:?}");
    links.retain(|(page, link)| !leads_somewhere(page, link));
    assert!(links.is_empty(), "broken links: {links:#?}");
}

/// The pieces of code on a page: spans in backticks, and the lines of blocks.
fn code(page: &str) -> Vec<String> {
    let mut pieces = Vec::new();
    for (number, part) in page.split("```").enumerate() {
        if number % 2 == 1 {
            let lines = part.replace("\\\n", " ");
            pieces.extend(lines.lines().skip(1).map(str::to_owned));
        } else {
            let spans = part.split('`').skip(1).step_by(2);
            pieces.extend(spans.map(|span| span.replace('\n', " ")));
        }
    }
    pieces
}

fn help(command: &[&str]) -> String {
    let output = Command::new(crate::ELECTRODE)
        .args(command)
        .arg("--help")
        .output()
        .unwrap();
    assert!(output.status.success(), "electrode {command:?} --help");
    String::from_utf8(output.stdout).unwrap()
}

fn words(text: &str) -> BTreeSet<&str> {
    let word = |it: char| it.is_alphanumeric() || it == '-';
    text.split(|it| !word(it)).collect()
}

#[test]
fn every_command_in_the_documentation_exists_with_its_options() {
    let commands = help(&[]);
    let mut seen = BTreeSet::new();
    for path in pages() {
        let (name, page) = (path.display(), fs::read_to_string(&path).unwrap());
        for piece in code(&page) {
            // A comment, or another program, may follow.
            let ends = |word: &&str| ["--", "#", "&&", "|", "&", ">"].contains(word);
            let line = piece.trim_start_matches("sudo ").split_whitespace();
            let line: Vec<&str> = line.take_while(|word| !ends(word)).collect();
            let ["electrode", command, options @ ..] = &line[..] else {
                continue;
            };
            if !command
                .chars()
                .all(|it| it.is_ascii_lowercase() || it == '-')
            {
                continue;
            }
            assert!(words(&commands).contains(command), "{name}: {piece}");
            let help = help(&[command]);
            for option in options.iter().filter(|it| it.starts_with("--")) {
                let option = option.split('=').next().unwrap();
                assert!(words(&help).contains(option), "{name}: {piece}: {option}");
            }
            seen.insert((*command).to_owned());
        }
    }
    let known = ["backup", "demo", "member", "replica", "restore", "status"];
    assert!(known.iter().all(|it| seen.contains(*it)), "{seen:?}");
}

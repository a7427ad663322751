//! The flags and files of docs/operating/production.md, taken from the page itself.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use electrode_lab::TestGroup;

use super::{PASSWORD, Part, USER, credentials, has};

const PAGES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/operating");

/// The blocks of commands on a page for operators, from this heading on.
#[track_caller]
pub(crate) fn blocks(page: &str, heading: &str) -> Vec<String> {
    let text = fs::read_to_string(Path::new(PAGES).join(page)).unwrap();
    let (_, section) = text.split_once(&format!("# {heading}\n")).expect(heading);
    let blocks = section.split("```sh\n").skip(1);
    blocks
        .map(|block| block.split("```").next().unwrap().to_owned())
        .collect()
}

/// Adapts commands to a test. It fails if the page has changed, since they might then act on the machine.
#[track_caller]
pub(crate) fn replaced(commands: &str, from: &str, to: &str) -> String {
    assert!(commands.contains(from), "no {from:?} in {commands}");
    commands.replace(from, to)
}

/// A shell for commands of the manual, which stops at the first error.
pub(crate) fn shell(commands: &str, directory: &Path) -> Command {
    let binaries = Path::new(crate::ELECTRODE).parent().unwrap().display();
    let mut shell = Command::new("sh");
    shell
        .args(["-exc", commands])
        .current_dir(directory)
        .env_remove("ELECTRODE_CONFIG");
    shell.env(
        "PATH",
        format!("{binaries}:{}", std::env::var("PATH").unwrap()),
    );
    shell
}

/// The flags of a replica, each as `--name` or `--name=value`.
pub(super) fn flags() -> Vec<String> {
    let block = &blocks("production.md", "With systemd")[1];
    let (_, rest) = block.split_once("ELECTRODE_OPTIONS=--").expect(block);
    let options = rest.split('"').next().unwrap();
    options
        .split(" --")
        .map(|flag| format!("--{}", flag.trim().replace(' ', "=")))
        .collect()
}

/// A file that the page's commands have made for the group with this directory, such as `certificate.pem`.
pub(crate) fn file(directory: &Path, name: &str) -> PathBuf {
    directory.join("setup-files").join(name)
}

/// Runs the page's first block for a group's hosts, and installs the secrets as credentials.
pub(super) fn make_files(group: &TestGroup) {
    let made = |name| file(group.lab.scratch(), name);
    let installed = credentials(group.lab.scratch());
    for directory in [&made(""), &installed] {
        fs::create_dir(directory).unwrap();
    }
    let hosts = Vec::from_iter(group.addresses.iter().map(ToString::to_string));
    let block = &blocks("production.md", "With systemd")[0];
    let block = replaced(block, "dpkg --install electrode_*.deb\n", "");
    let block = replaced(
        &block,
        "10.0.0.1 10.0.0.2 10.0.0.3",
        &format!("'{}'", hosts.join("' '")),
    );
    let output = shell(&block, &made("")).output().unwrap();
    assert!(output.status.success(), "{output:?}");

    // The groups of a cluster need the same key and users, so all get those that were made first.
    static SECRETS: OnceLock<[String; 2]> = OnceLock::new();
    let read = |name| fs::read_to_string(made(name)).unwrap();
    let [key, users] = SECRETS.get_or_init(|| ["group-key", "resp-users"].map(read));
    fs::write(made("group-key"), key).unwrap();
    fs::write(
        made("resp-users"),
        format!("{users}user {USER} on >{PASSWORD} ~* &* +@all\n"),
    )
    .unwrap();
    for (part, name) in [
        (Part::Key, "group-key"),
        (Part::Users, "resp-users"),
        (Part::Tls, "resp-tls.pem"),
    ] {
        if has(part) {
            fs::copy(made(name), installed.join(name).with_extension("")).unwrap();
        }
    }
}

//! Runs each example as three processes, with their clients.

use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;

use electrode_lab::patience;

use super::harness::Group;

/// A process and its output. Dropping it kills the process.
struct Process {
    child: Child,
    lines: Receiver<String>,
}

impl Process {
    fn start(example: &str, group: &Group, index: u8) -> Process {
        let mut child = Command::new(path_of(example))
            .arg(group.config_file())
            .arg(index.to_string())
            .arg(group.state_dir(index))
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        let (sender, lines) = channel();
        // The thread ends with the child.
        thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    return;
                }
            }
        });
        Process { child, lines }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Cargo builds the examples with the tests of a package, unless only some tests are asked for.
pub(crate) fn path_of(example: &str) -> PathBuf {
    let command = PathBuf::from(env!("CARGO_BIN_EXE_electrode"));
    let path = command.with_file_name("examples").join(example);
    assert!(
        path.exists(),
        "{} isn't built: give cargo test `--examples`, too",
        path.display()
    );
    path
}

/// The output of the client example when it adds a number.
fn add(group: &Group, number: u64) -> String {
    let output = Command::new(path_of("client"))
        .arg(group.config_file())
        .arg(number.to_string())
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn the_counter_counts_on_when_its_primary_is_killed_and_started_again() {
    let group = Group::new(1);
    let mut replicas: Vec<_> = (0..3)
        .map(|index| Some(Process::start("counter", &group, index)))
        .collect();
    group.wait_normal(3);
    assert_eq!(add(&group, 5), "added: 5\nsum: 5\n");
    let primary = group.primary();
    replicas[usize::from(primary)] = None;
    assert_eq!(add(&group, 7), "added: 12\nsum: 12\n");
    replicas[usize::from(primary)] = Some(Process::start("counter", &group, primary));
    group.wait_normal(3);
    assert_eq!(add(&group, 1), "added: 13\nsum: 13\n");
}

/// The term in the line that a new leader prints.
fn term(line: &str) -> Option<u64> {
    let number = line.strip_prefix("term ")?.strip_suffix(": leading")?;
    number.parse().ok()
}

/// Waits until one of them leads. Returns its index and its term.
fn leader(candidates: &[Option<Process>]) -> (usize, u64) {
    let step = patience() / 2000;
    for _ in 0..2000 {
        for (index, candidate) in candidates.iter().enumerate() {
            let Some(candidate) = candidate else {
                continue;
            };
            match candidate.lines.recv_timeout(step) {
                Ok(line) => {
                    if let Some(term) = term(&line) {
                        return (index, term);
                    }
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => panic!("candidate {index} ended"),
            }
        }
    }
    panic!("nobody leads");
}

#[test]
fn when_the_leader_is_killed_another_leads_under_a_greater_term() {
    let group = Group::new(1);
    let mut candidates: Vec<_> = (0..3)
        .map(|index| Some(Process::start("election", &group, index)))
        .collect();
    let (first, term) = leader(&candidates);
    candidates[first] = None;
    let (second, later) = leader(&candidates);
    assert_ne!(first, second);
    assert!(later > term, "{later} after {term}");
}

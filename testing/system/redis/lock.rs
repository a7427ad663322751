//! `electrode lock` against a real group: one holder at a time, whatever happens to the others.

use std::fs;
use std::process::{Command, Stdio};
use std::thread;

use electrode_lab::{wait_for, wait_until};
use nix::sys::signal::Signal;

use super::harness::Group;
use crate::signals::{Orphans, with_default_actions};
use crate::{Running, is_running, signal};

fn lock(group: &Group, words: &[&str]) -> Command {
    let mut command = group.electrode("lock");
    command.args(words).stdin(Stdio::null());
    command
}

#[test]
fn a_lock_has_one_holder_at_a_time_also_when_the_primary_dies() {
    let mut group = Group::spread();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("numbers");
    // Without the lock some of them would read the same number.
    let add = format!(
        "n=$(cat {0} 2>/dev/null || echo 0); sleep 0.02; echo $((n + 1)) > {0}; echo $ELECTRODE_LOCK >> {0}.held",
        file.display()
    );
    let holders: Vec<_> = (0..4)
        .map(|_| {
            let commands: Vec<_> = (0..5)
                .map(|_| lock(&group, &["--ttl", "30", "count", "--", "sh", "-c", &add]))
                .collect();
            thread::spawn(move || {
                for mut command in commands {
                    assert!(command.status().unwrap().success());
                }
            })
        })
        .collect();
    wait_until("the first holder", || file.exists());
    group.kill_primary();
    holders.into_iter().for_each(|it| it.join().unwrap());
    assert_eq!(fs::read_to_string(&file).unwrap(), "20\n");
    let held = fs::read_to_string(file.with_extension("held")).unwrap();
    let numbers: Vec<u64> = held.lines().map(|line| line.parse().unwrap()).collect();
    assert!(numbers.is_sorted_by(|one, next| one < next), "{numbers:?}");
}

/// A holder whose command has a child, and an orphan in a session of its own.
struct Holder {
    process: Running,
    /// The command and those two.
    pids: Orphans,
}

impl Holder {
    /// Returns when the command runs. It first executes `prelude`.
    fn start(group: &Group, options: &[&str], name: &str, prelude: &str) -> Holder {
        let file = group.lab.scratch().join(name);
        let script = format!(
            "{prelude}\n(setsid sleep 600 & echo $! > {0}); sleep 600 & echo $! $$ >> {0}; wait",
            file.display()
        );
        let words = [options, &[name, "--", "sh", "-c", &script]].concat();
        let process = Running::start(&mut with_default_actions(&lock(group, &words)));
        let pids = wait_for("the command's pids", || {
            let text = fs::read_to_string(&file).ok()?;
            let pids = text.split_whitespace().map(|pid| pid.parse().unwrap());
            (text.matches('\n').count() == 2).then(|| Orphans(pids.collect()))
        });
        Holder { process, pids }
    }

    fn runs(&self) -> bool {
        self.pids.0.iter().any(|pid| is_running(*pid))
    }
}

#[test]
fn a_lock_outlives_a_dead_holder_for_a_while_and_no_command_outlives_its_lock() {
    let mut group = Group::spread();
    let who = |name| lock(&group, &["--who", name]).output().unwrap();
    assert_eq!(who("nobody's").status.code(), Some(1));
    for (name, ttl) in [("long", "600"), ("a", "5")] {
        let dead = Holder::start(&group, &["--ttl", ttl, "--holder", "me"], name, "");
        signal(dead.process.0.id(), Signal::SIGKILL);
        wait_until("the end of the command", || !dead.runs());
    }
    assert_eq!(who("long").stdout, b"me\n");
    let busy = lock(&group, &["--wait", "100ms", "long", "--", "true"]).status();
    assert_eq!(busy.unwrap().code(), Some(3));
    let free = lock(&group, &["a", "--", "sh", "-c", "exit 7"]).status();
    assert_eq!(free.unwrap().code(), Some(7), "the command's own code");
    let missing = lock(&group, &["a", "--", "/no/such/program"]).output();
    assert_eq!(missing.unwrap().status.code(), Some(2));

    // The group is gone, so the holder can't put off the end of its lock.
    let mut holder = Holder::start(&group, &["--ttl", "5"], "b", "trap '' TERM");
    group.kill(0);
    group.kill(1);
    assert_eq!(holder.process.wait(), Some(4));
    assert!(!holder.runs());
}

#[test]
fn a_signal_ends_the_command_with_its_children_and_releases_the_lock() {
    let group = Group::spread();
    for sent in [Signal::SIGTERM, Signal::SIGHUP, Signal::SIGINT] {
        let name = sent.as_str();
        let cleaned = group.lab.scratch().join(format!("{name}.cleaned"));
        let prelude = format!("trap 'touch {}' EXIT; trap exit TERM", cleaned.display());
        let mut holder = Holder::start(&group, &["--ttl", "600"], name, &prelude);
        signal(holder.process.0.id(), sent);
        assert_eq!(holder.process.wait(), Some(128 + sent as i32));
        assert!(!holder.runs() && cleaned.exists(), "{name}");
        let who = lock(&group, &["--who", name]).output().unwrap();
        assert_eq!(who.status.code(), Some(1), "{who:?}");
    }
}

#[test]
fn what_a_command_leaves_running_ends_with_the_lock() {
    let group = Group::spread();
    let script = "sleep 600 > /dev/null 2>&1 & echo $!";
    let output = lock(&group, &["a", "--", "sh", "-c", script]).output();
    let pid = String::from_utf8(output.unwrap().stdout).unwrap();
    assert!(!is_running(pid.trim().parse().unwrap()));
}

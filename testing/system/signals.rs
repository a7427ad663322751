//! The manual's table of signals, for the tests of `electrode replica` and `electrode dev`.

use std::process::{Command, Stdio};

use nix::libc::{SIGRTMAX, SIGRTMIN};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// The signals of the rows in which the replica's effect starts with these words.
pub(crate) fn stated(effect: &str) -> Vec<i32> {
    let page = include_str!("../../docs/reference/exit-codes.md");
    let section = page.split("\n## Signals\n").nth(1).unwrap();
    let section = section.split("\n## ").next().unwrap();
    let rows = section.lines().filter_map(|line| line.strip_prefix("| "));
    let rows = rows.skip(2).map(|row| row.split_once(" | ").unwrap());
    let rows = rows.filter(|(_, rest)| rest.trim_start_matches('[').starts_with(effect));
    let names = rows.flat_map(|(names, _)| names.split(", "));
    let numbers = names.flat_map(|name| match name {
        "RTMIN to RTMAX" => (SIGRTMIN()..=SIGRTMAX()).collect(),
        name => vec![format!("SIG{name}").parse::<Signal>().unwrap() as i32],
    });
    let numbers: Vec<i32> = numbers.collect();
    assert!(!numbers.is_empty(), "no row has {effect:?}");
    numbers
}

/// A signal as the command names it.
pub(crate) fn name(signal: i32) -> String {
    Signal::try_from(signal).map_or(format!("signal {signal}"), |it| it.to_string())
}

/// Sends signals to processes that the test has started. nix has no real-time signals.
pub(crate) fn send(signals: &[i32], pids: &[u32]) {
    let pids = Vec::from_iter(pids.iter().map(u32::to_string)).join(" ");
    let lines = signals.iter().map(|it| format!("kill -{it} {pids}\n"));
    let script = String::from_iter(lines);
    let sent = Command::new("sh").args(["-ec", &script]).status();
    assert!(sent.unwrap().success(), "{script}");
}

/// The command with the default action for every signal. Under `nohup` it would inherit that SIGHUP
/// is ignored, and in a background job SIGINT and SIGQUIT.
pub(crate) fn with_default_actions(command: &Command) -> Command {
    let mut reset = Command::new("env");
    reset.arg("--default-signal").arg(command.get_program());
    reset.args(command.get_args()).stdin(Stdio::null());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => reset.env(name, value),
            None => reset.env_remove(name),
        };
    }
    if let Some(directory) = command.get_current_dir() {
        reset.current_dir(directory);
    }
    reset
}

/// Processes that have left the test's children. They are killed if the test fails.
pub(crate) struct Orphans(pub(crate) Vec<u32>);

impl Drop for Orphans {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for pid in self.0.iter().filter(|pid| crate::is_running(**pid)) {
                let _ = kill(Pid::from_raw(pid.cast_signed()), Signal::SIGKILL);
            }
        }
    }
}

#[test]
fn the_manual_has_one_row_for_each_signal_whose_default_ends_a_process() {
    let harmless = "SIGCHLD SIGCONT SIGSTOP SIGTSTP SIGTTIN SIGTTOU SIGURG SIGWINCH";
    let ends = |it: &Signal| !harmless.split(' ').any(|name| name == it.as_str());
    let named = Signal::iterator().filter(ends).map(|it| it as i32);
    let mut all = Vec::from_iter(named.chain(SIGRTMIN()..=SIGRTMAX()));
    let mut rows = ["Stops", "Reloads", "Logs", "Crashes"].map(stated).concat();
    all.sort_unstable();
    rows.sort_unstable();
    assert_eq!(rows, all);
}

//! Finds and ends the processes that a test binary leaves behind. They inherit a mark in their
//! environment, whatever their session or parent becomes.

use std::process::{self, Command};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use std::{fs, thread};

const VARIABLE: &str = "ELECTRODE_TEST_RUN";

/// The time that a lab's keeper has to clean up.
pub(super) const GRACE: Duration = Duration::from_secs(30);

/// The variable, with a value that only one command has.
pub(super) struct Mark(String);

impl Mark {
    pub(super) fn put(command: &mut Command) -> Mark {
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        let value = format!("{}-{}", process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        command.env(VARIABLE, &value);
        Mark(format!("{VARIABLE}={value}"))
    }

    /// Kills the processes that are still there after `grace`, and returns their command lines.
    pub(super) fn end(&self, grace: Duration) -> Vec<String> {
        let started = Instant::now();
        while !self.processes().is_empty() && started.elapsed() < grace {
            thread::sleep(Duration::from_millis(50));
        }
        let end = |pid: &String| {
            let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            let _ = Command::new("sh")
                .args(["-c", "kill -KILL $0", pid])
                .status();
            String::from_utf8_lossy(&line).replace('\0', " ")
        };
        self.processes().iter().map(end).collect()
    }

    fn processes(&self) -> Vec<String> {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        let is_marked = |pid: &String| {
            let variables = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
            variables
                .split(|byte| *byte == 0)
                .any(|it| it == self.0.as_bytes())
        };
        names.filter(is_marked).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_orphan_is_named_and_ended_and_another_command_s_is_not() {
        let leave = || {
            let mut command = Command::new("sh");
            let mark = Mark::put(command.args(["-c", "sleep 600 &"]));
            assert!(command.status().unwrap().success());
            mark
        };
        let marks = [leave(), leave()];
        for mark in marks {
            let left = mark.end(Duration::from_millis(200));
            assert!(left.len() == 1 && left[0].contains("sleep 600"), "{left:?}");
            assert_eq!(mark.end(GRACE), [""; 0]);
        }
    }
}

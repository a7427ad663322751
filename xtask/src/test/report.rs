//! Counts the tests that passed, failed and were skipped, and prints the last lines of a run.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Instant;
use std::{env, fs, io, panic, thread};

use anyhow::{Context, Result, bail};
use electrode_testkit::SKIPPED;
use serde_json::json;

use super::suite::Outcome;
use crate::cargo::{CargoFailed, Part};

/// Names a file through which consecutive runs add up their counts. `.ci/run` sets it.
const SHARED: &str = "ELECTRODE_TEST_REPORT";

/// The starts of the reasons for which CI may skip a test: what no installation can change.
const EXPECTED: &[&str] = &[
    "this kernel ",
    "this QEMU ",
    "aya has no ",
    "the machine stalled ",
    electrode_testkit::setup::NOT_APPLICABLE,
];

/// The results so far.
#[derive(Debug, Default)]
pub(super) struct Report {
    /// Tests that passed and skipped nothing.
    passed: usize,
    failed: Vec<String>,
    /// Each test with a reason. A test may have several.
    skipped: BTreeSet<(String, String)>,
    shared: Option<PathBuf>,
}

impl Report {
    /// An empty report, or that of the previous run if [`SHARED`] names one.
    pub(super) fn open() -> Result<Report> {
        let shared = env::var_os(SHARED).map(PathBuf::from);
        let text = shared.as_ref().and_then(|path| fs::read(path).ok());
        let (passed, failed, skipped) = match text.filter(|text| !text.is_empty()) {
            Some(text) => serde_json::from_slice(&text).context(SHARED)?,
            None => Default::default(),
        };
        Ok(Report {
            passed,
            failed,
            skipped,
            shared,
        })
    }

    /// Counts a suite and prints one line; its whole output only if it fails.
    pub(super) fn suite(&mut self, name: &str, outcome: &Outcome) {
        let before = self.passed;
        self.add(name, outcome);
        if !outcome.success {
            let lines = outcome.output.lines();
            let lines = lines.filter(|line| !line.ends_with(" ... ok"));
            lines.for_each(|line| println!("{line}"));
        }
        let verdict = if outcome.success { "ok" } else { "FAILED" };
        let (passed, seconds) = (self.passed - before, outcome.took.as_secs());
        println!("{verdict:6} {name:24} {passed:4} tests {seconds:4} s");
    }

    /// Runs a command, shows its output, and counts the tests in it.
    pub(super) fn command(&mut self, name: &'static str, command: &mut Command) {
        self.commands([(name, command)]);
    }

    /// The same for commands that run at the same time.
    pub(super) fn commands<const N: usize>(&mut self, commands: [(&'static str, &mut Command); N]) {
        thread::scope(|scope| {
            let running = commands.map(|(name, command)| {
                let run = move || Part::new(name).run(|| tee(command));
                (name, scope.spawn(run))
            });
            for (name, thread) in running {
                match thread.join().unwrap_or_else(|it| panic::resume_unwind(it)) {
                    Ok(outcome) => self.add(name, &outcome),
                    Err(error) => self.check(name, Err(error)),
                }
            }
        });
    }

    /// Adds the results of another lane.
    pub(super) fn merge(&mut self, other: Report) {
        self.passed += other.passed;
        self.failed.extend(other.failed);
        self.skipped.extend(other.skipped);
    }

    /// Records a check that has no tests.
    pub(super) fn check(&mut self, name: &str, result: Result<()>) {
        if let Err(error) = result {
            if !error.is::<CargoFailed>() {
                println!("{name}: {error:#}");
            }
            self.failed.push(name.to_owned());
        }
    }

    /// Reads the output of Rust's test harness, or of the VM runner.
    fn add(&mut self, source: &str, outcome: &Outcome) {
        let (mut passed, mut failed, mut skipping) = (0, BTreeSet::new(), BTreeSet::new());
        let mut in_failures = false;
        for line in outcome.output.lines() {
            if let Some((_, skip)) = line.split_once(SKIPPED) {
                let (test, reason) = skip.split_once(": ").unwrap_or((skip, "no reason"));
                skipping.insert(test);
                let test = format!("{source}::{test}");
                self.skipped.insert((test, reason.to_owned()));
            } else if let Some(result) = line.strip_prefix("test result: ") {
                passed += count(result, "passed");
                // `#[ignore]` would be a skip that nothing names.
                if count(result, "ignored") > 0 {
                    let reason = format!("{} marked as ignored", count(result, "ignored"));
                    self.skipped.insert((source.to_owned(), reason));
                }
            } else if line.starts_with("ok      ") {
                passed += 1;
            } else if let Some(test) = line.strip_prefix("    ").filter(|_| in_failures) {
                failed.insert(format!("{source}::{test}"));
                continue;
            }
            in_failures = line == "failures:";
        }
        self.passed += passed.saturating_sub(skipping.len());
        if !outcome.success && failed.is_empty() {
            failed.insert(source.to_owned());
        }
        self.failed.extend(failed);
    }

    /// Prints the skips, the failures and the counts. A failure is an error, and so is an unexpected
    /// skip in CI.
    pub(super) fn close(mut self) -> Result<()> {
        if env::var_os("CI").is_some_and(|value| !value.is_empty()) {
            self.refuse_unexpected_skips();
        }
        if let Some(path) = &self.shared {
            let text = json!([self.passed, self.failed, self.skipped]).to_string();
            fs::write(path, text).with_context(|| path.display().to_string())?;
        }
        print!("{}", self.summary());
        if !self.failed.is_empty() {
            bail!(CargoFailed::new("test"));
        }
        Ok(())
    }

    /// An error that names the failed tests, if there are any.
    pub(super) fn failures(self) -> Result<()> {
        if !self.failed.is_empty() {
            bail!("FAILED {}", self.failed.join(", "));
        }
        Ok(())
    }

    fn refuse_unexpected_skips(&mut self) {
        for (test, reason) in &self.skipped {
            if !EXPECTED.iter().any(|start| reason.starts_with(start)) {
                self.failed.push(format!("{test}: CI may not skip it"));
            }
        }
    }

    fn summary(&self) -> String {
        let mut text = String::new();
        let mut tests = BTreeSet::new();
        for (test, reason) in &self.skipped {
            tests.insert(test);
            text += &format!("skipped {test}: {reason}\n");
        }
        for test in &self.failed {
            text += &format!("FAILED {test}\n");
        }
        let (passed, failed, skipped) = (self.passed, self.failed.len(), tests.len());
        text + &format!("{passed} passed, {failed} failed, {skipped} skipped\n")
    }
}

/// The number before `word` in `ok. 3 passed; 0 failed; 1 ignored`.
fn count(result: &str, word: &str) -> usize {
    let part = result.split(';').find_map(|part| part.strip_suffix(word));
    let number = part.and_then(|part| part.split_whitespace().next_back());
    number.and_then(|number| number.parse().ok()).unwrap_or(0)
}

/// Runs a command, and both shows and keeps what it prints.
fn tee(command: &mut Command) -> Result<Outcome> {
    let started = Instant::now();
    let (reader, writer) = io::pipe()?;
    command.stdout(writer.try_clone()?).stderr(writer);
    let child = command.stdin(Stdio::null()).spawn();
    // The pipe ends only when the command has dropped its copies, too.
    command.stdout(Stdio::null()).stderr(Stdio::null());
    let mut child = child.with_context(|| command.get_program().display().to_string())?;
    let mut output = String::new();
    for line in BufReader::new(reader).split(b'\n') {
        let line = String::from_utf8_lossy(&line?).into_owned() + "\n";
        print!("{line}");
        output += &line;
    }
    let success = child.wait()?.success();
    Ok(Outcome {
        output,
        success,
        took: started.elapsed(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(output: &str, success: bool) -> Report {
        let (mut report, output) = (Report::default(), output.to_owned());
        report.add(
            "vr/lib",
            &Outcome {
                output,
                success,
                took: Default::default(),
            },
        );
        report
    }

    #[test]
    fn a_skipped_test_is_named_and_does_not_count_as_passed() {
        let output = format!(
            "test a ... {SKIPPED}a: needs root\n{SKIPPED}a: needs root\nok\n\
             test result: ok. 3 passed; 0 failed; 0 ignored\n"
        );
        assert_eq!(
            report(&output, true).summary(),
            "skipped vr/lib::a: needs root\n2 passed, 0 failed, 1 skipped\n"
        );
    }

    #[test]
    fn failed_tests_are_named_and_a_crash_counts_as_one() {
        let output = "failures:\n\n---- a stdout ----\n    text\n\nfailures:\n    a\n    b::c\n\n\
                      test result: FAILED. 1 passed; 2 failed; 0 ignored\n";
        assert_eq!(
            report(output, false).summary(),
            "FAILED vr/lib::a\nFAILED vr/lib::b::c\n1 passed, 2 failed, 0 skipped\n"
        );
        assert_eq!(report("", false).failed, ["vr/lib"]);
    }

    #[test]
    fn ci_fails_on_a_skip_that_an_installation_could_avoid_and_on_an_ignored_test() {
        let failures = |output: &str| {
            let mut report = report(output, true);
            report.refuse_unexpected_skips();
            report.failed.len()
        };
        assert_eq!(failures(&format!("{SKIPPED}a: this kernel has no BTF")), 0);
        assert_eq!(failures(&format!("{SKIPPED}a: zsh isn't installed")), 1);
        assert_eq!(
            failures("test result: ok. 1 passed; 0 failed; 1 ignored"),
            1
        );
    }

    #[test]
    fn each_of_two_commands_at_a_time_has_its_own_result() {
        let mut report = Report::default();
        let mut good = Command::new("echo");
        good.arg("test result: ok. 3 passed; 0 failed");
        report.commands([("bad", &mut Command::new("false")), ("good", &mut good)]);
        assert_eq!((report.passed, report.failed), (3, vec!["bad".to_owned()]));
    }

    #[test]
    fn both_streams_of_a_command_are_kept() {
        let outcome = tee(Command::new("sh").args(["-c", "echo a; echo b >&2; false"])).unwrap();
        assert_eq!((&*outcome.output, outcome.success), ("a\nb\n", false));
    }
}

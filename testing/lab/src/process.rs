//! Tests that need a process of their own.

use std::process::{Command, Stdio};

use electrode_testkit::SKIPPED;

/// Set in the process that runs one test.
const OWN: &str = "ELECTRODE_TEST_OWN_PROCESS";

/// Runs the calling test in a new process and returns true; in that process it returns false.
///
/// Tests need this if they change the process, or if they close a socket or a lock and then open it
/// again: while another test starts a child, the child has a copy of every descriptor.
///
/// # Panics
/// The test failed.
#[must_use]
pub fn ran_in_own_process() -> bool {
    if std::env::var_os(OWN).is_some() {
        return false;
    }
    let thread = std::thread::current();
    let test = thread.name().expect("a test's thread has the test's name");
    let output = Command::new(std::env::current_exe().expect("this binary"))
        .args(["--exact", test, "--nocapture"])
        .env(OWN, "1")
        .stdin(Stdio::null())
        .output()
        .expect("this binary starts");
    let [out, errors] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    let passed = output.status.success() && out.contains(" 1 passed;");
    assert!(passed, "{out}{errors}");
    let prefix = format!("{SKIPPED}{test}: ");
    let reasons = errors.lines().filter_map(|line| line.strip_prefix(&prefix));
    reasons.for_each(electrode_testkit::skip);
    print!("{out}");
    true
}

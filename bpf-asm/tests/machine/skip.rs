//! Tests that this machine can't run say so.

use std::io::Write as _;
use std::os::unix::fs::MetadataExt as _;

/// Whether tests can load programs. If they can't, the calling test is named as skipped.
pub(crate) fn is_root() -> bool {
    let is_root = std::fs::metadata("/proc/self").unwrap().uid() == 0;
    if !is_root {
        skipped("loading programs needs root");
    }
    is_root
}

/// Prints to standard error directly, because the test harness would capture a normal print.
pub(crate) fn skipped(why: &str) {
    let thread = std::thread::current();
    let line = format!("SKIPPED: {}: {why}\n", thread.name().unwrap_or("a test"));
    let _ = std::io::stderr().write_all(line.as_bytes());
}

//! The processes of a test's replicas, as `/proc` shows them.

use std::fs;

use rustix::process::{Pid, Signal, kill_process};

/// The first word of a field of `/proc/PID/status`.
fn status_word(pid: u32, field: &str) -> Option<String> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let value = (status.lines()).find_map(|line| line.strip_prefix(field)?.strip_prefix(':'))?;
    value.split_whitespace().next().map(str::to_owned)
}

pub(crate) fn status_number(pid: u32, field: &str) -> Option<u64> {
    status_word(pid, field)?.parse().ok()
}

/// A zombie's files are open until its other threads have ended too.
pub(crate) fn has_ended(pid: u32) -> bool {
    status_word(pid, "State").is_none_or(|state| state == "Z")
        && status_number(pid, "Threads") <= Some(1)
}

pub(crate) fn children(parent: u32) -> Vec<u32> {
    let entries = fs::read_dir("/proc").expect("/proc").flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter(|pid| status_number(*pid, "PPid") == Some(parent.into()))
        .collect()
}

pub(crate) fn signal_all(pids: &[u32], signal: Signal) {
    for pid in pids
        .iter()
        .filter_map(|pid| Pid::from_raw(pid.cast_signed()))
    {
        kill_process(pid, signal).expect("a process of this test");
    }
}

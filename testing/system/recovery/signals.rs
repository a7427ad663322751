//! Signals to replicas in memory mode (docs/reference/exit-codes.md).

use std::fs::{self, File};
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::ExitStatusExt;

use nix::fcntl::OFlag;
use nix::sys::signal::Signal;
use nix::sys::stat::Mode;

use super::*;
use crate::signals::{name, send, stated};

#[test]
fn the_units_reload_command_leaves_a_group_without_key_files_running() {
    let unit = include_str!("../../../packaging/debian/electrode.service");
    let mut lines = unit.lines();
    let reload = lines.find_map(|line| line.strip_prefix("ExecReload="));
    let group = started(3, &[]);
    for replica in 0..3 {
        let mut shell = std::process::Command::new("sh");
        shell.args(["-c", reload.unwrap()]);
        shell.env("MAINPID", group.pid(replica).unwrap().to_string());
        assert!(shell.status().unwrap().success());
        wait_running(&group, replica, "the reload is finished", 1);
    }
    assert_eq!(get(&group, "k"), "v");
}

#[test]
fn signals_that_do_not_stop_change_nothing_at_the_start_and_while_serving() {
    if setup::skips(
        &[Part::Shards],
        "it acts on the process that has the state, and here that is a child",
    ) {
        return;
    }
    let ignored = stated("Logs");
    let harmless = [&ignored[..], &stated("Reloads")].concat();
    let mut group = idle(3, &["--resp", "127.0.0.1:0"]);
    for replica in 0..3 {
        start_with_signals(&mut group, replica, &harmless);
    }
    let expect_logged = |group: &TestGroup, times| {
        for replica in 0..3 {
            wait_running(group, replica, "the reload is finished", times);
            for signal in &ignored {
                let line = format!("ignored {} from process", name(*signal));
                wait_running(group, replica, &line, times);
            }
        }
    };
    expect_logged(&group, 1);
    put(&group, "k", "v");
    send(&harmless, &pids(&group));
    expect_logged(&group, 2);
    assert_eq!(get(&group, "k"), "v");
    group.check_running().unwrap();
}

#[test]
fn every_stop_signal_saves_the_state_while_serving_and_keeps_it_at_the_start() {
    if setup::skips(
        &[Part::Shards],
        "it acts on the process that has the state, and here that is a child",
    ) {
        return;
    }
    // No other replica could make up for a lost state.
    let mut group = started_in_memory(1, &[]);
    for signal in stated("Stops") {
        let name = name(signal);
        put(&group, "k", &name);
        let saves = group.logged(0, "saved the state");
        send(&[signal], &pids(&group));
        assert_eq!(group.wait_exit(0), Some(0), "{name}");
        assert_eq!(
            group.logged(0, "saved the state"),
            saves + setup::shards(),
            "{name}"
        );
        start_with_signals(&mut group, 0, &[signal]);
        assert_eq!(group.wait_exit(0), Some(0), "{name}");
        group.spawn(0);
        assert_eq!(get(&group, "k"), name);
    }
}

#[test]
fn a_flood_of_signals_from_start_to_exit_loses_no_write() {
    if setup::skips(
        &[Part::Shards],
        "it acts on the process that has the state, and here that is a child",
    ) {
        return;
    }
    let all = ["Stops", "Reloads", "Logs"].map(stated).concat();
    let named = all.iter().filter_map(|it| Signal::try_from(*it).ok());
    let named: Vec<Signal> = named.collect();
    let flood = |group: &TestGroup| {
        send(&all, &pids(group));
        let until = std::time::Instant::now() + patience();
        while !group.live().is_empty() {
            assert!(std::time::Instant::now() < until, "{}", group.describe());
            for replica in group.live() {
                let pid = group.pid(replica).unwrap();
                named.iter().for_each(|it| crate::signal(pid, *it));
                let status = group.reap(replica).unwrap();
                assert!(status.is_none_or(|it| it.success()), "{status:?}");
            }
        }
    };
    let mut group = started_in_memory(3, &[]);
    flood(&group);
    for replica in 0..3 {
        start_with_signals(&mut group, replica, &stated("Logs"));
    }
    flood(&group);
    start_all(&mut group);
    assert_eq!(get(&group, "k"), "v");
}

#[test]
fn only_the_stated_signals_crash_a_replica() {
    let mut group = started(1, DISK);
    for signal in stated("Crashes") {
        let pid = group.pid(0).unwrap().to_string();
        let mut limit = std::process::Command::new("prlimit");
        let limited = limit.args(["--core=0", "--pid", &pid]).status();
        assert!(limited.unwrap().success());
        send(&[signal], &pids(&group));
        let status = group.poll("the crash", || group.reap(0).unwrap());
        assert_eq!(status.signal(), Some(signal));
        group.spawn(0);
        assert_eq!(get(&group, "k"), "v");
    }
}

#[test]
fn a_write_beyond_the_file_size_limit_is_an_error_and_no_crash() {
    if setup::skips(
        &[Part::Shards],
        "it acts on the process that has the state, and here that is a child",
    ) {
        return;
    }
    let mut group = started_in_memory(1, &[]);
    put(&group, "large", &"x".repeat(100_000));
    let pid = group.pid(0).unwrap().to_string();
    let mut limit = std::process::Command::new("prlimit");
    let limited = limit.args(["--fsize=50000", "--pid", &pid]).status();
    assert!(limited.unwrap().success());
    assert_eq!(group.terminate(0), Some(1));
    assert_eq!(group.logged(0, "couldn't be saved at the stop"), 1);
}

#[test]
fn other_commands_keep_the_default_actions() {
    let group = started(1, &[]);
    let mut watch = group.electrode("watch");
    watch.arg("k").stdout(std::process::Stdio::null());
    let mut watch = crate::Running::start(&mut watch);
    crate::signal(watch.0.id(), Signal::SIGUSR1);
    let status = group.poll("its end", || watch.0.try_wait().unwrap());
    assert_eq!(status.signal(), Some(Signal::SIGUSR1 as i32));
}

fn pids(group: &TestGroup) -> Vec<u32> {
    let live = group.live().into_iter();
    live.map(|replica| group.pid(replica).unwrap()).collect()
}

/// Starts a replica, and sends it signals while it waits for the first file that it reads.
fn start_with_signals(group: &mut TestGroup, replica: usize, signals: &[i32]) {
    let pipe = directory(group).join(format!("log-level-{replica}"));
    nix::unistd::mkfifo(&pipe, Mode::S_IRWXU).unwrap();
    let mut command = group.command(replica);
    command.arg("--log-level-file").arg(&pipe);
    let pid = group.start_command(replica, command).unwrap();
    let mut options = File::options();
    options.write(true).custom_flags(OFlag::O_NONBLOCK.bits());
    // The pipe opens only once it has a reader.
    let _writer = group.poll("the start", || options.open(&pipe).ok());
    fs::remove_file(&pipe).unwrap();
    send(signals, &[pid]);
}

/// Waits until a replica has logged these words so many times. No replica may exit meanwhile.
#[track_caller]
fn wait_running(group: &TestGroup, replica: usize, words: &str, times: usize) {
    group.poll(words, || {
        group.check_running().unwrap();
        (group.logged(replica, words) >= times).then_some(())
    });
}

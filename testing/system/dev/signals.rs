//! Signals to `electrode dev` and its children (docs/reference/exit-codes.md).

use super::*;
use crate::signals::{Orphans, name, send, stated, with_default_actions};

fn children(pid: u32) -> Vec<u32> {
    let listed = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children"));
    let listed = listed.unwrap_or_default();
    let pids = listed.split_whitespace();
    pids.map(|pid| pid.parse().unwrap()).collect()
}

#[test]
fn sighup_reaches_the_replicas_and_signals_without_a_meaning_change_nothing() {
    let ignored = stated("Logs");
    let mut dev = Dev::spawn(Command::new(ELECTRODE), &[]);
    let pid = dev.process.0.id();
    wait_until("the first child", || !children(pid).is_empty());
    send(&ignored, &[pid]);
    dev.expect("ignored", ignored.len());
    let mut dev = dev.ready();
    let () = dev.redis().set("key", "value").unwrap();
    // The replicas, and the process that cleans up.
    let family = children(pid);
    assert_eq!(family.len(), 4);
    send(&ignored, &[&family[..], &[pid]].concat());
    for signal in ignored {
        dev.expect(&format!("ignored {} from", name(signal)), 2);
    }
    signal(pid, Signal::SIGHUP);
    dev.expect("forwarded SIGHUP", 1);
    let directory = dev.line("Data,").remove(2);
    wait_until("three reloads", || {
        let files = fs::read_dir(&directory).unwrap().flatten();
        let logs = files.filter_map(|file| fs::read_to_string(file.path()).ok());
        logs.filter(|it| it.contains("reload is finished")).count() == 3
    });
    assert_eq!(dev.redis().get("key"), Ok("value".to_owned()));
    assert!(family.into_iter().all(is_running));
    assert_eq!(dev.stop(Signal::SIGTERM), Some(0));
}

#[test]
fn every_stop_signal_keeps_the_data_at_the_start_and_later() {
    let directory = tempfile::tempdir().unwrap();
    let arguments = ["--data-dir", directory.path().to_str().unwrap()];
    for (round, by) in (1..).zip(stated("Stops")) {
        let by = Signal::try_from(by).unwrap();
        let mut dev = Dev::start(&arguments);
        assert_eq!(dev.redis().incr("rounds", 1), Ok(round), "{by}");
        assert_eq!(dev.stop(by), Some(0), "{by}");

        let mut dev = Dev::spawn(Command::new(ELECTRODE), &arguments);
        let pid = dev.process.0.id();
        let family = wait_for("a child", || {
            Some(children(pid)).filter(|it| !it.is_empty())
        });
        signal(pid, by);
        assert_eq!(dev.process.wait(), Some(0), "{by}: {}", dev.output());
        dev.expect_nothing_left(&family);
    }
}

#[test]
fn it_stops_when_its_terminal_is_closed_and_not_at_another_sighup() {
    if !require_tool("script") {
        return;
    }
    // `script` gives the command a terminal, which is closed when `script` is killed.
    let mut command = Command::new("sh");
    let line = r#"exec script --quiet --command "exec \"$0\" $*" /dev/null"#;
    command.args(["-c", line, ELECTRODE]).env("SHELL", "sh");
    let mut dev = Dev::spawn(with_default_actions(&command), &[]).ready();
    let (pid, replicas) = (children(dev.process.0.id())[0], dev.pids());
    let _orphan = Orphans(vec![pid]);
    signal(pid, Signal::SIGHUP);
    dev.expect("forwarded SIGHUP", 1);
    let () = dev.redis().set("key", "value").unwrap();
    dev.process.0.kill().unwrap();
    dev.expect_nothing_left(&[&replicas[..], &[pid]].concat());
}

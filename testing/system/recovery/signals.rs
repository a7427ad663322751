//! Signals to replicas in memory mode (docs/operating/maintenance.md).

use super::*;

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

/// Waits until a replica has logged these words so many times. No replica may exit meanwhile.
#[track_caller]
fn wait_running(group: &TestGroup, replica: usize, words: &str, times: usize) {
    group.poll(words, || {
        group.check_running().unwrap();
        (group.logged(replica, words) >= times).then_some(())
    });
}

//! `electrode watch` and `electrode client take`, against a group that loses its primary.

use std::process::{Command, Stdio};

use super::harness::Group;

fn run(mut command: Command) -> (Option<i32>, String) {
    let output = command.output().unwrap();
    (
        output.status.code(),
        String::from_utf8(output.stdout).unwrap(),
    )
}

fn client(group: &Group, words: &str) -> (Option<i32>, String) {
    let mut command = group.electrode("client");
    command.arg("--deadline=120").args(words.split(' '));
    run(command)
}

fn watch(group: &Group, words: &str) -> Command {
    let mut command = group.electrode("watch");
    command.args(words.split(' '));
    command
}

#[test]
fn a_watch_prints_every_change_also_when_the_primary_dies() {
    let mut group = Group::start();
    assert_eq!(client(&group, "put b 1").0, Some(0));
    let all = run(watch(&group, "--after 0 --limit 1 --json"));
    let first = "{\"change\":\"set\",\"key\":\"b\",\"number\":1,\"value\":\"1\"}\n";
    assert_eq!(all, (Some(0), first.to_owned()));
    let mut watching = watch(&group, "--after 1 --limit 4 a");
    let watching = watching.stdout(Stdio::piped()).spawn().unwrap();
    assert_eq!(client(&group, "put a1 x").0, Some(0));
    group.kill_primary();
    for words in ["put c z", "append a1 y", "delete a1", "take a2 5"] {
        assert_eq!(client(&group, words).0, Some(0), "{words}");
    }
    let output = watching.wait_with_output().unwrap();
    assert!(output.status.success());
    let lines = "2\tset\ta1\tx\n4\tset\ta1\txy\n5\tdeleted\ta1\n6\tset\ta2\t5\n";
    assert_eq!(String::from_utf8_lossy(&output.stdout), lines);
    assert_eq!(client(&group, "take a2").1, "6\n");
    assert_eq!(client(&group, "take a2 10").1, "7 16\n");
    // No store has had so many changes.
    assert_eq!(run(watch(&group, "--after 1000")).0, Some(1));
    assert_eq!(run(watch(&group, "--config /nowhere --after 1")).0, Some(2));
}

//! A name that doesn't resolve is a replica that is down (docs/reference/network.md, "Names and
//! addresses"). A container's name exists only while it runs.

use std::fs;
use std::process::Command;

use electrode::{Accelerate, Config, Replica, RequestError, blocking};
use electrode_lab::{TestGroup, patience, ran_in_own_process};
use electrode_testkit::require_root;
use nix::sched::{CloneFlags, unshare};

use crate::{launch, timeout_factor};

/// A group whose configuration has names, none of which resolves yet. The calling thread, and all that it
/// starts, get a hosts file of their own and no DNS.
fn group(app: &str) -> Option<TestGroup> {
    if !require_root() || ran_in_own_process() {
        return None;
    }
    let launch = launch(timeout_factor()).with(&["--durability", "disk", "--app", app]);
    let group = TestGroup::on_loopback(3, false, &launch);
    let scratch = group.lab.scratch();
    fs::write(scratch.join("hosts"), "").unwrap();
    fs::write(scratch.join("nsswitch.conf"), "hosts: files\n").unwrap();
    unshare(CloneFlags::CLONE_NEWNS).unwrap();
    let script = "mount --make-rprivate /; for name in hosts nsswitch.conf; do mount --bind $name /etc/$name; done";
    let mut mount = Command::new("sh");
    mount.args(["-ec", script]).current_dir(scratch);
    assert!(mount.status().unwrap().success());
    let addresses = group.addresses.iter().enumerate();
    let lines = addresses.map(|(index, at)| format!("replica node{index}:{}\n", at.port()));
    fs::write(group.config(), lines.collect::<String>()).unwrap();
    Some(group)
}

/// From now on only the names of these replicas resolve.
fn publish(group: &TestGroup, replicas: &[usize]) {
    let line = |index: &usize| format!("{} node{index}\n", group.addresses[*index].ip());
    let hosts: String = replicas.iter().map(line).collect();
    fs::write(group.lab.scratch().join("hosts"), hosts).unwrap();
}

fn start_all(group: &mut TestGroup) {
    publish(group, &[0, 1, 2]);
    group.start_all().unwrap();
    group.wait_ready();
}

fn connect(group: &TestGroup) -> blocking::Client {
    let config = Config::load(group.config()).unwrap();
    let client = blocking::Client::connect(&config).unwrap();
    client.with_deadline(patience())
}

#[test]
fn a_new_replica_waits_for_the_names_and_can_be_stopped_meanwhile() {
    let Some(mut group) = group("kv") else { return };
    group.spawn(0);
    group.wait_logged(0, "config.txt:1: can't resolve `node0:");
    assert_eq!(group.terminate(0), Some(0));
    for count in 1..=2 {
        publish(&group, &[0, 1][..count]);
        group.spawn(count - 1);
        group.wait_logged(count - 1, "waiting for that name");
    }
    let embedded = Replica::builder(electrode_store::Null::default())
        .config(group.config())
        .index(2)
        .state_dir(group.state_dir(2))
        .accelerate(Accelerate::None)
        .spawn()
        .unwrap();
    assert!(embedded.is_running());
    embedded.leave().unwrap();
    group.check_running().unwrap();
    start_all(&mut group);
    assert_eq!(group.logged(1, "first start"), 1);
}

#[test]
fn every_command_works_while_a_name_is_gone() {
    let Some(mut group) = group("kv") else { return };
    start_all(&mut group);
    group.kill(0);
    publish(&group, &[1, 2]);
    let file = |name: &str| group.lab.scratch().join(name).display().to_string();
    let dump = file("dump.rdb");
    let backup = file("backup");
    let commands: &[&[&str]] = &[
        &["wait-normal", "--index", "1"],
        &["client", "--timeout", "120", "put", "greeting", "hello"],
        &["status", "--timeout", "3000ms"],
        &["lock", "job", "--", "true"],
        &["export", "--output", &dump],
        &["import", &dump, "--replace"],
        &["config", "get", "maxmemory"],
        &["member", "list"],
        &["backup", "--output", &backup],
        &["bench", "--requests", "20", "--warmup", "0"],
        &["check"],
    ];
    for command in commands {
        let output = group.run(command);
        assert!(output.status.success(), "{command:?}: {output:?}");
    }
    for command in ["check", "doctor"] {
        let output = group.run(&[command]);
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(text.contains("config.txt:1: can't resolve"), "{text}");
    }
}

#[test]
fn a_group_without_any_name_is_down_for_commands() {
    let Some(mut group) = group("kv") else { return };
    let commands: &[&[&str]] = &[
        &["status", "--timeout", "50ms"],
        &["wait-normal", "--all", "--timeout", "0"],
        &["wait-normal", "--index", "2", "--timeout", "0"],
        &["client", "--timeout", "1", "get", "greeting"],
        &["member", "--timeout", "1", "list"],
    ];
    let codes = |group: &TestGroup| -> Vec<Option<i32>> {
        let outputs = commands.iter().map(|command| group.run(command));
        outputs.map(|output| output.status.code()).collect()
    };
    let without_names = codes(&group);
    let error = String::from_utf8(group.run(commands[3]).stderr).unwrap();
    assert!(error.contains("config.txt:1: can't resolve"), "{error}");
    publish(&group, &[0, 1, 2]);
    assert_eq!(without_names, codes(&group));
    assert!(!without_names.contains(&Some(0)), "{without_names:?}");
    // The names come while this command waits.
    publish(&group, &[]);
    let mut waiting = group.electrode("wait-normal");
    let mut waiting = waiting.args(["--all", "--timeout", "120"]).spawn().unwrap();
    start_all(&mut group);
    assert!(waiting.wait().unwrap().success());
}

/// The application `null` has no feature levels, so its group stays in the first epoch, without a member list.
#[test]
fn a_client_finds_a_primary_whose_name_comes_later() {
    let Some(mut group) = group("null") else {
        return;
    };
    let early = connect(&group);
    let hasty = early.clone().with_deadline(patience() / 1000);
    let error = hasty.request(b"early".to_vec()).unwrap_err();
    assert!(matches!(error, RequestError::Unavailable { .. }), "{error}");
    start_all(&mut group);
    let primary = group.primary();
    publish(&group, &group.backups());
    let partial = connect(&group);
    publish(&group, &[0, 1, 2]);
    for client in [early, partial] {
        assert_eq!(client.request(b"echo".to_vec()).unwrap(), b"echo");
    }
    assert_eq!(group.expect_status(primary).epoch, 0);
}

#[test]
fn a_majority_restarts_while_a_name_is_gone() {
    let Some(mut group) = group("null") else {
        return;
    };
    start_all(&mut group);
    (0..3).for_each(|replica| group.kill(replica));
    publish(&group, &[0, 1]);
    group.spawn(0);
    group.spawn(1);
    assert_eq!(connect(&group).request(b"echo".to_vec()).unwrap(), b"echo");
    assert_eq!(group.expect_status(0).epoch, 0);
}

#[test]
fn a_replica_without_its_state_takes_an_address_from_the_group() {
    let Some(mut group) = group("kv") else { return };
    start_all(&mut group);
    group.kill(2);
    fs::remove_dir_all(group.state_dir(2)).unwrap();
    publish(&group, &[1, 2]);
    group.spawn(2);
    group.wait_ready();
    assert!(group.logged(2, "using the address in the member list") > 0);
}

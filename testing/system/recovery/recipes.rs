//! The recipes of the page "Recovery", run as they are printed.

use std::fs::File;
use std::os::unix::process::CommandExt as _;

use electrode::{Accelerate, Config, Context, Durability, Replica, RestoreError, StateMachine};
use electrode_lab::patience;
use nix::sys::signal::{SIGKILL, killpg};
use nix::unistd::Pid;

use super::*;
use crate::setup::manual;

/// The process group of a recipe's shell. Dropping it ends the replicas that the recipe started.
pub(crate) struct Followed(Pid);

impl Drop for Followed {
    fn drop(&mut self) {
        let _ = killpg(self.0, SIGKILL);
    }
}

/// Runs the first block of commands under this heading, in the group's directory.
#[track_caller]
#[must_use]
pub(super) fn follow(group: &TestGroup, heading: &str, variables: &[(&str, &str)]) -> Followed {
    follow_on("recovery.md", group, heading, variables)
}

/// The same on any page for operators.
#[track_caller]
#[must_use]
pub(crate) fn follow_on(
    page: &str,
    group: &TestGroup,
    heading: &str,
    variables: &[(&str, &str)],
) -> Followed {
    // The page tells the reader to start a replica "with its usual flags".
    let usual = setup::flags(None, &[]).join(" ");
    let commands = manual::blocks(page, heading)[0]
        .replace("electrode replica ", &format!("electrode replica {usual} "));
    let log = directory(group).join("recipe.log");
    let output = File::create(&log).unwrap();
    let mut shell = manual::shell(&commands, &directory(group));
    shell
        .envs(group.launch(0).environment.clone())
        .envs(
            group
                .shared_memory()
                .map(|path| ("RUNTIME_DIRECTORY", path)),
        )
        .envs(variables.iter().copied());
    shell.stdout(output.try_clone().unwrap()).stderr(output);
    let mut shell = shell.process_group(0).spawn().unwrap();
    let followed = Followed(Pid::from_raw(shell.id().cast_signed()));
    assert!(
        shell.wait().unwrap().success(),
        "{}",
        std::fs::read_to_string(log).unwrap()
    );
    followed
}

#[test]
fn a_lost_replica() {
    let mut group = started(3, DISK);
    group.kill(2);
    std::fs::remove_dir_all(group.state_dir(2)).unwrap();
    let _replicas = follow(&group, "A lost replica", &[]);
    group.kill(0);
    assert_has_keys(&group);
}

#[test]
fn a_lost_machine() {
    let mut group = started(3, DISK);
    group.kill(2);
    let new = new_addresses(&group, 1)[0].to_string();
    let _replicas = follow(&group, "A lost machine", &[("NEW", &new)]);
    ok(&group, &["wait-normal", "--all"]);
    group.kill(0);
    assert_has_keys(&group);
}

#[test]
fn a_lost_majority() {
    let mut group = started(3, DISK);
    kill_all(&mut group);
    for lost in [0, 1] {
        std::fs::remove_dir_all(group.state_dir(lost)).unwrap();
    }
    let _replicas = follow(&group, "A lost majority", &[]);
    assert_has_keys(&group);
}

#[test]
fn all_addresses_changed() {
    let mut group = started(3, DISK);
    kill_all(&mut group);
    let addresses = new_addresses(&group, 3);
    readdress(&mut group, addresses);
    let _replicas = follow(&group, "All addresses changed", &[]);
    assert_has_keys(&group);
}

#[test]
fn a_damaged_log() {
    let mut group = started(3, DISK);
    group.kill(1);
    damage_log(&setup::first_shard(&group, 1));
    let _replicas = follow(&group, "A damaged log", &[]);
    group.kill(0);
    assert_has_keys(&group);
}

/// `library::divergence` has the replica write such a file.
#[test]
fn an_outvoted_state() {
    let mut group = started(1, DISK);
    group.terminate(0);
    let state_dir = setup::first_shard(&group, 0);
    let file = state_dir.join("outvoted-1.backup");
    ok(
        &group,
        &[
            "backup",
            "--state-dir",
            text(&state_dir),
            "--output",
            text(&file),
        ],
    );
    group.spawn(0);
    client(&group, &["delete", "k"]);
    let _shell = follow(&group, "An outvoted state", &[("FILE", text(&file))]);
    ok(
        &group,
        &[
            "import",
            "--only-missing",
            text(&directory(&group).join("outvoted.rdb")),
        ],
    );
    assert_has_keys(&group);
}

/// Keeps the bytes of all ops, and panics on an empty one.
struct Fragile(Vec<u8>);

impl StateMachine for Fragile {
    type Snapshot = Vec<u8>;

    fn apply(&mut self, _: &Context, op: &[u8]) -> Vec<u8> {
        self.0.push(op[0]);
        self.0.clone()
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.clone()
    }

    fn restore(&mut self, snapshot: Vec<u8>) -> Result<(), RestoreError> {
        self.0 = snapshot;
        Ok(())
    }
}

#[test]
fn an_op_that_panics() {
    if electrode_lab::ran_in_own_process() {
        return;
    }
    // Its replicas are embedded, with a state machine of their own, so no set-up applies.
    let group = TestGroup::on_loopback(3, false, &crate::launch(2));
    let config = Config::load(group.config()).unwrap();
    let start = || {
        [0, 1, 2].map(|index| {
            let builder = Replica::builder(Fragile(Vec::new()))
                .group(config.clone())
                .index(index);
            let builder = builder
                .state_dir(group.state_dir(index.into()))
                .durability(Durability::Disk);
            builder.accelerate(Accelerate::None).spawn().unwrap()
        })
    };
    let connect = |deadline| {
        electrode::blocking::Client::connect(&config)
            .unwrap()
            .with_deadline(deadline)
    };
    let replicas = start();
    let client = connect(patience());
    client.request(*b"a").unwrap();
    let reports = || {
        (0..3)
            .map(|it| group.status(it))
            .collect::<Option<Vec<_>>>()
    };
    let op = group.poll("the op at all replicas", || {
        let all = reports()?;
        all.iter()
            .all(|it| it.durable == Some(it.commit) && it.op == all[0].op)
            .then(|| all[0].op + 1)
    });
    let client = client.with_deadline(std::time::Duration::from_millis(500));
    client.request([]).unwrap_err();
    group.poll("a replica's end", || reports().is_none().then_some(()));
    drop(replicas);

    let _shell = follow(&group, "An op that panics", &[("OP", &op.to_string())]);
    let _replicas = start();
    assert_eq!(connect(patience()).request(*b"b").unwrap(), b"ab");
}

//! An operator's mistakes, each on purpose. `operator.rs` combines them at random.

use electrode::RequestError;
use electrode::store::{StoreError, Value};

use super::*;
use crate::redis::archive::Archive;

/// A key of the last shard of two.
const KEY: &str = "a";

fn running(flags: &[&str], shards: u16) -> Machines {
    let mut machines = Machines::with(&[&[SMALL_LIMIT], flags].concat());
    machines.configure(THREE, shards);
    (0..3).for_each(|machine| machines.start(machine));
    machines.run("cluster check", "one owner");
    machines.count(0, 1);
    machines
}

impl Machines {
    fn has_shard(&self, machine: usize, shard: u16) -> bool {
        self.lab
            .state_dir(machine)
            .join(format!("shard-{shard}"))
            .exists()
    }

    /// Raises the line `shards`, as an operator does without a command.
    fn raise(&self, shards: u16) {
        self.configure(THREE, shards);
        signal(self.pid(0), Signal::SIGHUP);
    }
}

#[test]
fn clients_follow_a_shard_that_is_added_again_and_a_watch_reports_what_it_has_missed() {
    let machines = running(&[], 2);
    let store = machines.store();
    let mut watch = block_on(store.watch_cluster(KEY)).unwrap();
    // A client that knows no cluster is like one that can't read its list.
    let mut second = Config::load(machines.lab.config())
        .unwrap()
        .of_shard(1)
        .unwrap();
    second.cluster = None;
    let plain =
        Store::new(setup::native_client(&machines.lab, &second).with_deadline(patience() / 40));
    block_on(store.put(KEY, "first")).unwrap();
    wait_until("the first value", || block_on(plain.get(KEY)).is_ok());

    machines.run("cluster remove 1", "has 1 shards");
    machines.run("cluster add 1", "8192 of 8192 slots have moved");
    block_on(store.put(KEY, "second")).unwrap();
    wait_until("the other group's reply", || {
        matches!(
            block_on(plain.get(KEY)),
            Err(StoreError::Request(RequestError::WrongGroup { .. }))
        )
    });
    assert!(matches!(
        block_on(watch.next()),
        Err(StoreError::Compacted(_))
    ));
    assert_eq!(
        block_on(watch.next()).unwrap().value,
        Value::String(b"second".into())
    );
}

#[test]
fn a_watch_that_has_kept_up_reports_no_gap_at_the_end_of_a_shard() {
    let machines = running(&[], 2);
    let store = machines.store();
    let mut watch = block_on(store.watch_cluster(KEY)).unwrap();
    let mut values = (0..).map(|number: u32| number.to_string());
    // Each round waits for the watch, so a busy machine only makes it longer.
    let mut keep_up = |rounds| {
        for value in values.by_ref().take(rounds) {
            block_on(store.put(KEY, &value)).unwrap();
            let change = block_on(watch.next()).unwrap();
            assert_eq!(change.value, Value::String(value.into()));
            std::thread::sleep(std::time::Duration::from_millis(200));
        }
    };
    keep_up(1);
    machines.run("cluster drain 1", "8192 of 8192 slots have moved");
    keep_up(5);
    machines.run("cluster remove 1", "has 1 shards");
    wait_until("the end of the shard", || {
        (0..3).all(|machine| !machines.has_shard(machine, 1))
    });
    keep_up(8);
}

#[test]
fn a_machine_that_has_missed_the_end_of_a_shard_lets_the_next_one_form() {
    let mut machines = running(&["--durability=disk"], 2);
    machines.stop(2);
    machines.run("cluster remove 1", "has 1 shards");
    machines.raise(3);
    wait_until("the new shards", || machines.has_shard(0, 2));
    wait_until("their report", || {
        machines.lab.run(&["status"]).status.code() == Some(5)
    });
    expect(
        &machines.lab,
        &["cluster", "check", "--timeout=2"],
        1,
        "`electrode cluster add 1`",
    );
    let backup = machines.lab.config().with_file_name("backup");
    machines.run(
        &format!("backup --output {}", backup.display()),
        "shard 2 is left out",
    );
    expect(
        &machines.lab,
        &["cluster", "resize", "3", "--timeout=2"],
        1,
        "machine 2 is down",
    );

    machines.start(2);
    machines.run("cluster resize 3", "10922 of 10922 slots have moved");
    machines.count(2, 2);
}

#[test]
fn an_unformed_shard_lets_a_machine_be_removed_and_then_forms_without_it() {
    let mut machines = running(&[], 1);
    machines.stop(2);
    machines.raise(2);
    wait_until("the new shard", || machines.reports(1).len() == 2);
    machines.run("member remove 2", "removed");
    machines.run("cluster add 1", "8192 of 8192 slots have moved");
    machines.run("status", "2 of 2 shards serve");
    machines.count(1, 2);
}

#[test]
fn a_machine_with_the_old_index_replaces_one_that_is_stopped() {
    let mut machines = running(&[], 2);
    let [old, new] = [2, 3].map(|machine| machines.ip(machine));
    for (address, words) in [
        (format!("{old}:17000"), "nothing to replace"),
        (format!("{old}:17001"), "a replica of shard 1"),
    ] {
        expect(
            &machines.lab,
            &["member", "replace", "2", &address],
            2,
            words,
        );
    }
    let mistyped = ["member", "replace", "7", &format!("{old}:17000")];
    expect(&machines.lab, &mistyped, 2, "no member");
    machines.start_new(3, [Some(0), Some(1), Some(3), None], 1);
    machines.lab.wait_logged(3, "shard 1");
    let mut replace = Background::start(
        &machines.lab,
        &["member", "replace", "2", &format!("{new}:17000")],
    );
    replace.wait_printed("once that is stopped", 1);
    machines.stop(2);
    replace.expect_end(0, &format!("2   voter    {new}:17000"));
    machines.run("cluster add 2", "shard 2 has joined");
    machines.count(3, 2);
}

#[test]
fn a_failed_add_undoes_itself() {
    let machines = running(&[], 1);
    // Its shard 0 replies, but it starts no further one.
    signal(machines.pid(1), Signal::SIGSTOP);
    let add = ["cluster", "add", "1", "--timeout=2"];
    wait_until("the failure", || {
        let errors = machines.lab.run(&add).stderr;
        String::from_utf8_lossy(&errors).contains("has 1 shards again")
    });
    signal(machines.pid(1), Signal::SIGCONT);
    machines.run("cluster check", "one owner");
    wait_until("the retirement", || {
        (0..3).all(|machine| !machines.has_shard(machine, 1))
    });
}

#[test]
fn an_older_edit_overrides_no_command_and_a_second_command_waits() {
    let mut machines = running(&[], 1);
    machines.configure(THREE, 4);
    let slowly = [
        "cluster",
        "resize",
        "3",
        "--rate-mib=0.001",
        "--timeout=120",
    ];
    Client::of(vec![machines.url(0, 0)]).call::<()>("setrange big 100000 x");
    let mut first = Background::start(&machines.lab, &slowly);
    first.wait_printed("slots have moved", 1);
    for second in [["cluster", "remove", "2"], ["member", "remove", "2"]] {
        let second = [&second[..], &["--timeout=6"]].concat();
        expect(
            &machines.lab,
            &second,
            1,
            "`electrode cluster resize 3` is running",
        );
    }
    signal(first.process.0.id(), Signal::SIGSTOP);
    machines.run("cluster resize 2", "has 2 shards");
    signal(first.process.0.id(), Signal::SIGCONT);
    first.expect_end(1, "");

    wait_until("the retirement", || !machines.has_shard(0, 2));
    machines.restart(0);
    machines
        .lab
        .wait_logged(0, "the cluster has 2 shards, and the configuration 4");
    let table = expect(
        &machines.lab,
        &["cluster", "check", "--timeout=120"],
        0,
        "one owner",
    );
    assert_eq!(table.matches(" 8192 ").count(), 2, "{table}");
    assert!(!machines.has_shard(0, 2));
}

#[test]
fn a_shard_stays_until_its_loss_is_confirmed() {
    let (mut machines, _) = killed_under_load();
    for copy in fs::read_dir(machines.lab.shared_memory().unwrap()).unwrap() {
        fs::remove_dir_all(copy.unwrap().path()).unwrap();
    }
    (0..3).for_each(|machine| machines.start(machine));
    machines.run("wait-normal --all", "");
    for action in ["remove", "drain"] {
        let line = ["cluster", action, "2", "--timeout=120"];
        expect(&machines.lab, &line, 1, "electrode confirm-loss");
    }
    // The shard doesn't answer just when the command first asks it.
    let reports = wait_for("shard 2", || {
        Some(machines.reports(2)).filter(|it| it.len() == 3)
    });
    let signal_all = |which| reports.iter().for_each(|it| signal(it.pid, which));
    signal_all(Signal::SIGSTOP);
    let mut drain = Background::start(&machines.lab, &["cluster", "drain", "2", "--timeout=120"]);
    std::thread::sleep(std::time::Duration::from_secs(3));
    signal_all(Signal::SIGCONT);
    drain.expect_end(1, "electrode confirm-loss");
    machines.run("wait-normal --all", "");
    machines.run("confirm-loss", "shard 2: confirmed");
    machines.run("cluster remove 2", "has 2 shards");
}

#[test]
fn one_command_on_each_machine_restores_the_archive_which_then_begins_anew() {
    let (mut machines, archive) = (running(&["--durability=adaptive"], 2), Archive::new());
    let path = archive.path();
    let mut archiver = Background::start(&machines.lab, &["archive", &path, "--renew"]);
    archiver.wait_printed("saved a checkpoint", 2);
    let restore = |machines: &Machines, machine: usize, more: &[&str], code, words| {
        let directory = machines.lab.state_dir(machine).display().to_string();
        let line = ["restore", &path, "--state-dir", &directory, "--replace"];
        expect(&machines.lab, &[&line[..], more].concat(), code, words)
    };
    let now = humantime::format_rfc3339_millis(std::time::SystemTime::now()).to_string();
    wait_until("the archive", || {
        let check = machines
            .lab
            .run(&["restore", &path, "--check", "--until", &now]);
        check.status.success()
    });
    restore(&machines, 0, &["--until", &now], 1, "stop it first");
    (0..3).for_each(|machine| machines.stop(machine));
    let first = machines.lab.state_dir(0).display().to_string();
    let one_shard = archive
        .files("shard-1-")
        .pop()
        .unwrap()
        .display()
        .to_string();
    let wrong = ["restore", &one_shard, "--state-dir", &first, "--replace"];
    expect(&machines.lab, &wrong, 1, "/shard-NUMBER");
    // A command was killed after it had moved one shard.
    let first = machines.lab.state_dir(0);
    fs::write(first.join("restore-unfinished"), "").unwrap();
    fs::create_dir(first.join("replaced-unfinished")).unwrap();
    fs::rename(
        first.join("shard-1"),
        first.join("replaced-unfinished/shard-1"),
    )
    .unwrap();
    machines.start(0);
    assert_eq!(machines.running[0].take().unwrap().wait(), Some(2));
    machines.lab.wait_logged(0, "was interrupted: repeat");
    for machine in 0..3 {
        restore(&machines, machine, &[], 0, "The old state is in");
        machines.start(machine);
    }
    machines.run("cluster check", "one owner");
    machines.count(2, 2);
    archiver.wait_printed("a new archive begins", 1);
    archiver.wait_printed("saved a checkpoint", 4);
    wait_until("the new archive", || {
        machines
            .lab
            .run(&["restore", &path, "--check"])
            .status
            .success()
    });
    expect(
        &machines.lab,
        &["restore", &path, "--check"],
        0,
        "began with a restored group",
    );

    // A cluster that starts empty doesn't displace the archive.
    for machine in 0..3 {
        machines.stop(machine);
        fs::remove_dir_all(machines.lab.state_dir(machine)).unwrap();
    }
    (0..3).for_each(|machine| machines.start(machine));
    archiver.expect_end(1, "needs a new directory");
}

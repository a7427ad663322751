//! The line `shards`: one command on each machine runs all of them.

mod mistakes;
mod operator;
mod resizing;
mod upgrade;

use std::fs::{self, File};
use std::net::IpAddr;

use electrode::Config;
use electrode::store::{Store, block_on};
use electrode_lab::{TestGroup, patience, wait_for, wait_until};
use electrode_replica::StatusReport;
use electrode_replica::query::ask_group;
use nix::sys::signal::Signal;

use super::harness::{Client, has_own_shards};
use crate::redis::harness::Addresses;
use crate::redis::source::{Background, expect};
use crate::{Running, is_running, launch, setup, signal, timeout_factor};

const SHARDS: u16 = 3;

/// `electrode cluster` adds only as many shards as the machine's memory holds.
const SMALL_LIMIT: &str = "--memory-limit-mib=512";

/// The machines without the spare.
const THREE: [Option<usize>; 4] = [Some(0), Some(1), Some(2), None];

struct Machines {
    /// It gives the addresses and the commands. The fourth machine is a spare.
    lab: TestGroup,
    running: [Option<Running>; 4],
}

impl Machines {
    fn ip(&self, machine: usize) -> IpAddr {
        self.lab.hosts[machine].ip()
    }

    fn idle() -> Machines {
        Machines::with(&[SMALL_LIMIT])
    }

    fn with(flags: &[&str]) -> Machines {
        has_own_shards();
        Machines {
            lab: setup::idle(4, &launch(timeout_factor()).with(flags)),
            running: Default::default(),
        }
    }

    /// Restarts a machine as the manual does.
    fn restart(&mut self, machine: usize) {
        self.stop(machine);
        self.start(machine);
        self.run("wait-normal --all", "");
    }

    fn logs_in(&self, shard: u16, user: &str) -> bool {
        let mut connection = redis::Client::open(self.url(0, shard))
            .unwrap()
            .get_connection()
            .unwrap();
        redis::cmd("auth")
            .arg(user)
            .arg("password")
            .exec(&mut connection)
            .is_ok()
    }

    /// With 0 shards the group is in no cluster.
    fn configure(&self, machines: [Option<usize>; 4], shards: u16) {
        let new = self.lab.config().with_extension("new");
        fs::write(&new, self.file(machines, shards)).unwrap();
        fs::rename(new, self.lab.config()).unwrap();
    }

    fn file(&self, machines: [Option<usize>; 4], shards: u16) -> String {
        let cluster = if shards == 0 {
            String::new()
        } else {
            format!("cluster test\nshards {shards}\n")
        };
        let line = |it: &Option<usize>| {
            it.map_or("replica none\n".into(), |it| {
                format!("replica {}:17000\n", self.ip(it))
            })
        };
        let replicas: String = machines[..3 + usize::from(machines[3].is_some())]
            .iter()
            .map(line)
            .collect();
        let lines = setup::config_lines(self.lab.lab.scratch());
        format!("{replicas}{lines}{cluster}")
    }

    fn start(&mut self, machine: usize) {
        let mut command = self.lab.command(machine);
        command.stderr(File::create(self.lab.log(machine)).unwrap());
        self.running[machine] = Some(Running::start(&mut command));
    }

    /// Starts a machine with a file of its own, which lists these machines. The others keep theirs.
    fn start_new(&mut self, machine: usize, machines: [Option<usize>; 4], shards: u16) {
        let own = self.lab.config().with_extension(machine.to_string());
        fs::write(&own, self.file(machines, shards)).unwrap();
        let usual = self.lab.command(machine);
        let mut command = std::process::Command::new(usual.get_program());
        let index = machines.iter().position(|it| *it == Some(machine)).unwrap();
        let mut words: Vec<_> = usual.get_args().map(ToOwned::to_owned).collect();
        for (flag, value) in [
            ("--config", own.into()),
            ("--index", index.to_string().into()),
        ] {
            let at = words.iter().position(|word| word == flag).unwrap();
            words[at + 1] = value;
        }
        command.args(words);
        for (name, value) in usual.get_envs() {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        command.stderr(File::create(self.lab.log(machine)).unwrap());
        self.running[machine] = Some(Running::start(&mut command));
    }

    fn stop(&mut self, machine: usize) {
        signal(self.pid(machine), Signal::SIGTERM);
        assert_eq!(self.running[machine].take().unwrap().wait(), Some(0));
    }

    fn store(&self) -> Store {
        Store::new(setup::native_client(
            &self.lab,
            &Config::load(self.lab.config()).unwrap(),
        ))
    }

    fn pid(&self, machine: usize) -> u32 {
        self.running[machine].as_ref().unwrap().0.id()
    }

    fn reports(&self, shard: u16) -> Vec<StatusReport> {
        let config = Config::load(self.lab.config())
            .unwrap()
            .of_shard(shard)
            .unwrap();
        let answers = ask_group(
            &config.resolve().unwrap(),
            self.lab.key(0).as_ref(),
            std::time::Duration::from_millis(300),
        );
        answers
            .unwrap()
            .into_iter()
            .filter_map(|it| it.report.ok())
            .collect()
    }

    fn wait_primaries(&self, machines: [u8; 3]) {
        wait_until("the primaries' places", || {
            let leads = |shard, machine| {
                self.reports(shard)
                    .iter()
                    .any(|it| it.index == machine && it.role == "primary" && it.is_ready())
            };
            (0..)
                .zip(machines)
                .all(|(shard, machine)| leads(shard, machine))
        });
    }

    #[track_caller]
    fn run(&self, line: &str, words: &str) {
        let timeout = patience().as_secs().to_string();
        expect(
            &self.lab,
            &line
                .split(' ')
                .chain(["--timeout", &timeout])
                .collect::<Vec<_>>(),
            0,
            words,
        );
    }

    fn url(&self, machine: usize, shard: u16) -> String {
        Addresses::of(&self.lab).url_at((self.ip(machine), setup::RESP_PORT + shard).into(), "")
    }

    fn count(&self, machine: usize, expected: u8) {
        let mut client = Client::of(vec![self.url(machine, 0)]);
        (0..20).for_each(|key| assert_eq!(client.call::<u8>(&format!("incr key:{key}")), expected));
    }
}

fn started() -> Machines {
    let mut machines = Machines::idle();
    machines.configure([Some(0), Some(1), Some(2), None], SHARDS);
    (0..3).for_each(|it| machines.start(it));
    machines.run("cluster check", "one owner");
    machines.wait_primaries([0, 1, 2]);
    machines.count(0, 1);
    machines
}

#[test]
fn a_hung_shard_is_restarted_without_systemd() {
    let mut machines = Machines::with(&[SMALL_LIMIT, "--watchdog-seconds=5"]);
    machines.configure([Some(0), None, None, None], 2);
    machines.start(0);
    machines.run("cluster check", "one owner");
    let pid = || Some(machines.reports(1).first()?.pid);
    let hung = wait_for("its process", pid);
    signal(hung, Signal::SIGSTOP);
    wait_for("its next process", || pid().filter(|pid| *pid != hung));
    assert!(!is_running(hung));
}

#[test]
fn a_stop_fails_if_an_adaptive_shard_has_crashed_and_not_run_since() {
    let mut machines = Machines::with(&[SMALL_LIMIT, "--durability=adaptive"]);
    machines.configure([Some(0), None, None, None], 2);
    machines.start(0);
    machines.run("cluster check", "one owner");
    let shard = wait_for("its process", || Some(machines.reports(1).first()?.pid));
    // No later process of the shard gets past its configuration.
    fs::write(machines.lab.config(), "damaged\n").unwrap();
    signal(shard, Signal::SIGKILL);
    machines.lab.wait_logged(0, "shard 1 can't start");
    signal(machines.pid(0), Signal::SIGTERM);
    assert_eq!(machines.running[0].as_mut().unwrap().wait(), Some(1));
    machines.lab.wait_logged(0, "Don't reboot");
}

#[test]
fn a_shard_is_restarted_and_a_machine_is_replaced() {
    let mut machines = started();
    let pids = |machines: &Machines| {
        (0..SHARDS)
            .map(|shard| Some(machines.reports(shard).iter().find(|it| it.index == 1)?.pid))
            .collect::<Option<Vec<_>>>()
    };
    let before = wait_for("the processes", || pids(&machines));
    signal(before[0], Signal::SIGKILL);
    let after = wait_for("the restart", || {
        pids(&machines).filter(|it| it[0] != before[0])
    });
    assert_eq!(before[1..], after[1..]);

    machines.running[1] = None;
    wait_until("the end of its shards", || {
        !after.iter().copied().any(is_running)
    });
    machines.run("wait-normal --index 2", "");
    let line = format!("{}:17000", machines.ip(3));
    let mut replace = Background::start(&machines.lab, &["member", "replace", "1", &line]);
    replace.wait_printed("cluster test\nshards 3\n", 1);
    machines.configure([Some(0), Some(1), Some(2), Some(3)], SHARDS);
    machines.start(3);
    replace.expect_end(0, "3   voter");
    machines.configure([Some(0), None, Some(2), Some(3)], SHARDS);
    machines.wait_primaries([0, 2, 3]);
    machines.run("cluster check", "one owner");
    machines.count(3, 2);
}

fn all(machines: &Machines) -> Vec<StatusReport> {
    (0..SHARDS)
        .flat_map(|shard| machines.reports(shard))
        .collect()
}

/// Kills all processes of adaptive shards while receipts commit. Returns the machines, and the value of their keys.
fn killed_under_load() -> (Machines, u32) {
    let mut machines = Machines::with(&[SMALL_LIMIT, "--durability=adaptive"]);
    machines.configure(THREE, SHARDS);
    (0..3).for_each(|it| machines.start(it));
    machines.run("cluster check", "one owner");
    machines.wait_primaries([0, 1, 2]);
    let (mut client, mut rounds) = (Client::of(vec![machines.url(0, 0)]), 0);
    let mut count = || {
        rounds += 1;
        (0..20).for_each(|key| assert_eq!(client.call::<u32>(&format!("incr key:{key}")), rounds));
    };
    let reports = wait_for("receipts in all shards", || {
        count();
        let reports: Vec<StatusReport> = all(&machines);
        let by_receipts = reports.iter().filter(|it| it.commits_by == "receipts");
        (by_receipts.count() == 3 * usize::from(SHARDS)).then_some(reports)
    });
    count();
    reports
        .iter()
        .for_each(|it| signal(it.pid, Signal::SIGSTOP));
    // The shards die with their supervisors.
    machines.running = Default::default();
    wait_until("their end", || !reports.iter().any(|it| is_running(it.pid)));
    (machines, rounds)
}

#[test]
fn one_command_lets_all_shards_go_on_without_an_absent_machine() {
    let (mut machines, _) = killed_under_load();
    // Two shards have lost their primary's copy. The third one's primary is on the absent machine.
    for copy in fs::read_dir(machines.lab.shared_memory().unwrap()).unwrap() {
        fs::remove_dir_all(copy.unwrap().path()).unwrap();
    }
    (0..2).for_each(|machine| machines.start(machine));
    wait_until("their start", || {
        all(&machines).len() == 2 * usize::from(SHARDS)
    });
    machines.run("confirm-loss --without 2", "the group serves");
    machines.run("cluster check", "one owner");
    machines.start(2);
    machines.run("confirm-loss", "shard 2");
    machines.run("wait-normal --all", "");
}

#[test]
fn all_processes_of_adaptive_shards_are_killed_at_once_and_lose_nothing() {
    let (mut machines, rounds) = killed_under_load();
    (0..3).for_each(|it| machines.start(it));
    machines.run("wait-normal --all", "");
    let mut client = Client::of(vec![machines.url(0, 0)]);
    (0..20).for_each(|key| assert_eq!(client.call::<u32>(&format!("get key:{key}")), rounds));
    let reports: Vec<StatusReport> = all(&machines);
    assert!(reports.iter().all(|it| it.possible_loss_after_ms.is_none()));
}

#[test]
fn a_shard_is_added_and_all_are_stopped_saved_and_restored() {
    setup::leave_out(
        &[setup::Part::Disk],
        "it tests the states that a stop saves",
    );
    let mut machines = started();
    machines.configure([Some(0), Some(1), Some(2), None], SHARDS + 1);
    (0..3).for_each(|it| signal(machines.pid(it), Signal::SIGHUP));
    machines.run("cluster add 3", "4096 of 4096 slots have moved");
    machines.run("config set maxmemory 1gb", "");
    let url = machines.url(0, 3);
    let mut last = redis::Client::open(url).unwrap().get_connection().unwrap();
    assert_eq!(
        super::command("config get maxmemory")
            .query::<(String, u64)>(&mut last)
            .unwrap()
            .1,
        1 << 30
    );
    let backups = machines
        .lab
        .config()
        .with_file_name("backups")
        .to_str()
        .unwrap()
        .to_owned();
    machines.run(&format!("backup --output {backups}"), "shard-3.backup");
    machines.count(1, 2);

    (0..3).for_each(|it| signal(machines.pid(it), Signal::SIGTERM));
    for machine in 0..3 {
        assert_eq!(machines.running[machine].as_mut().unwrap().wait(), Some(0));
        let state_dir = machines.lab.state_dir(machine);
        let restore = [
            "restore",
            &backups,
            "--state-dir",
            state_dir.to_str().unwrap(),
        ];
        expect(&machines.lab, &restore, 1, "has the state of a replica");
        fs::remove_dir_all(&state_dir).unwrap();
        expect(&machines.lab, &restore, 0, "a new cluster");
    }
    (0..3).for_each(|it| machines.start(it));
    machines.run("cluster check", "one owner");
    machines.count(2, 2);

    let (state_dir, resp) = (
        machines.lab.state_dir(0),
        format!("{}:17002", machines.ip(0)),
    );
    let replica = |state_dir: &str, more: &[&str], words| {
        expect(
            &machines.lab,
            &[&["replica", "--index", "0", "--state-dir", state_dir], more].concat(),
            2,
            words,
        );
    };
    let (all, one) = (state_dir.to_str().unwrap(), state_dir.join("shard-0"));
    replica(all, &["--resp", &resp], "4 or more apart");
    replica(all, &["--shard", "4"], "the line `shards` has fewer");
    replica(
        one.to_str().unwrap(),
        &["--resp", "127.0.0.1:0"],
        "has the state of one group",
    );
    let second = ["replica", "--index", "0", "--state-dir", all];
    expect(&machines.lab, &second, 1, "another replica runs");
    let _ = machines.running[0].take();
    replica(
        all,
        &[],
        "shard 3: the configuration has a `cluster` line, which needs --resp",
    );
    fs::write(machines.lab.config(), format!("replica {resp}\n")).unwrap();
    replica(all, &[], "has the states of several shards");
}

//! A group of replicas on the hosts of a lab. Each is the shipped binary in its own process.

use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use electrode_apps::{KvOp, KvResult};
use electrode_client::datagrams::Datagrams;
use electrode_client::{Client, Options};
use electrode_lab::{Child, Host, Lab, root_or_skip};
use electrode_replica::StatusReport;
use electrode_vr::{GroupId, Nonce};
use electrode_wire::{CLIENT, DecodeError, Envelope, Key, Packet, decode, encode};

/// The replicas' port.
pub(crate) const PORT: u16 = 7077;

/// The time limit for a group to reach the state that a test waits for. It is long because the
/// machine may be busy.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

/// The time limit for a replica's status report.
const ANSWERING: Duration = Duration::from_millis(300);

/// Lines of each replica's log that a failed test prints.
const LOG_LINES: usize = 12;

/// A group. Dropping it kills the replicas and removes the lab.
pub(crate) struct Group {
    replicas: Vec<Replica>,
    pub(crate) addresses: Vec<SocketAddr>,
    /// One per replica.
    pub(crate) hosts: Vec<Host>,
    /// The host of the clients.
    pub(crate) client: Host,
    pub(crate) lab: Lab,
    durability: &'static str,
    /// Released last, so that the next test starts after everything is gone.
    _turn: File,
}

struct Replica {
    /// Its index in the group. A new machine may get the one of a removed replica.
    index: usize,
    accelerate: &'static str,
    child: Option<Child>,
    replaced: bool,
}

impl Group {
    /// `n` replicas with all programs in the kernel, ready for requests; None without root.
    pub(crate) fn accelerated(n: usize) -> Option<Group> {
        Group::start(&vec!["all"; n], false)
    }

    /// The same in disk mode.
    pub(crate) fn durable(n: usize) -> Option<Group> {
        Group::start_with(&vec!["all"; n], false, "disk")
    }

    /// A replica for each value of `--accelerate`, ready for requests; None without root.
    pub(crate) fn start(accelerate: &[&'static str], ipv6: bool) -> Option<Group> {
        Group::start_with(accelerate, ipv6, "memory")
    }

    /// As [`Group::accelerated`], with this group key.
    pub(crate) fn keyed(n: usize, key: &str) -> Option<Group> {
        Group::begin(&vec!["all"; n], false, "memory", Some(key))
    }

    pub(crate) fn start_with(
        accelerate: &[&'static str],
        ipv6: bool,
        durability: &'static str,
    ) -> Option<Group> {
        Group::begin(accelerate, ipv6, durability, None)
    }

    fn begin(
        accelerate: &[&'static str],
        ipv6: bool,
        durability: &'static str,
        key: Option<&str>,
    ) -> Option<Group> {
        if !root_or_skip("a group with programs in the kernel") {
            return None;
        }
        // A mutex wouldn't be enough, because test runners may run each test in its own process.
        let turn = File::create(PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("group.lock"));
        let turn = turn.unwrap();
        turn.lock().unwrap();
        let lab = Lab::new("group").unwrap();
        let hosts: Vec<Host> = (0..accelerate.len())
            .map(|index| lab.host(&format!("r{index}")).unwrap())
            .collect();
        let client = lab.host("client").unwrap();
        // Clients make sockets for new members on their executor's thread. There is one.
        let host = client.clone();
        smol::block_on(smol::spawn(async move { host.enter() })).unwrap();
        let address = |host: &Host| if ipv6 { host.ipv6().into() } else { host.ip() };
        let replicas = accelerate
            .iter()
            .enumerate()
            .map(|(index, accelerate)| Replica {
                index,
                accelerate,
                child: None,
                replaced: false,
            });
        let mut group = Group {
            replicas: replicas.collect(),
            addresses: hosts
                .iter()
                .map(|host| SocketAddr::new(address(host), PORT))
                .collect(),
            hosts,
            client,
            lab,
            durability,
            _turn: turn,
        };
        let lines = group.addresses.iter();
        let lines: String = lines
            .map(|address| format!("replica {address}\n"))
            .collect();
        let text = format!("f {}\n{lines}", (accelerate.len() - 1) / 2);
        std::fs::write(group.config(), text).unwrap();
        for index in 0..accelerate.len() {
            if let Some(key) = key {
                std::fs::write(group.key_file(index), key).unwrap();
            }
            group.spawn(index);
        }
        // A new group raises its level of operations at once, and that begins an epoch.
        group.wait("in the epoch of the store's level", |reports| {
            reports.iter().all(|report| report.epoch > 0)
        });
        group.wait_ready();
        Some(group)
    }

    pub(crate) fn config(&self) -> PathBuf {
        self.lab.scratch().join("config.txt")
    }

    fn log(&self, index: usize) -> PathBuf {
        self.lab.scratch().join(format!("r{index}.log"))
    }

    /// The number of lines in a replica's log that contain these words.
    pub(crate) fn logged(&self, index: usize, words: &str) -> usize {
        let log = std::fs::read_to_string(self.log(index)).unwrap();
        log.lines().filter(|line| line.contains(words)).count()
    }

    /// The directory of a replica's state.
    pub(crate) fn state_dir(&self, index: usize) -> PathBuf {
        self.lab.scratch().join(format!("r{index}"))
    }

    /// Adds a replica on one more machine to the group. [`Group::spawn`] starts it.
    #[track_caller]
    pub(crate) fn add_machine(&mut self) -> usize {
        let place = self.replicas.len();
        let host = self.lab.host(&format!("r{place}")).unwrap();
        let address = SocketAddr::new(host.ip(), PORT);
        self.change(&["add", &address.to_string()]);
        let config = electrode_config::Config::load(self.config()).unwrap();
        let listed = config.resolve().unwrap();
        let index = listed.iter().position(|listed| *listed == address);
        self.addresses.push(address);
        self.hosts.push(host);
        self.replicas.push(Replica {
            index: index.expect("it was added"),
            accelerate: "all",
            child: None,
            replaced: false,
        });
        place
    }

    /// A dead replica's state goes to another machine, with another address. Only the configuration file
    /// says so.
    pub(crate) fn move_machine(&mut self, index: usize) {
        assert!(self.replicas[index].child.is_none(), "it is dead");
        let host = self.lab.host(&format!("moved{index}")).unwrap();
        let address = SocketAddr::new(host.ip(), PORT);
        let file = std::fs::read_to_string(self.config()).unwrap();
        let old = format!("replica {}\n", self.addresses[index]);
        let new = format!("replica {address}\n");
        assert!(file.contains(&old));
        std::fs::write(self.config(), file.replace(&old, &new)).unwrap();
        (self.hosts[index], self.addresses[index]) = (host, address);
    }

    /// The index of the replica on this machine.
    pub(crate) fn index(&self, place: usize) -> String {
        self.replicas[place].index.to_string()
    }

    /// Changes the members by `electrode member`, and writes the new list to the configuration file.
    #[track_caller]
    pub(crate) fn change(&self, words: &[&str]) {
        let output = self.electrode(&[&["member"], words].concat());
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.success(),
            "{words:?}: {said}\n{}",
            self.describe()
        );
        let output = self.electrode(&["member", "list", "--as-config"]);
        assert!(output.status.success());
        std::fs::write(self.config(), output.stdout).unwrap();
    }

    /// Waits until a replica that was removed ends. Returns its exit code.
    pub(crate) fn wait_removed(&mut self, index: usize) -> Option<i32> {
        let child = self.replicas[index].child.take().expect("it runs");
        child.wait_with_output().unwrap().status.code()
    }

    /// Simulates that a dead replica's machine is replaced: the next one with its index finds an
    /// empty disk.
    pub(crate) fn lose_disk(&mut self, index: usize) {
        assert!(self.replicas[index].child.is_none(), "it is dead");
        std::fs::remove_dir_all(self.state_dir(index)).unwrap();
        self.replicas[index].replaced = true;
    }

    /// Whether the replica's machine was ever replaced.
    pub(crate) fn was_replaced(&self, index: usize) -> bool {
        self.replicas[index].replaced
    }

    /// Starts a replica, for the first time or again with its old state directory.
    pub(crate) fn spawn(&mut self, index: usize) {
        let command = self.hosts[index].command(env!("CARGO_BIN_EXE_electrode"));
        self.spawn_as(index, command, &["--app", "kv"]);
    }

    /// Starts a replica with other settings than the group has, and waits for its exit code.
    pub(crate) fn spawn_with_settings(&mut self, index: usize, settings: &[&str]) -> Option<i32> {
        let command = self.hosts[index].command(env!("CARGO_BIN_EXE_electrode"));
        self.spawn_as(index, command, settings);
        let child = self.replicas[index].child.take().expect("it was started");
        child.wait_with_output().unwrap().status.code()
    }

    /// Copies a dead replica's state directory.
    pub(crate) fn copy_disk(&self, index: usize) {
        assert!(self.replicas[index].child.is_none(), "it is dead");
        copy(&self.state_dir(index), &self.copy_of_disk(index));
    }

    /// Puts that copy in the place of a dead replica's state directory.
    pub(crate) fn restore_disk(&self, index: usize) {
        assert!(self.replicas[index].child.is_none(), "it is dead");
        std::fs::remove_dir_all(self.state_dir(index)).unwrap();
        copy(&self.copy_of_disk(index), &self.state_dir(index));
    }

    fn copy_of_disk(&self, index: usize) -> PathBuf {
        self.lab.scratch().join(format!("r{index}.copy"))
    }

    /// As [`Group::spawn`], in a time namespace whose clocks are this many seconds ahead.
    pub(crate) fn spawn_with_clocks_ahead(&mut self, index: usize, seconds: u32) {
        let binary = env!("CARGO_BIN_EXE_electrode");
        let command = self.hosts[index].command_with_clocks_ahead(binary, seconds);
        self.spawn_as(index, command, &["--app", "kv"]);
    }

    fn spawn_as(&mut self, index: usize, mut command: Command, settings: &[&str]) {
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.log(index));
        let log = log.unwrap();
        let host = &self.hosts[index];
        command
            .arg("replica")
            .args(settings)
            .args(["--index", &self.index(index)])
            .args(["--accelerate", self.replicas[index].accelerate])
            .args(["--durability", self.durability])
            .args(["--interface", host.interface(), "--config"])
            .arg(self.config())
            .arg("--state-dir")
            .arg(self.state_dir(index))
            // Without a backtrace, a panic takes two lines, so the end of the log shows it.
            .env("RUST_BACKTRACE", "0")
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        let key_file = self.key_file(index);
        if key_file.exists() {
            command.arg("--group-key-file").arg(key_file);
        }
        self.replicas[index].child = Some(host.spawn(command).unwrap());
    }

    /// Sends SIGKILL, and returns when the process is gone.
    pub(crate) fn kill(&mut self, index: usize) {
        let mut child = self.replicas[index].child.take().expect("it runs");
        child.kill().unwrap();
    }

    /// The file with a replica's keys, if its group has any.
    pub(crate) fn key_file(&self, index: usize) -> PathBuf {
        self.lab.scratch().join(format!("r{index}.key"))
    }

    /// Gives a running replica other keys, and has it read them (SIGHUP).
    pub(crate) fn set_keys(&self, index: usize, keys: &str) {
        std::fs::write(self.key_file(index), keys).unwrap();
        let child = self.replicas[index].child.as_ref().expect("it runs");
        child.hang_up().unwrap();
    }

    /// Sends SIGTERM, and waits until the replica has left. Returns its exit code.
    pub(crate) fn terminate(&mut self, index: usize) -> Option<i32> {
        let child = self.replicas[index].child.take().expect("it runs");
        child.terminate().unwrap();
        child.wait_with_output().unwrap().status.code()
    }

    /// Sends SIGSTOP: the process stops, but its programs in the kernel go on.
    pub(crate) fn pause(&self, index: usize) {
        let child = self.replicas[index].child.as_ref().expect("it runs");
        child.pause().unwrap();
    }

    /// Sends SIGCONT.
    pub(crate) fn resume(&self, index: usize) {
        let child = self.replicas[index].child.as_ref().expect("it runs");
        child.resume().unwrap();
    }

    /// The running replicas, paused or not.
    pub(crate) fn live(&self) -> Vec<usize> {
        let live = |index: &usize| self.replicas[*index].child.is_some();
        (0..self.replicas.len()).filter(live).collect()
    }

    /// Whether a replica that should be running has ended.
    fn has_ended(&self, index: usize) -> bool {
        let Some(child) = &self.replicas[index].child else {
            return false;
        };
        // The test hasn't waited for the process, so it stays in /proc as a zombie.
        let status = std::fs::read_to_string(format!("/proc/{}/status", child.pid()));
        status.is_ok_and(|status| status.contains("State:\tZ"))
    }

    /// Runs the binary on the clients' host.
    pub(crate) fn electrode(&self, arguments: &[&str]) -> Output {
        let mut command = self.client.command(env!("CARGO_BIN_EXE_electrode"));
        command
            .args(arguments)
            .env("ELECTRODE_CONFIG", self.config())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let child = self.client.spawn(command).unwrap();
        child.wait_with_output().unwrap()
    }

    /// A replica's status report; None if it doesn't answer.
    pub(crate) fn status(&self, index: usize) -> Option<StatusReport> {
        let address = self.addresses[index];
        let asked = self.client.in_namespace(|| ask(address)).unwrap();
        // If the replica isn't running, its host may refuse the datagram.
        asked.ok().flatten()
    }

    /// As [`Group::status`], for a replica that has to answer.
    #[track_caller]
    pub(crate) fn expect_status(&self, index: usize) -> StatusReport {
        let answer = (0..10).find_map(|_| self.status(index));
        answer.unwrap_or_else(|| panic!("replica {index} doesn't answer\n{}", self.describe()))
    }

    /// The primary, on which the live replicas agree. The group has to be ready.
    #[track_caller]
    pub(crate) fn primary(&self) -> usize {
        let mut live = self.live().into_iter();
        let primary = live.find(|index| self.expect_status(*index).role == "primary");
        primary.unwrap_or_else(|| panic!("no replica is the primary\n{}", self.describe()))
    }

    /// The live replicas except the primary.
    #[track_caller]
    pub(crate) fn backups(&self) -> Vec<usize> {
        let primary = self.primary();
        let live = self.live().into_iter();
        live.filter(|index| *index != primary).collect()
    }

    /// Waits until the live replicas are normal in one view, with armed programs where they have
    /// any.
    #[track_caller]
    pub(crate) fn wait_ready(&self) -> Vec<StatusReport> {
        self.wait("normal in one view, and armed", |reports| {
            reports.iter().all(|report| {
                report.status == "normal"
                    && (report.epoch, report.view) == (reports[0].epoch, reports[0].view)
                    && (report.accelerated.armed || report.accelerated.mode() == "off")
            })
        })
    }

    /// Waits until the live replicas have left the view of a dead replica, if that was the primary.
    pub(crate) fn wait_led_by_another(&self, dead: usize) {
        self.wait("led by another", |reports| {
            reports.iter().all(|report| {
                report.status == "normal" && report.view % self.replicas.len() as u64 != dead as u64
            })
        });
    }

    /// Waits until the live replicas are ready and have committed the same ops. Then it checks that
    /// the digests of log and state are equal.
    #[track_caller]
    pub(crate) fn wait_equal(&self) -> Vec<StatusReport> {
        self.wait_ready();
        let reports = self.wait("committed alike", |reports| {
            let first = &reports[0];
            reports.iter().all(|report| {
                report.commit == first.commit && report.op == first.op && report.op == report.commit
            })
        });
        for report in &reports {
            assert_eq!(
                (&report.log_digest, &report.state_digest),
                (&reports[0].log_digest, &reports[0].state_digest),
                "replica {} diverged from {}\n{}",
                report.index,
                reports[0].index,
                self.describe()
            );
        }
        reports
    }

    /// Waits until all live replicas answer and their reports fulfil the condition.
    #[track_caller]
    pub(crate) fn wait(
        &self,
        what: &str,
        fits: impl Fn(&[StatusReport]) -> bool,
    ) -> Vec<StatusReport> {
        let give_up = Instant::now() + PATIENCE;
        let live = self.live();
        loop {
            let answers = live.iter().map(|index| self.status(*index));
            let reports: Option<Vec<StatusReport>> = answers.collect();
            if let Some(reports) = reports.filter(|reports| fits(reports)) {
                return reports;
            }
            let ended: Vec<&usize> = live
                .iter()
                .filter(|index| self.has_ended(**index))
                .collect();
            assert!(
                ended.is_empty(),
                "{what}: replicas {ended:?} ended by themselves\n{}",
                self.describe()
            );
            assert!(
                Instant::now() < give_up,
                "{what}: not within {PATIENCE:?}\n{}",
                self.describe()
            );
            thread::sleep(Duration::from_millis(20));
        }
    }

    /// A client on the clients' host.
    pub(crate) fn connect(&self, deadline: Duration) -> Client {
        connect(&self.client, &self.addresses, deadline)
    }

    /// Commits this many small ops one after the other, and checks that the kernel did the work:
    /// every live backup stored nearly all, and the primary's program counted acks. There may be
    /// other load at the same time.
    #[track_caller]
    pub(crate) fn expect_kernel_commits(&self, ops: u64) {
        let before = self.wait_ready();
        let client = self.connect(PATIENCE);
        for number in 0..ops {
            let value = number.to_string();
            let op = KvOp::Put {
                key: b"kernel",
                value: value.as_bytes(),
            };
            let result = smol::block_on(client.request(op.encode())).unwrap();
            assert_eq!(KvResult::decode(&result), Ok(KvResult::Stored));
        }
        for (before, after) in before.iter().zip(self.wait_ready()) {
            assert_eq!(
                (after.view, after.pid),
                (before.view, before.pid),
                "the view or a process changed meanwhile"
            );
            let rose =
                |program, name| kernel(&after, program, name) - kernel(before, program, name);
            let did = match after.role.as_str() {
                "primary" => ["counted", "completed", "completed_noticed", "surplus"]
                    .map(|name| rose("prepare_ok", name))
                    .iter()
                    .sum(),
                _ => rose("prepare", "stored"),
            };
            assert!(
                did >= ops * 9 / 10,
                "of {ops} ops, replica {} ({}) handled {did} in the kernel\n{}",
                after.index,
                after.role,
                self.describe()
            );
        }
    }

    /// The status of all replicas, with the ends of their logs, for the output of failed tests.
    pub(crate) fn describe(&self) -> String {
        let mut text = String::new();
        for index in 0..self.replicas.len() {
            let status = match self.status(index) {
                None => "silent".to_owned(),
                Some(report) => format!(
                    "{} {} of view {}, op {}, commit {}, armed {}, counters {:?}, dropped {:?}",
                    report.status,
                    report.role,
                    report.view,
                    report.op,
                    report.commit,
                    report.accelerated.armed,
                    report.counters,
                    report.driver.dropped
                ),
            };
            text.push_str(&format!("replica {index}: {status}\n"));
            let log = std::fs::read_to_string(self.log(index)).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            for line in &lines[lines.len().saturating_sub(LOG_LINES)..] {
                text.push_str(&format!("    {line}\n"));
            }
        }
        text
    }
}

/// Copies a directory with everything in it.
fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").args([from, to]).status();
    assert!(copied.unwrap().success());
}

/// One of a replica's kernel counters.
pub(crate) fn kernel(report: &StatusReport, program: &str, name: &str) -> u64 {
    let counters = report.counters.get(program);
    counters
        .and_then(|counters| counters.get(name))
        .copied()
        .unwrap_or(0)
}

/// A client on `host`.
pub(crate) fn connect(host: &Host, replicas: &[SocketAddr], deadline: Duration) -> Client {
    let options = Options {
        deadline,
        ..Options::new(replicas.to_vec())
    };
    host.in_namespace(|| Client::connect(options))
        .unwrap()
        .unwrap()
}

fn ask(address: SocketAddr) -> std::io::Result<Option<StatusReport>> {
    let mut socket = Datagrams::towards(address)?;
    let envelope = Envelope {
        group: GroupId(0),
        epoch: 0,
        sender: CLIENT,
        flags: 0,
    };
    let question = Packet::StatusRequest {
        nonce: Nonce(1),
        cookie: electrode_wire::Cookie(0),
    };
    let mut bytes = Vec::new();
    encode(&envelope, &Key::UNKEYED, &question, &mut bytes);
    socket.send_to(&bytes, address)?;
    let answer = socket.receive(Instant::now() + ANSWERING)?;
    // A damaged answer counts as none.
    let answer = answer.map(|(bytes, _)| decode(&bytes, &Key::UNKEYED));
    Ok(match answer.unwrap_or(Err(DecodeError::NotAReply)) {
        Ok((_, Packet::StatusReply { body, .. })) => serde_json::from_slice(&body).ok(),
        _ => None,
    })
}

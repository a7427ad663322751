//! A group of the store in namespaces, with its clients and the changes that operators make.

use std::fs;
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

use electrode_client::encryption::encrypting;
use electrode_client::{Client, ClientKey, Options};
use electrode_lab::{Host, HostOptions, Launch, PORT, State, TestGroup, patience};
use electrode_replica::StatusReport;
use electrode_store::{KvOp, KvResult};

use crate::{launch, timeout_factor};

pub(crate) const MEMORY: [&str; 2] = ["--durability", "memory"];

/// A group that is ready for requests. Its constructors return None without root.
pub(crate) struct Group(TestGroup);

impl Deref for Group {
    type Target = TestGroup;

    fn deref(&self) -> &TestGroup {
        &self.0
    }
}

impl DerefMut for Group {
    fn deref_mut(&mut self) -> &mut TestGroup {
        &mut self.0
    }
}

impl Group {
    /// `n` replicas with all programs in the kernel. They run in memory mode, in which the kernels do most.
    pub(crate) fn accelerated(n: usize) -> Option<Group> {
        Group::start(&vec!["all"; n], false)
    }

    /// The same in disk mode.
    pub(crate) fn durable(n: usize) -> Option<Group> {
        let launch = launch(timeout_factor()).with(&["--durability", "disk"]);
        Some(Group::idle(n, false, launch)?.ready())
    }

    /// Three accelerated replicas with even longer timeouts, for tests that expect no view change.
    /// They have this group key, if there is one.
    pub(crate) fn steady(key: Option<&str>) -> Option<Group> {
        Some(Group::idle_with_key(key, (3 * timeout_factor()).min(100))?.ready())
    }

    /// Three accelerated replicas with this group key, a Redis port, and the key of one client that
    /// encrypts.
    pub(crate) fn with_keys(key: &str, encrypts: bool) -> Option<Group> {
        let mut group = Group::idle_with_key(Some(key), timeout_factor())?;
        let file = group.client_key_file();
        let file = file.to_str().unwrap();
        assert!(
            group
                .run(&["keygen", "--client", "web", file])
                .status
                .success()
        );
        for index in 0..3 {
            let arguments = ["--client-keys", file, "--resp", "127.0.0.1:6379"];
            group
                .launch_mut(index)
                .arguments
                .extend(arguments.map(String::from));
        }
        group.set_encrypt(encrypts);
        Some(group.ready())
    }

    fn idle_with_key(key: Option<&str>, factor: u32) -> Option<Group> {
        let mut group = Group::idle(3, false, launch(factor))?;
        for (index, key) in key.iter().cycle().take(3).enumerate() {
            let file = group.key_file(index);
            fs::write(&file, key).unwrap();
            let arguments = ["--group-key-file".to_owned(), file.display().to_string()];
            group.launch_mut(index).arguments.extend(arguments);
        }
        Some(group)
    }

    /// Three accelerated replicas, which get the arguments that `more` makes in a scratch directory.
    pub(crate) fn with_arguments(ipv6: bool, more: impl Fn(&Path) -> Vec<String>) -> Option<Group> {
        let mut group = Group::idle(3, ipv6, launch(timeout_factor()))?;
        let more = more(group.lab.scratch());
        for index in 0..3 {
            group.launch_mut(index).arguments.extend(more.clone());
        }
        Some(group.ready())
    }

    /// A replica for each value of `--accelerate`.
    pub(crate) fn start(accelerate: &[&str], ipv6: bool) -> Option<Group> {
        let mut group = Group::idle(accelerate.len(), ipv6, launch(timeout_factor()))?;
        for (index, programs) in accelerate.iter().enumerate() {
            group.launch_mut(index).accelerate = (*programs).to_owned();
        }
        Some(group.ready())
    }

    fn idle(n: usize, ipv6: bool, launch: Launch) -> Option<Group> {
        let mut launch = launch.accelerate("all");
        if !crate::setup::is_given(&launch.arguments, "--durability") {
            launch = launch.with(&MEMORY);
        }
        TestGroup::in_namespaces(n, ipv6, HostOptions::default(), &launch).map(Group)
    }

    /// Starts a group that a test has set up.
    pub(crate) fn of(group: TestGroup) -> Group {
        Group(group).ready()
    }

    fn ready(mut self) -> Group {
        self.start_all().unwrap();
        // A new group raises its level of operations at once, and that begins an epoch.
        self.wait("the epoch of the store's level", |reports| {
            reports.iter().all(|report| report.epoch > 0)
        });
        self.wait_ready();
        self
    }

    /// Lets this process's clients reach new members: they make those sockets on the thread of
    /// smol's global executor. Only for a test that has a process of its own.
    pub(crate) fn adopt_executor(&self) {
        let host = self.client.clone();
        smol::block_on(smol::spawn(async move { host.enter() })).unwrap();
    }

    /// Adds a replica on one more machine to the group. [`TestGroup::spawn`] starts it.
    #[track_caller]
    pub(crate) fn add_machine(&mut self) -> usize {
        let host = self.lab.host(&format!("r{}", self.size())).unwrap();
        let address = SocketAddr::new(host.ip(), PORT);
        self.change(&["add", &address.to_string()]);
        let config = electrode_config::Config::load(self.config()).unwrap();
        let listed = config.resolve().unwrap();
        let index = listed.iter().position(|listed| *listed == address);
        let launch = self.launch(0).clone();
        self.add(host, false, index.unwrap(), &launch).unwrap()
    }

    /// A dead replica's state goes to another machine, with another address. Only the configuration file
    /// says so.
    pub(crate) fn move_machine(&mut self, index: usize) {
        assert_eq!(self.state(index), State::Down);
        let host = self.lab.host(&format!("moved{index}")).unwrap();
        let address = SocketAddr::new(host.ip(), PORT);
        let file = fs::read_to_string(self.config()).unwrap();
        let old = format!("replica {}\n", self.addresses[index]);
        let new = format!("replica {address}\n");
        assert!(file.contains(&old));
        fs::write(self.config(), file.replace(&old, &new)).unwrap();
        (self.hosts[index], self.addresses[index]) = (host, address);
    }

    /// Changes the members by `electrode member`, and writes the new list to the configuration file.
    #[track_caller]
    pub(crate) fn change(&self, words: &[&str]) {
        let output = self.run_as_operator(&[&["member"], words].concat());
        assert!(output.status.success(), "{output:?}\n{}", self.describe());
        let output = self.run_as_operator(&["member", "list", "--as-config"]);
        assert!(output.status.success());
        fs::write(self.config(), output.stdout).unwrap();
    }

    /// Runs a command with the group's key, if it has one.
    pub(crate) fn run_as_operator(&self, words: &[&str]) -> Output {
        let file = self.key_file(0);
        let key = ["--group-key-file", file.to_str().unwrap()];
        self.run(
            &[
                &words[..1],
                if file.exists() { &key } else { &[] },
                &words[1..],
            ]
            .concat(),
        )
    }

    /// Adds or removes the configuration's line `encrypt`.
    pub(crate) fn set_encrypt(&self, encrypts: bool) {
        let rest = fs::read_to_string(self.config())
            .unwrap()
            .replace("encrypt\n", "");
        fs::write(
            self.config(),
            rest + if encrypts { "encrypt\n" } else { "" },
        )
        .unwrap();
    }

    pub(crate) fn client_key_file(&self) -> PathBuf {
        self.lab.scratch().join("web.key")
    }

    /// Simulates that a dead replica's machine is replaced: the next one with its index finds an
    /// empty disk.
    pub(crate) fn lose_disk(&self, index: usize) {
        assert_eq!(self.state(index), State::Down);
        fs::remove_dir_all(self.state_dir(index)).unwrap();
    }

    /// Starts a replica with other settings than the group has, and waits for its exit code.
    pub(crate) fn spawn_with_settings(&mut self, index: usize, settings: &[&str]) -> Option<i32> {
        let mut command = self.command(index);
        command.args(settings);
        self.start_command(index, command).unwrap();
        self.wait_exit(index)
    }

    /// Copies a dead replica's state directory.
    pub(crate) fn copy_disk(&self, index: usize) {
        assert_eq!(self.state(index), State::Down);
        let state_dir = self.state_dir(index);
        copy(&state_dir, &state_dir.with_extension("copy"));
    }

    /// Puts that copy in the place of a dead replica's state directory.
    pub(crate) fn restore_disk(&self, index: usize) {
        self.lose_disk(index);
        let state_dir = self.state_dir(index);
        copy(&state_dir.with_extension("copy"), &state_dir);
    }

    pub(crate) fn key_file(&self, index: usize) -> PathBuf {
        self.state_dir(index).with_extension("key")
    }

    /// Gives a running replica other keys, and has it read them.
    pub(crate) fn set_keys(&self, index: usize, keys: &str) {
        // The replica may be reading the file, for an earlier signal.
        let (file, new) = (self.key_file(index), self.lab.scratch().join("new.key"));
        fs::write(&new, keys).unwrap();
        fs::rename(new, file).unwrap();
        self.reload(index).unwrap();
    }

    /// A client on the clients' host. It encrypts if there is a client key.
    pub(crate) fn connect(&self) -> Client {
        let key = fs::read_to_string(self.client_key_file()).ok();
        let key = key.map(|key| encrypting(Some(ClientKey::parse(&key).unwrap())).unwrap());
        connect_with(&self.client, &self.addresses, patience(), key)
    }

    /// Commits this many small ops one after the other, and checks that the kernel did the work:
    /// every live backup stored nearly all, and the primary's program counted acks. There may be
    /// other load at the same time.
    ///
    /// A backup that has just started or was stalled catches up in user space, and a path opens only at the next probe.
    /// So one of a few rounds has to hold.
    #[track_caller]
    pub(crate) fn expect_kernel_commits(&self, ops: u64) {
        self.expect_kernel_share(ops, 90);
    }

    /// The same for so many percent of the ops.
    #[track_caller]
    pub(crate) fn expect_kernel_share(&self, ops: u64, percent: u64) {
        let miss = |round| {
            std::thread::sleep(round * Duration::from_millis(100));
            self.kernel_miss(ops, percent)
        };
        let misses: Vec<String> = (0..5).map_while(miss).collect();
        assert!(misses.len() < 5, "{misses:#?}\n{}", self.describe());
    }

    /// One round of that. Returns which replica's kernel did too little.
    #[track_caller]
    fn kernel_miss(&self, ops: u64, percent: u64) -> Option<String> {
        let client = self.connect();
        let (before, after) = self.poll("ops without a view change", || {
            let before = self.wait_ready();
            for number in 0..ops {
                let value = number.to_string();
                let op = KvOp::Put {
                    key: b"kernel",
                    value: value.as_bytes(),
                };
                let result = smol::block_on(client.request(op.encode())).unwrap();
                assert_eq!(KvResult::decode(&result), Ok(KvResult::Stored));
            }
            let after = self.wait_ready();
            let view = |reports: &[StatusReport]| (reports[0].epoch, reports[0].view);
            (view(&before) == view(&after)).then_some((before, after))
        });
        before.iter().zip(after).find_map(|(before, after)| {
            let rose =
                |program, name| kernel(&after, program, name) - kernel(before, program, name);
            let did = match after.role.as_str() {
                "primary" => ["counted", "completed", "completed_noticed", "surplus"]
                    .map(|name| rose("prepare_ok", name))
                    .iter()
                    .sum(),
                _ => rose("prepare", "stored"),
            };
            let (index, role) = (after.index, &after.role);
            (did < ops * percent / 100).then(|| {
                format!("of {ops} ops, replica {index} ({role}) handled {did} in the kernel")
            })
        })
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
    connect_with(host, replicas, deadline, None)
}

fn connect_with(
    host: &Host,
    replicas: &[SocketAddr],
    deadline: Duration,
    key: Option<ClientKey>,
) -> Client {
    let options = Options {
        deadline,
        key,
        ..Options::new(replicas.to_vec())
    };
    // The executor's thread inherits the namespace of its first user, and other tests need the host's.
    smol::block_on(smol::spawn(async {}));
    host.in_namespace(|| Client::connect(options))
        .unwrap()
        .unwrap()
}

//! Three replicas that speak Redis's protocol, each the shipped binary in its own process.

use std::fs::{self, File};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use electrode_lab::{Host, Lab, root_or_skip};
use tempfile::TempDir;

/// A limit for steps that may be slow on a busy machine.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

/// Tells a test's clients to stop when it is dropped. A test that fails would wait for them for ever.
pub(crate) struct StopOnDrop<'a>(pub(crate) &'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Where each replica speaks Redis's protocol. Clients know no more of the group.
#[derive(Clone, Copy)]
pub(crate) struct Addresses(pub(crate) [SocketAddr; 3]);

impl Addresses {
    pub(crate) fn url(self, index: usize) -> String {
        format!("redis://{}", self.0[index])
    }

    /// All of them, as programs get them for arguments.
    pub(crate) fn urls(self) -> [String; 3] {
        [0, 1, 2].map(|index| self.url(index))
    }

    /// Runs `redis-cli` against a replica.
    pub(crate) fn redis_cli(self, index: usize, arguments: &[&str]) -> Output {
        let output = Command::new("redis-cli")
            .args(["-h", &self.0[index].ip().to_string()])
            .args(["-p", &self.0[index].port().to_string()])
            .args(arguments)
            .stdin(Stdio::null())
            .output();
        output.unwrap()
    }
}

/// A group. Dropping it kills the replicas.
pub(crate) struct Group {
    directory: TempDir,
    pub(crate) addresses: Addresses,
    /// Where each replica has its pages for people and for Prometheus.
    pub(crate) pages: [SocketAddr; 3],
    replicas: Vec<Option<Child>>,
}

impl Group {
    /// Starts a group and waits until each replica takes commands.
    pub(crate) fn start() -> Group {
        Group::start_with(&[])
    }

    /// The same with more arguments for the replicas.
    pub(crate) fn start_with(arguments: &[&str]) -> Group {
        let group = Group::begin(arguments);
        (0..3).for_each(|index| group.wait_for(index));
        group
    }

    /// Runs a test against an accelerated group, with a namespace for each replica and one for the
    /// clients. Without root the group is on loopback.
    pub(crate) fn on_hosts(test: impl FnOnce(Group) + Send) {
        if !root_or_skip("namespaces and the fast path; the group is on loopback instead") {
            return test(Group::start());
        }
        let lab = Lab::new("redis").unwrap();
        let hosts = ["r0", "r1", "r2"].map(|name| lab.host(name).unwrap());
        let at = |port| hosts.each_ref().map(|it| SocketAddr::new(it.ip(), port));
        let group = Group::begin_at([7077, 6379, 9100].map(at), &hosts, &[]);
        let test = || {
            (0..3).for_each(|index| group.wait_for(index));
            test(group);
        };
        lab.host("client").unwrap().in_namespace(test).unwrap();
    }

    /// Starts the replicas, and doesn't wait for them.
    pub(crate) fn begin(arguments: &[&str]) -> Group {
        // These ports are free now. The sockets are closed before the replicas bind the ports.
        let sockets = [0; 3].map(|_| UdpSocket::bind("127.0.0.1:0").unwrap());
        let replicas = sockets.map(|socket| socket.local_addr().unwrap());
        let listeners = [0; 2].map(|_| [0; 3].map(|_| TcpListener::bind("127.0.0.1:0").unwrap()));
        let [resp, pages] = listeners.map(|three| three.map(|it| it.local_addr().unwrap()));
        Group::begin_at([replicas, resp, pages], &[], arguments)
    }

    fn begin_at(
        [replicas, resp, pages]: [[SocketAddr; 3]; 3],
        hosts: &[Host],
        arguments: &[&str],
    ) -> Group {
        let directory = tempfile::tempdir().unwrap();
        let lines = replicas.map(|address| format!("replica {address}\n"));
        fs::write(directory.path().join("config.txt"), lines.concat()).unwrap();
        let mut group = Group {
            pages,
            addresses: Addresses(resp),
            directory,
            replicas: Vec::new(),
        };
        for index in 0..3 {
            let replica = match hosts.get(index) {
                Some(host) => host
                    .in_namespace(|| group.spawn(index, "all", arguments))
                    .unwrap(),
                None => group.spawn(index, "none", arguments),
            };
            group.replicas.push(Some(replica));
        }
        group
    }

    fn spawn(&self, index: usize, accelerate: &str, arguments: &[&str]) -> Child {
        let log = File::create(self.directory.path().join(format!("{index}.log"))).unwrap();
        self.electrode("replica")
            .args(["--index", &index.to_string(), "--accelerate", accelerate])
            .args(["--http", &self.pages[index].to_string()])
            .args([
                "--resp",
                &self.addresses.0[index].to_string(),
                "--state-dir",
            ])
            .arg(self.directory.path().join(format!("state-{index}")))
            .args(arguments)
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .unwrap()
    }

    pub(crate) fn electrode(&self, command: &str) -> Command {
        let mut electrode = Command::new(env!("CARGO_BIN_EXE_electrode"));
        electrode
            .arg(command)
            .env("ELECTRODE_CONFIG", self.directory.path().join("config.txt"))
            .env_remove("CREDENTIALS_DIRECTORY")
            .env_remove("JOURNAL_STREAM")
            .env_remove("NOTIFY_SOCKET")
            .stdin(Stdio::null());
        electrode
    }

    /// Waits until a replica passes commands to the group.
    fn wait_for(&self, index: usize) {
        let end = Instant::now() + PATIENCE;
        loop {
            // A replica may answer that the group isn't ready, or not listen yet.
            let ready = redis::Client::open(self.addresses.url(index))
                .and_then(|client| client.get_connection_with_timeout(PATIENCE))
                .and_then(|mut connection| redis::cmd("DBSIZE").query::<u64>(&mut connection));
            match ready {
                Ok(_) => return,
                Err(error) if error.to_string().contains("NOAUTH") => return,
                Err(error) => assert!(Instant::now() < end, "{error}\n{}", self.log(index)),
            }
            thread::sleep(Duration::from_millis(50));
        }
    }

    pub(crate) fn log(&self, index: usize) -> String {
        fs::read_to_string(self.directory.path().join(format!("{index}.log"))).unwrap()
    }

    /// The replicas that run.
    pub(crate) fn live(&self) -> Vec<usize> {
        (0..3)
            .filter(|index| self.replicas[*index].is_some())
            .collect()
    }

    /// The process of a replica that runs.
    pub(crate) fn pid(&self, index: usize) -> u32 {
        self.replicas[index].as_ref().expect("it runs").id()
    }

    /// The index of the primary.
    pub(crate) fn primary(&self) -> usize {
        let end = Instant::now() + PATIENCE;
        loop {
            let status = self.electrode("status").arg("--json").output().unwrap();
            let status: serde_json::Value = serde_json::from_slice(&status.stdout).unwrap();
            let replicas = status["replicas"].as_array().unwrap();
            let leads = |replica: &serde_json::Value| replica["role"] == "primary";
            if let Some(primary) = replicas.iter().position(leads) {
                return primary;
            }
            assert!(Instant::now() < end, "no primary: {status}");
        }
    }

    /// Kills the primary as `kill -9` does, and returns its index.
    pub(crate) fn kill_primary(&mut self) -> usize {
        let primary = self.primary();
        self.kill(primary);
        primary
    }

    pub(crate) fn kill(&mut self, index: usize) {
        let mut replica = self.replicas[index].take().expect("it runs");
        replica.kill().unwrap();
        replica.wait().unwrap();
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        for replica in self.replicas.iter_mut().flatten() {
            let _ = replica.kill();
            let _ = replica.wait();
        }
    }
}

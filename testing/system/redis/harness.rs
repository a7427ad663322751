//! Three replicas that speak Redis's protocol, each the shipped binary in its own process.

use std::io::Write as _;
use std::net::{SocketAddr, TcpStream};
use std::ops::{Deref, DerefMut};
use std::process::{Command, Output, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

use electrode_lab::{HostOptions, TestGroup, are_ready};

use crate::{launch, timeout_factor};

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

    /// The same hosts with another port.
    pub(crate) fn with_port(self, port: u16) -> Addresses {
        Addresses(self.0.map(|address| SocketAddr::new(address.ip(), port)))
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

/// The ports of each replica, on its own address.
const RESP_PORT: u16 = 16379;
pub(crate) const SENTINEL_PORT: u16 = 26379;
const HTTP_PORT: u16 = 19100;

/// A group. Dropping it kills the replicas.
pub(crate) struct Group {
    replicas: TestGroup,
    pub(crate) addresses: Addresses,
}

impl Deref for Group {
    type Target = TestGroup;

    fn deref(&self) -> &TestGroup {
        &self.replicas
    }
}

impl DerefMut for Group {
    fn deref_mut(&mut self) -> &mut TestGroup {
        &mut self.replicas
    }
}

impl Group {
    /// Starts a group on loopback, and waits until it takes commands.
    pub(crate) fn start() -> Group {
        Group::start_with(&[])
    }

    /// The same with more arguments for the replicas.
    pub(crate) fn start_with(arguments: &[&str]) -> Group {
        let launch = launch(timeout_factor()).with(arguments);
        Group::serve(TestGroup::on_loopback(3, false, &launch))
    }

    /// The same with one master, and a Sentinel port at each replica.
    pub(crate) fn with_roles(arguments: &[&str]) -> Group {
        let launch = launch(timeout_factor()).with(arguments);
        let mut replicas = TestGroup::on_loopback(3, false, &launch);
        for index in 0..3 {
            let sentinel = format!(
                "--resp-sentinel={}:{SENTINEL_PORT}",
                replicas.hosts[index].ip()
            );
            (replicas.launch_mut(index).arguments).extend(["--resp-roles".into(), sentinel]);
        }
        Group::serve(replicas)
    }

    /// Runs a test against an accelerated group, with a namespace for each replica and one for the
    /// clients. Without root the group is on loopback.
    pub(crate) fn on_hosts(test: impl FnOnce(Group) + Send) {
        let launch = launch(timeout_factor()).accelerate("all");
        let replicas = TestGroup::in_namespaces(3, false, HostOptions::default(), &launch);
        let group = replicas.map_or_else(Group::start, Group::serve);
        let client = group.client.clone();
        client.in_namespace(|| test(group)).unwrap();
    }

    pub(crate) fn serve(mut replicas: TestGroup) -> Group {
        let ips = [0, 1, 2].map(|index| replicas.hosts[index].ip());
        for (index, ip) in ips.into_iter().enumerate() {
            let options = [
                format!("--resp={ip}:{RESP_PORT}"),
                format!("--http={ip}:{HTTP_PORT}"),
            ];
            replicas.launch_mut(index).arguments.extend(options);
        }
        replicas.start_all().unwrap();
        // The store has all its commands from the second epoch on.
        replicas.wait("the store's level", |reports| {
            are_ready(reports) && reports[0].epoch > 0
        });
        let addresses = Addresses(ips.map(|ip| SocketAddr::new(ip, RESP_PORT)));
        Group {
            replicas,
            addresses,
        }
    }

    /// The value of one of a replica's metrics without labels, by its name after `electrode_`.
    pub(crate) fn metric(&self, index: usize, name: &str) -> Option<u64> {
        let mut stream = TcpStream::connect((self.hosts[index].ip(), HTTP_PORT)).ok()?;
        stream.write_all(b"GET /metrics HTTP/1.1\r\n\r\n").ok()?;
        let (page, start) = (
            std::io::read_to_string(stream).ok()?,
            format!("electrode_{name} "),
        );
        page.lines()
            .find_map(|line| line.strip_prefix(&start)?.parse().ok())
    }

    /// The URL of a replica's status page.
    pub(crate) fn page(&self, index: usize) -> String {
        format!("http://{}:{HTTP_PORT}/", self.hosts[index].ip())
    }
}

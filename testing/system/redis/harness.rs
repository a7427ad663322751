//! Three replicas that speak Redis's protocol, each the shipped binary in its own process, with the [set-up](setup).

mod addresses;
mod balancer;

use std::io::Write as _;
use std::net::TcpStream;
use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicBool, Ordering};

use electrode_lab::{HostOptions, TestGroup, are_ready};

use super::cluster::harness::Client;
pub(crate) use crate::setup::SENTINEL_PORT;
use crate::setup::{self, HTTP_PORT, Part};
use crate::{launch, timeout_factor};
pub(crate) use addresses::{Addresses, Stream};

/// Tells a test's clients to stop when it is dropped. A test that fails would wait for them for ever.
pub(crate) struct StopOnDrop<'a>(pub(crate) &'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// A group. Dropping it kills the replicas.
pub(crate) struct Group {
    _balancer: Option<crate::Running>,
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
        let mut launch = launch(timeout_factor()).accelerate("all");
        if setup::shards() > 1 {
            // An interface takes only one XDP program.
            launch = launch.with(&["--hook=tc"]);
        }
        let replicas = TestGroup::in_namespaces(3, false, HostOptions::default(), &launch);
        let group = replicas.map_or_else(Group::start, Group::serve);
        let client = group.client.clone();
        client.in_namespace(|| test(group)).unwrap();
    }

    /// As [`Group::start`], but two shards keep equal shares of the slots. Use [`Group::redirected`] or native clients.
    pub(crate) fn spread() -> Group {
        Group::serve_spread(setup::idle(3, &launch(timeout_factor())))
    }

    /// Starts these replicas. Of two shards the first gets all slots, so that clients need not follow redirections.
    pub(crate) fn serve(replicas: TestGroup) -> Group {
        let group = Group::serve_spread(replicas);
        if setup::has(Part::Shards) {
            setup::cluster(&group, &["drain", "1"]);
            group.wait_equal();
        }
        group
    }

    pub(crate) fn serve_spread(mut replicas: TestGroup) -> Group {
        setup::apply(&mut replicas);
        replicas.start_all().unwrap();
        // The store has all its commands from the second epoch on.
        replicas.wait("the store's level", |reports| {
            are_ready(reports) && reports[0].epoch > 0
        });
        setup::complete(&replicas);
        let addresses = Addresses::of(&replicas);
        Group {
            _balancer: setup::has(Part::Balancer).then(|| balancer::start(&replicas, addresses)),
            replicas,
            addresses,
        }
    }

    /// A client that follows a cluster's redirections.
    pub(crate) fn redirected(&self) -> Client {
        Client::of(vec![self.addresses.url(self.primary())])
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

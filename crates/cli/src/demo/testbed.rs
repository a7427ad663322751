//! The demo's hosts: network namespaces, or the loopback device without root.

use std::path::PathBuf;

use anyhow::{Context, Result};
use electrode_local::{Group, Host, Lab, Launch, is_root};

/// The lab with its hosts.
pub(super) struct Testbed {
    lab: Lab,
    /// One per replica.
    pub(super) hosts: Vec<Host>,
    /// The host that generates the load.
    pub(super) client: Host,
    /// The path of this binary, which the hosts run.
    binary: PathBuf,
    /// The `--hook` of accelerated replicas.
    hook: String,
}

impl Testbed {
    pub(super) fn new(replicas: usize, hook: &str) -> Result<Testbed> {
        let lab = if is_root() {
            Lab::new("demo").context("making network namespaces")?
        } else {
            eprintln!(
                "Not root: the replicas run in user space, over loopback. For the fast path: sudo \
                 electrode demo"
            );
            Lab::loopback("demo")?
        };
        let hosts = lab.replica_hosts(replicas)?;
        let client = lab.host("client")?;
        let binary = std::env::current_exe().context("finding this binary")?;
        Ok(Testbed {
            lab,
            hosts,
            client,
            binary,
            hook: hook.to_owned(),
        })
    }

    /// Whether programs can be attached here.
    pub(super) fn accelerates(&self) -> bool {
        self.lab.switch().is_some()
    }

    /// Configures a group on the first hosts. Its replicas get these further arguments.
    pub(super) fn group(
        &self,
        name: &str,
        replicas: usize,
        accelerate: &str,
        arguments: &[&str],
    ) -> Result<Group> {
        let launch = Launch::new(&self.binary).accelerate(accelerate);
        // As in the paper. The namespaces lead nowhere else.
        let launch = launch.with(&["--durability", "memory", "--insecure"]);
        let launch = launch.with(arguments).with(&["--hook", &self.hook]);
        let (directory, hosts) = (self.lab.scratch().join(name), &self.hosts[..replicas]);
        Ok(Group::new(&directory, hosts, &self.client, false, &launch)?)
    }
}

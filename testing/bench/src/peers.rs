//! Three servers of another system, for comparison.

use std::net::SocketAddr;
use std::process::{Command, Stdio};

use anyhow::{Context, Result};
use electrode_lab::{Child, Host};
use tempfile::TempDir;

use crate::network::{Link, Network};

/// The file system for their data.
const MEMORY: &str = "/dev/shm";

/// The servers, each on a host of its own. Dropping this kills them, and then removes their data.
pub(crate) struct Peers {
    _processes: Vec<Child>,
    /// Where clients connect.
    pub(crate) addresses: Vec<SocketAddr>,
    pub(crate) client: Host,
    pub(crate) hosts: Vec<Host>,
    _data: TempDir,
    _network: Network,
}

impl Peers {
    /// Starts the servers; None if `program` isn't installed. `command` gets a server's index, all
    /// hosts, and a directory in memory.
    pub(crate) fn start(
        program: &str,
        (link, port): (Link, u16),
        command: &dyn Fn(usize, &[Host], &TempDir) -> Command,
    ) -> Result<Option<Peers>> {
        if Command::new(program).arg("--version").output().is_err() {
            return Ok(None);
        }
        Peers::within(Network::new(link)?, port, command).map(Some)
    }

    /// Starts one server on each host of this network.
    pub(crate) fn within(
        network: Network,
        port: u16,
        command: &dyn Fn(usize, &[Host], &TempDir) -> Command,
    ) -> Result<Peers> {
        let hosts = network.servers.clone();
        let data = TempDir::new_in(MEMORY).with_context(|| format!("a directory in {MEMORY}"))?;
        let processes = hosts.iter().enumerate().map(|(index, host)| {
            let mut command = command(index, &hosts, &data);
            command.stdin(Stdio::null());
            command.stdout(Stdio::null()).stderr(Stdio::null());
            host.spawn(command)
        });
        Ok(Peers {
            _processes: processes.collect::<Result<_, _>>()?,
            addresses: hosts.iter().map(|host| (host.ip(), port).into()).collect(),
            client: network.client_of(0),
            hosts,
            _data: data,
            _network: network,
        })
    }
}

//! A cluster of ours or of the peer's, with three servers for each shard and a host for each server.

use std::fs;
use std::net::SocketAddr;
use std::ops::Range;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use electrode_lab::{Child, Group, Host, HostFaults as _, Link};
use redis::{Connection, FromRedisValue};

use crate::Options;
use crate::measured::{DEADLINE, REPLICAS, until_started};
use crate::network::Network;

const PORT: u16 = 6379;

/// The first version with atomic moves of slots is 9.
const PEER: &str = "valkey-server";

/// Which servers run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Ours,
    /// A group without the line `cluster`.
    OursAlone,
    /// With this `cluster-node-timeout`, in ms.
    Peer(u32),
}

/// Fields are dropped in this order.
pub(super) struct Nodes {
    groups: Vec<Group>,
    peers: Vec<Child>,
    shards: Vec<Vec<Host>>,
    pub(super) client: Host,
    network: Network,
}

pub(super) fn connect(address: SocketAddr, timeout: Duration) -> Result<Connection> {
    let client = redis::Client::open(format!("redis://{address}"))?;
    let connection = client.get_connection_with_timeout(timeout)?;
    connection.set_read_timeout(Some(timeout))?;
    connection.set_write_timeout(Some(timeout))?;
    Ok(connection)
}

impl Nodes {
    /// Starts a shard for each range of slots, and waits until all serve.
    pub(super) fn start(options: &Options, side: Side, slots: &[Range<u16>]) -> Result<Nodes> {
        Nodes::start_over(crate::network::Link::Lan, options, side, slots)
    }

    /// The same with another link between all hosts.
    pub(super) fn start_over(
        link: crate::network::Link,
        options: &Options,
        side: Side,
        slots: &[Range<u16>],
    ) -> Result<Nodes> {
        let network = Network::of(link, REPLICAS * slots.len())?;
        let mut nodes = Nodes {
            groups: Vec::new(),
            peers: Vec::new(),
            shards: network
                .servers
                .chunks(REPLICAS)
                .map(<[Host]>::to_vec)
                .collect(),
            client: network.client.clone(),
            network,
        };
        match side {
            Side::Peer(timeout) => nodes.start_peers(slots, timeout)?,
            _ => nodes.start_groups(options, slots, side == Side::Ours)?,
        }
        for address in (0..slots.len()).flat_map(|shard| nodes.addresses(shard)) {
            until_started("the cluster", || {
                if side == Side::OursAlone {
                    return nodes.ask(address, "set a 1");
                }
                let info: String = nodes.ask(address, "cluster info")?;
                let list: String = nodes.ask(address, "cluster nodes")?;
                let replicas = list.matches("slave").count();
                ensure!(
                    info.contains("state:ok") && replicas == 2 * slots.len(),
                    "{info}{list}"
                );
                Ok(())
            })?;
        }
        Ok(nodes)
    }

    fn start_groups(
        &mut self,
        options: &Options,
        slots: &[Range<u16>],
        is_cluster: bool,
    ) -> Result<()> {
        let launch = options
            .launch("all")?
            .with(&["--resp", &format!("0.0.0.0:{PORT}")]);
        let mut lines = "cluster bench\n".to_owned();
        for (shard, (hosts, slots)) in self.shards.iter().zip(slots).enumerate() {
            let directory = self.network.lab.scratch().join(shard.to_string());
            let group = Group::new(&directory, hosts, &self.client, false, &launch)?;
            let slots =
                (!slots.is_empty()).then(|| format!("slots={}-{}", slots.start, slots.end - 1));
            let words: Vec<_> = slots
                .into_iter()
                .chain(group.addresses.iter().map(ToString::to_string))
                .collect();
            lines += &format!("shard {shard} {}\n", words.join(" "));
            self.groups.push(group);
        }
        for group in &mut self.groups {
            if is_cluster {
                fs::write(group.config(), fs::read_to_string(group.config())? + &lines)?;
            }
            group.start_all()?;
        }
        Ok(())
    }

    fn start_peers(&mut self, slots: &[Range<u16>], timeout: u32) -> Result<()> {
        for host in self.shards.iter().flatten() {
            let (mut command, directory) = (
                host.command(PEER),
                self.network.lab.scratch().join(host.name()),
            );
            fs::create_dir_all(&directory)?;
            let flags = format!(
                "--port {PORT} --bind {} --protected-mode no --cluster-enabled yes --cluster-node-timeout {timeout} \
                 --cluster-allow-replica-migration no --repl-diskless-sync-delay 0 --repl-diskless-load swapdb --save",
                host.ip()
            );
            command
                .args(flags.split(' '))
                .arg("")
                .current_dir(directory)
                .stdout(Stdio::null());
            self.peers.push(host.spawn(command)?);
        }
        let first = self.addresses(0)[0].ip();
        for (shard, slots) in slots.iter().enumerate() {
            let addresses = self.addresses(shard);
            for address in &addresses {
                let meet = || self.ask(*address, &format!("cluster meet {first} {PORT}"));
                until_started("valkey-server 9, from conda-forge,", meet)?;
            }
            if !slots.is_empty() {
                self.ask::<()>(
                    addresses[0],
                    &format!("cluster addslotsrange {} {}", slots.start, slots.end - 1),
                )?;
            }
            let id: String = self.ask(addresses[0], "cluster myid")?;
            for address in &addresses[1..] {
                until_started("a replica", || {
                    self.ask(*address, &format!("cluster replicate {id}"))
                })?;
            }
            until_started("the replicas", || {
                let info: String = self.ask(addresses[0], "info replication")?;
                ensure!(info.matches("state=online").count() == 2, "{info}");
                Ok(())
            })?;
        }
        Ok(())
    }

    pub(super) fn addresses(&self, shard: usize) -> Vec<SocketAddr> {
        self.shards[shard]
            .iter()
            .map(|host| (host.ip(), PORT).into())
            .collect()
    }

    pub(super) fn connect(&self, address: SocketAddr) -> Result<Connection> {
        self.client.in_namespace(|| connect(address, DEADLINE))?
    }

    pub(super) fn ask<T: FromRedisValue>(&self, address: SocketAddr, line: &str) -> Result<T> {
        let words: Vec<_> = line.split(' ').collect();
        Ok(redis::Cmd::new()
            .arg(words)
            .query(&mut self.connect(address)?)?)
    }

    /// The position of a shard's primary, before any failure.
    pub(super) fn primary(&self, shard: usize) -> Result<usize> {
        let Some(group) = self.groups.get(shard) else {
            return Ok(0);
        };
        let reports = group.wait_ready(DEADLINE)?;
        reports
            .iter()
            .position(|it| it.role == "primary")
            .context("the group has no primary")
    }

    pub(super) fn primary_address(&self, shard: usize) -> Result<SocketAddr> {
        Ok(self.addresses(shard)[self.primary(shard)?])
    }

    /// Cuts a server of the first shard off from the other servers. Clients still reach it.
    pub(super) fn isolate(&self, server: usize) -> Result<()> {
        let (alone, cut) = (
            &self.shards[0][server],
            Link {
                cut: true,
                ..Link::default()
            },
        );
        let mut others = self
            .shards
            .iter()
            .flatten()
            .filter(|it| it.name() != alone.name());
        others.try_for_each(|other| {
            other
                .set_link(alone, cut)
                .and_then(|()| alone.set_link(other, cut))
        })
    }

    /// Does to a server of the first shard what a power cut would: nothing more leaves its host.
    pub(super) fn cut_power(&mut self, server: usize) -> Result<()> {
        self.shards[0][server].link_down()?;
        match self.groups.first_mut() {
            Some(group) => Ok(group.kill(server)?),
            None => Ok(self.peers[server].kill()?),
        }
    }

    /// The processes of our replicas.
    pub(super) fn process_ids(&self) -> Vec<u32> {
        let of = |group: &Group| {
            (0..REPLICAS)
                .filter_map(|it| group.pid(it))
                .collect::<Vec<_>>()
        };
        self.groups.iter().flat_map(of).collect()
    }
}

//! The group in the terms of Redis: which replica is the master, and where the others are
//! (docs/internals/redis-port.md, "Roles").

use std::collections::BTreeMap;

use electrode_redis_machine::settings::ports::{Address, Ports};

use super::{Service, Settings};
use crate::clients::Identity;

/// The channel on which clients of Sentinel learn of a failover.
const SWITCH_MASTER: &[u8] = b"+switch-master";

/// The group as this replica knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Topology {
    pub(crate) group: u64,
    /// This replica's index.
    pub(crate) own: u8,
    /// The primary's index; `None`: this replica is out of service.
    pub(crate) primary: Option<u8>,
    /// What the other voters have announced.
    pub(crate) others: BTreeMap<u8, Ports>,
    /// The voters that are down, as a bit for each index.
    pub(crate) down: u16,
}

/// What ROLE and INFO report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role<'a> {
    /// It is out of service, and names no master.
    Detached,
    /// It names itself.
    Master,
    /// It names the primary, which has this index and address.
    Replica(u8, &'a Address),
}

/// Another replica, or this one, in a list for clients.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Node<'a> {
    pub(crate) index: u8,
    pub(crate) address: &'a Address,
    pub(crate) is_down: bool,
}

impl Topology {
    pub(crate) fn role(&self, settings: &Settings) -> Role<'_> {
        let Some(primary) = self.primary else {
            return Role::Detached;
        };
        match (&settings.ports, self.others.get(&primary)) {
            (Some(own), Some(ports)) if own.follows(ports) => Role::Replica(primary, &ports.data),
            _ => Role::Master,
        }
    }

    /// The master's address for this client.
    pub(crate) fn master(&self, settings: &Settings, client: &Identity) -> Option<Address> {
        match (self.role(settings), &settings.ports) {
            (Role::Detached, _) => None,
            (Role::Replica(_, address), _) => Some(address.clone()),
            // All replicas name the primary by the same address.
            (Role::Master, Some(own)) if settings.has_one_host || own.has_roles && self.leads() => {
                Some(own.data.clone())
            }
            (Role::Master, _) if client.is_sentinel => Some(Address {
                port: settings.port,
                ..client.local.into()
            }),
            (Role::Master, _) => Some(client.local.into()),
        }
    }

    fn leads(&self) -> bool {
        self.primary == Some(self.own)
    }

    pub(crate) fn is_down(&self, index: u8) -> bool {
        // The report may be that of an earlier primary.
        self.down & 1 << index != 0 && index != self.own && Some(index) != self.primary
    }

    fn node<'a>(&self, index: u8, address: &'a Address) -> Node<'a> {
        Node {
            index,
            address,
            is_down: self.is_down(index),
        }
    }

    /// The replicas of the master that this one names. Clients check their role, so a backup that
    /// reports itself as a master is none.
    pub(crate) fn replicas<'a>(&'a self, settings: &'a Settings) -> Vec<Node<'a>> {
        let Some(own) = &settings.ports else {
            return Vec::new();
        };
        let (master, ports) = match self.role(settings) {
            Role::Replica(primary, _) => (primary, &self.others[&primary]),
            Role::Master if self.leads() => (self.own, own),
            Role::Master | Role::Detached => return Vec::new(),
        };
        let all = self.others.iter().chain([(&self.own, own)]);
        let backups = all.filter(|(index, backup)| **index != master && backup.follows(ports));
        let mut nodes: Vec<_> = backups.map(|(at, it)| self.node(*at, &it.data)).collect();
        nodes.sort_by_key(|node| node.index);
        nodes
    }

    /// The other replicas' ports of the kind that this client is connected to.
    pub(crate) fn sentinels(&self, settings: &Settings, client: &Identity) -> Vec<Node<'_>> {
        let is_reachable =
            |other: &Ports| (settings.ports.iter()).any(|own| own.shares_clients_with(other));
        let reachable = self.others.iter().filter(|(_, ports)| is_reachable(ports));
        let nodes = reachable.filter_map(|(index, ports)| match client.is_sentinel {
            true => Some(self.node(*index, ports.sentinel.as_ref()?)),
            false => Some(self.node(*index, &ports.data)),
        });
        nodes.collect()
    }

    /// A replica's ID in Sentinel's replies: 40 hex digits that outlast its process.
    pub(crate) fn id_of(&self, index: u8) -> String {
        format!("{:016x}{index:024x}", self.group)
    }
}

impl Service {
    /// Whether this replica hasn't been healthy for a while, or never was.
    pub(crate) fn is_out_of_service(&self) -> bool {
        self.topology.primary.is_none()
    }

    /// Publishes `+switch-master` to this replica's subscribers if their master differs from that of
    /// `before`, or `always`.
    pub(crate) fn publish_master(&mut self, before: &Topology, always: bool) {
        let (hub, topology) = (&mut self.hub, &self.topology);
        let text = |name: &[u8], client: &Identity| {
            let new = topology.master(&self.settings, client)?;
            let old = before.master(&self.settings, client);
            (always || old.as_ref() != Some(&new)).then_some(())?;
            let old = old.as_ref().unwrap_or(&new);
            let addresses = format!(" {} {} {} {}", old.host, old.port, new.host, new.port);
            Some([name, addresses.as_bytes()].concat())
        };
        for name in &hub.master_names {
            (hub.channels).say_to_each(SWITCH_MASTER, false, &mut hub.clients, |client| {
                text(name, client)
            });
        }
        let name = self.settings.master_name.as_bytes();
        (hub.sentinel_channels).say_to_each(SWITCH_MASTER, true, &mut hub.clients, |client| {
            text(name, client)
        });
    }

    /// Publishes at the Sentinel port which replicas have come, gone down or returned since `before`.
    pub(crate) fn publish_replicas(&mut self, before: &Topology) {
        let (hub, topology, settings) = (&mut self.hub, &self.topology, &self.settings);
        let known = before.replicas(settings);
        for node in topology.replicas(settings) {
            let was = known.iter().find(|it| it.address == node.address);
            let channel: &[u8] = match (was.map(|it| it.is_down), node.is_down) {
                (None, false) => b"+slave",
                (None | Some(false), true) => b"+sdown",
                (Some(true), false) => b"-sdown",
                _ => continue,
            };
            hub.sentinel_channels
                .say_to_each(channel, true, &mut hub.clients, |client| {
                    let (master, own) = (topology.master(settings, client)?, node.address);
                    let (name, Address { host, port }) = (&settings.master_name, own);
                    let text = format!(
                        "slave {own} {host} {port} @ {name} {} {}",
                        master.host, master.port
                    );
                    Some(text.into_bytes())
                });
        }
    }
}

//! The sections of INFO about roles.

use super::info::{Fields, fields};
use super::{Role, Service};
use crate::clients::Identity;

impl Service {
    /// Followers aren't listed as replicas, since clients would read from those.
    pub(super) fn followers(&self) -> Fields {
        let mut fields = fields! { "connected_followers": self.followers.connected(), };
        fields.extend(self.followers.iter().enumerate().map(|(at, it)| {
            let (ip, port, state, lag) = (it.address.ip(), it.address.port(), it.state(), it.lag());
            (
                format!("follower{at}"),
                format!("ip={ip},port={port},state={state},lag_bytes={lag}"),
            )
        }));
        fields
    }

    /// The group's replicas have no replication stream, so every offset is 0.
    pub(super) fn replication(&self) -> Fields {
        let topology = &self.topology;
        // Cluster clients read at no replica whose offset is 0.
        let offset = u64::from(self.is_in_cluster) * self.machine.store().changes();
        let (host, port, link) = match topology.role(&self.settings) {
            Role::Replica(_, master) => (&*master.host, master.port, "up"),
            Role::Detached => ("?", 0, "down"),
            Role::Master => {
                let mut replicas = topology.replicas(&self.settings);
                replicas.retain(|node| !node.is_down);
                let mut fields = fields! { "role": "master", "connected_slaves": replicas.len(), };
                fields.extend(replicas.iter().enumerate().map(|(at, node)| {
                    let (host, port) = (&node.address.host, node.address.port);
                    let line = format!("ip={host},port={port},state=online,offset=0,lag=0");
                    (format!("slave{at}"), line)
                }));
                fields.extend(fields! { "master_repl_offset": offset, });
                return fields;
            }
        };
        fields! {
            "role": "slave",
            "master_host": host,
            "master_port": port,
            "master_link_status": link,
            "master_sync_in_progress": 0,
            "slave_repl_offset": offset,
            "slave_priority": 100,
            "slave_read_only": 0,
            "connected_slaves": 0,
            "master_repl_offset": offset,
        }
    }

    pub(super) fn sentinel(&self, client: &Identity) -> Fields {
        let (topology, settings) = (&self.topology, &self.settings);
        let master = topology.master(settings, client);
        let mut fields = fields! {
            "sentinel_masters": u8::from(master.is_some()),
            "sentinel_tilt": 0,
        };
        fields.extend(master.map(|address| {
            let line = format!(
                "name={},status=ok,address={address},slaves={},sentinels={}",
                settings.master_name,
                topology.replicas(settings).len(),
                topology.sentinels(settings, client).len() + 1,
            );
            ("master0".to_owned(), line)
        }));
        fields
    }
}

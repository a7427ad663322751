//! A cluster in the terms of Redis: nodes with IDs, and redirections to them.

use electrode_redis_machine::scripts::digest;
use electrode_store::cluster::{Cluster, Node, Shard};
use electrode_store::slot::Moved;

use super::Service;

/// The error for keys while the group doesn't know its slots.
pub(crate) const NOT_JOINED: &str =
    "CLUSTERDOWN the group hasn't joined its cluster yet: `electrode status` says why";

/// A replica of any group.
#[derive(Clone, Debug)]
pub(crate) struct Listed {
    /// 40 hex digits that outlast its process and its state.
    pub(crate) id: String,
    pub(crate) shard: Shard,
    pub(crate) node: Node,
    pub(crate) is_primary: bool,
    pub(crate) is_own: bool,
    /// Whether its whole group doesn't reply.
    pub(crate) is_silent: bool,
}

pub(crate) fn shard_id(name: &str, shard: Shard) -> String {
    digest(format!("{name} {shard}").as_bytes())
}

impl Service {
    pub(crate) fn has_joined(&self) -> bool {
        self.machine
            .store()
            .cluster()
            .is_some_and(|it| it.is_member() && !it.details.is_superseded)
    }

    /// The cluster's name and this group's number.
    pub(crate) fn identity(&self) -> (String, Shard) {
        let stored = self
            .machine
            .store()
            .cluster()
            .map(|it| (it.name.clone(), it.shard));
        let configured = || self.plan.as_ref().map(|it| (it.name.clone(), it.shard));
        stored.or_else(configured).unwrap_or_default()
    }

    /// All replicas, group by group, each primary first. This one is always among them.
    pub(crate) fn nodes(&self) -> Vec<Listed> {
        let (store, (name, own), index) =
            (self.machine.store(), self.identity(), self.topology.own);
        let listed = |shard, node: &Node, is_primary, is_silent| Listed {
            id: digest(format!("{name} {shard} {}", node.index).as_bytes()),
            shard,
            node: node.clone(),
            is_primary,
            is_own: (shard, node.index) == (own, index),
            is_silent,
        };
        let mut all = Vec::new();
        for (shard, profile, is_silent) in store.cluster().map(Cluster::groups).unwrap_or_default()
        {
            let nodes = profile.nodes.iter().enumerate();
            all.extend(nodes.map(|(at, node)| listed(shard, node, at == 0, is_silent)));
        }
        if let Some(ports) = self
            .settings
            .ports
            .as_ref()
            .filter(|_| !all.iter().any(|it| it.is_own))
        {
            let (host, port, is_down) = (ports.data.host.clone(), ports.data.port, false);
            let is_alone = !all.iter().any(|it| it.shard == own);
            let at = all.partition_point(|it| it.shard <= own);
            all.insert(
                at,
                listed(
                    own,
                    &Node {
                        index,
                        host,
                        port,
                        is_down,
                    },
                    is_alone,
                    false,
                ),
            );
        }
        all
    }

    /// The error that sends a client to a slot's owner.
    pub(crate) fn redirect(&self, Moved { slot, shard }: Moved) -> String {
        match self
            .machine
            .store()
            .cluster()
            .and_then(|it| it.primary_of(shard))
        {
            Some(Node { host, port, .. }) => format!("MOVED {slot} {host}:{port}"),
            None => format!(
                "CLUSTERDOWN slot {slot} belongs to shard {shard}, whose address isn't known here"
            ),
        }
    }
}

//! What a group that encrypts reports to a client without a key: enough to find the members, and to wait until they serve.

use super::{Accelerated, ClusterReport, PeerReport, StatusReport};

impl StatusReport {
    /// The report without sizes, rates, digests, keys' identifiers and paths. A new field is private unless it is listed here.
    #[doc(hidden)]
    #[must_use]
    pub fn public_part(self) -> StatusReport {
        let peer = |peer: PeerReport| PeerReport {
            index: peer.index,
            address: peer.address,
            standing: peer.standing,
            ..PeerReport::default()
        };
        let cluster = |cluster| ClusterReport {
            machine_memory: None,
            ..cluster
        };
        StatusReport {
            needs_key: true,
            index: self.index,
            address: self.address,
            group: self.group,
            encryption: self.encryption,
            peers: self.peers.into_iter().map(peer).collect(),
            cluster: self.cluster.map(cluster),
            epoch: self.epoch,
            view: self.view,
            role: self.role,
            standing: self.standing,
            status: self.status,
            catching_up: self.catching_up,
            stopping: self.stopping,
            disk_hangs: self.disk_hangs,
            disk_stalled: self.disk_stalled,
            commits_stalled: self.commits_stalled,
            accelerated: Accelerated {
                may_lose_link: self.accelerated.may_lose_link,
                ..Accelerated::default()
            },
            // The `backup` and `export` of 0.6.0 ask without their key, and would miss the last writes.
            app: self.app,
            op: self.op,
            // Without these a group that needs an operator would look healthy.
            divergence: self.divergence,
            lost_writes: (self.lost_writes)
                .map(|_| "the file that a status with the key names".into()),
            possible_loss_after_ms: self.possible_loss_after_ms,
            latest_loss_op: self.latest_loss_op,
            awaited_voters: self.awaited_voters,
            restored: self.restored,
            ..StatusReport::default()
        }
    }
}

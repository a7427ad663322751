//! What the store and the Redis port add to `/metrics`.

use electrode_store::Policy;
use electrode_store::cluster::Cluster;

use super::Service;

/// A name after `electrode_`, its help, and its value. A counter's name ends with `_total`.
pub(crate) type Metric = (&'static str, &'static str, u64);

impl Service {
    pub(crate) fn metrics(&self) -> Vec<Metric> {
        let store = self.machine.store();
        let evicts = store.policy() != Policy::NoEviction && !store.keeps_keys();
        let (data, data_limit) = store.closest_limit().unwrap_or((store.footprint(), 0));
        let mut metrics = vec![
            (
                "store_keys",
                "Keys in all databases.",
                store.databases().map(|(_, keys, _)| keys as u64).sum(),
            ),
            (
                "store_used_bytes",
                "Size of the keys and values, as the quota counts it.",
                store.used_bytes(),
            ),
            (
                "store_quota_bytes",
                "The quota; 0 if there is none.",
                self.quota(),
            ),
            (
                "store_memory_limit_bytes",
                "The memory limit in force, whether it is automatic or chosen; 0 if there is none.",
                store.memory_limit().unwrap_or(0),
            ),
            (
                "store_footprint_bytes",
                "Memory of the keys and values as the memory limit counts it. Without a limit it is an estimate.",
                store.footprint(),
            ),
            (
                "store_surplus_bytes",
                "Memory of the keys and values that this replica has beyond every other voter; 0 unless it is far above them.",
                store.surplus_of(self.topology.own),
            ),
            (
                "store_footprint_limit_bytes",
                "The footprint at which the memory limit is reached; 0 if there is none.",
                store.most_footprint().unwrap_or(0),
            ),
            (
                "store_data_bytes",
                "Size of the data, as the limit that is closer to being reached counts it; without a limit the footprint.",
                data,
            ),
            (
                "store_data_limit_bytes",
                "That limit: the quota, or the footprint at which the memory limit is reached; 0 if there is none.",
                data_limit,
            ),
            (
                "store_allocated_bytes",
                "Memory that this replica has allocated for the keys and values.",
                store.allocated_bytes(),
            ),
            (
                "store_defragmented_bytes_total",
                "Bytes that were moved out of the allocator's sparse pages.",
                self.machine.defragmented_bytes(),
            ),
            (
                "store_memory_wait_microseconds_total",
                "The time for which execution has paused because a snapshot or fragmentation took the process to its memory limit.",
                self.machine
                    .memory_wait()
                    .load(std::sync::atomic::Ordering::Relaxed),
            ),
            (
                "store_full",
                "1 while the store refuses writes that add data: at its quota or memory limit, or because of full disks.",
                store.is_full().into(),
            ),
            (
                "store_disk_full",
                "1 if the store refuses writes because too many disks are nearly full.",
                store.is_disk_full().into(),
            ),
            (
                "store_read_only",
                "1 if the setting `read-only` refuses writes, as after a cut-over.",
                store.is_read_only().into(),
            ),
            (
                "store_following",
                "1 while the group follows another server, and so refuses its clients' writes.",
                store.is_following().into(),
            ),
            (
                "store_evicts",
                "1 if the store evicts keys at its quota, 0 if it refuses writes.",
                evicts.into(),
            ),
            (
                "store_expired_keys_total",
                "Keys that have expired.",
                store.expired_keys(),
            ),
            (
                "store_evicted_keys_total",
                "Keys that were evicted.",
                store.evicted_keys(),
            ),
        ];
        if self.settings.has_port {
            metrics.extend(self.port_metrics());
        }
        if self.is_in_cluster {
            metrics.extend(self.cluster_metrics());
        }
        metrics
    }

    fn cluster_metrics(&self) -> [Metric; 5] {
        let store = self.machine.store();
        let of = |count: fn(&Cluster) -> usize| store.cluster().map_or(0, count) as u64;
        [
            (
                "cluster_joined",
                "1 once the group has joined its cluster, and serves its slots.",
                self.has_joined().into(),
            ),
            (
                "cluster_slots",
                "The slots that the group owns.",
                of(|it| it.map.slots_of(it.shard).count()),
            ),
            (
                "cluster_lost_slots",
                "Slots that the group has taken without their keys, until an operator accepts that.",
                of(|it| it.details.lost.count()),
            ),
            (
                "cluster_moves",
                "Moves of slots to other groups that haven't ended.",
                of(|it| it.moves.iter().filter(|it| !it.phase.is_final()).count()),
            ),
            (
                "cluster_silent_groups",
                "Other groups from which the primary gets no reply.",
                of(|it| it.peers.values().filter(|it| it.is_silent).count()),
            ),
        ]
    }

    fn port_metrics(&self) -> [Metric; 17] {
        let (statistics, hub) = (&self.statistics, &self.hub);
        let commands = statistics.calls().iter().map(|it| it.count).sum();
        [
            (
                "redis_in_service",
                "1 while the Redis port names a master.",
                (!self.is_out_of_service()).into(),
            ),
            (
                "redis_clients",
                "Connections to the Redis and Sentinel ports.",
                hub.clients.len() as u64,
            ),
            (
                "redis_max_clients",
                "The limit of those connections.",
                self.settings.connections as u64,
            ),
            (
                "redis_blocked_clients",
                "Connections that wait in a blocking command.",
                hub.clients.blocked() as u64,
            ),
            (
                "redis_followers",
                "Real Redis servers that follow this replica.",
                self.followers.connected() as u64,
            ),
            (
                "redis_follower_buffer_bytes",
                "Memory of the changes that they haven't acknowledged.",
                self.followers.used_bytes() as u64,
            ),
            (
                "redis_follower_snapshots_total",
                "Snapshots that followers have begun to receive.",
                self.followers.snapshots,
            ),
            (
                "redis_follower_resumptions_total",
                "Followers that have reconnected, and needed no snapshot.",
                self.followers.resumed,
            ),
            (
                "redis_follower_drops_total",
                "Followers that were disconnected, because they lagged, were silent, or this replica loaded a checkpoint.",
                self.followers.dropped,
            ),
            (
                "redis_connections_total",
                "Connections received.",
                statistics.connections,
            ),
            (
                "redis_rejected_connections_total",
                "Connections refused at the limit.",
                statistics.refused,
            ),
            (
                "redis_commands_total",
                "Commands received at this replica.",
                commands,
            ),
            (
                "redis_requests_total",
                "Requests for data that this replica has answered. Commands that a client pipelines can share one request.",
                statistics.requests,
            ),
            (
                "redis_request_microseconds_total",
                "The time of those requests from arrival to reply, including the wait for the group.",
                (statistics.request_time / 1000) as u64,
            ),
            ("redis_errors_total", "Error replies.", statistics.errors),
            (
                "redis_keyspace_hits_total",
                "Keys that reads at this replica found.",
                statistics.hits,
            ),
            (
                "redis_keyspace_misses_total",
                "Keys that reads at this replica didn't find.",
                statistics.misses,
            ),
        ]
    }
}

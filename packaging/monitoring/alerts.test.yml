# `promtool test rules alerts.test.yml`: which alerts come, and which don't.
rule_files:
  - alerts.yml
evaluation_interval: 5s
tests:
  # Replica 2 is down from the start, and replica 1 from the second minute on.
  - interval: 5s
    input_series:
      - series: up{job="electrode", instance="r0"}
        values: 1x120
      - series: up{job="electrode", instance="r1"}
        values: 1x24 0x96
      - series: up{job="electrode", instance="r2"}
        values: 0x120
      - series: electrode_status{job="electrode", instance="r0", status="normal"}
        values: 1x24 0x96
      - series: electrode_status{job="electrode", instance="r1", status="normal"}
        values: 1x24 stale
      - series: electrode_view{job="electrode", instance="r0"}
        values: 0x24 1+1x96
      - series: electrode_primary{job="electrode", instance="r0"}
        values: 1x120
      - series: electrode_op{job="electrode", instance="r0"}
        values: 0+1000x120
      - series: electrode_peer_acked{job="electrode", instance="r0", peer="1"}
        values: 0+1000x120
      - series: electrode_peer_acked{job="electrode", instance="r0", peer="2"}
        values: 0x120
      - series: electrode_accelerated{job="electrode", instance="r0", xdp="native", tc="tcx"}
        values: 1x24 stale
      - series: electrode_accelerated{job="electrode", instance="r0", xdp="off", tc="off"}
        values: _x24 0x96
    alert_rule_test:
      - eval_time: 110s
        alertname: ElectrodeCannotServe
        exp_alerts: []
      - eval_time: 3m
        alertname: ElectrodeCannotServe
        exp_alerts:
          - exp_labels:
              severity: critical
            exp_annotations:
              summary: No majority of the group's replicas is normal, so it serves no requests.
              what_to_do: Bring back the replicas that are down, or repair the network between them; `electrode status` shows which.
      - eval_time: 2m
        alertname: ElectrodeViewsChange
        exp_alerts: []
      - eval_time: 2m
        alertname: ElectrodePeerBehind
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: r0
              job: electrode
              peer: "2"
            exp_annotations:
              summary: Replica 2 is 24000 operations behind its primary.
              what_to_do: Check that replica's status. Its network or its disk may be too slow.
      - eval_time: 9m
        alertname: ElectrodeNotAccelerated
        exp_alerts:
          - exp_labels:
              severity: info
              instance: r0
            exp_annotations:
              summary: "r0: the fast path is off. The group works, with more CPU time."
              what_to_do: "`electrode status` shows why, and `electrode doctor` suggests a fix."
  # Replica 0 diverges briefly and is repaired. From the fifth minute on the states differ for good.
  - interval: 5s
    input_series:
      - series: electrode_diverged{job="electrode", instance="r0"}
        values: 0x10 1 0x48 1x60
      - series: electrode_state_repairs_total{job="electrode", instance="r0"}
        values: 0x11 1x109
      - series: electrode_outvoted_files{job="electrode", instance="r0"}
        values: 0x11 1x109
    alert_rule_test:
      - eval_time: 3m
        alertname: ElectrodeStateSaved
        exp_alerts:
          - exp_labels:
              severity: critical
              instance: r0
              job: electrode
            exp_annotations:
              summary: r0 has saved a state with writes that the group may lack.
              what_to_do: Follow "An outvoted state" in docs/operating/recovery.md.
      - eval_time: 3m
        alertname: ElectrodeStatesDiverged
        exp_alerts: []
      - eval_time: 3m
        alertname: ElectrodeStateRepaired
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: r0
              job: electrode
            exp_annotations:
              summary: r0 diverged from the majority, and has replaced its state.
              what_to_do: Find the cause; see "Divergence" in docs/operating/recovery.md.
      - eval_time: 7m
        alertname: ElectrodeStatesDiverged
        exp_alerts:
          - exp_labels:
              severity: critical
            exp_annotations:
              summary: The replicas have different states, so a failover can change what clients read.
              what_to_do: Follow "Divergence" in docs/operating/recovery.md.
  # r0 is close to each limit. r1 has no quota and no TLS, and r2 is a full cache.
  - interval: 1m
    input_series:
      - series: electrode_store_used_bytes{instance="r0"}
        values: 90x10
      - series: electrode_store_used_bytes{instance="r1"}
        values: 90x10
      - series: electrode_store_used_bytes{instance="r2"}
        values: 100x10
      - series: electrode_store_quota_bytes{instance="r0"}
        values: 100x10
      - series: electrode_store_quota_bytes{instance="r1"}
        values: 0x10
      - series: electrode_store_quota_bytes{instance="r2"}
        values: 100x10
      - series: electrode_store_evicts{instance="r0"}
        values: 0x10
      - series: electrode_store_evicts{instance="r1"}
        values: 0x10
      - series: electrode_store_evicts{instance="r2"}
        values: 1x10
      - series: electrode_resident_bytes{instance="r0"}
        values: 85x10
      - series: electrode_resident_bytes{instance="r1"}
        values: 75x10
      - series: electrode_memory_limit_bytes{instance="r0"}
        values: 100x10
      - series: electrode_memory_limit_bytes{instance="r1"}
        values: 100x10
      - series: electrode_filesystem_free_bytes{instance="r0"}
        values: 5x10
      - series: electrode_filesystem_free_bytes{instance="r1"}
        values: 50x10
      - series: electrode_filesystem_size_bytes{instance="r0"}
        values: 100x10
      - series: electrode_filesystem_size_bytes{instance="r1"}
        values: 100x10
      - series: electrode_store_surplus_bytes{instance="r0"}
        values: 50x10
      - series: electrode_store_surplus_bytes{instance="r1"}
        values: 50x2 0x7
      - series: electrode_store_disk_full{instance="r0"}
        values: 1x10
      - series: electrode_store_disk_full{instance="r1"}
        values: 0x10
      - series: electrode_redis_clients{instance="r0"}
        values: 95x10
      - series: electrode_redis_clients{instance="r1"}
        values: 5x10
      - series: electrode_redis_max_clients{instance="r0"}
        values: 100x10
      - series: electrode_redis_max_clients{instance="r1"}
        values: 100x10
      - series: electrode_redis_certificate_expiry_seconds{instance="r0"}
        values: 86400x10
      - series: electrode_redis_certificate_expiry_seconds{instance="r1"}
        values: 0x10
      - series: electrode_redis_certificate_expiry_seconds{instance="r2"}
        values: 9000000x10
    alert_rule_test:
      - eval_time: 9m
        alertname: ElectrodeQuotaNearlyReached
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: r0
            exp_annotations:
              summary: "r0: the store is above 80 % of its quota or memory limit. At either it refuses writes."
              what_to_do: "Delete keys, or use `electrode config set` to raise maxmemory or memory-limit, or choose a maxmemory-policy."
      - eval_time: 9m
        alertname: ElectrodeMemorySurplus
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: r0
            exp_annotations:
              summary: "r0 takes far more memory for the same data than the other voters. While a quorum needs it, a full store may refuse writes."
              what_to_do: "Restart this replica while the other voters are up."
      - eval_time: 9m
        alertname: ElectrodeMemoryNearlyFull
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: r0
            exp_annotations:
              summary: "r0 uses over 80 % of the memory of its machine or container."
              what_to_do: "Add memory, or lower maxmemory. All replicas hold the same data, so they may run out together."
      - eval_time: 9m
        alertname: ElectrodeDiskNearlyFull
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: r0
            exp_annotations:
              summary: "r0: the filesystem of the state directory has less than 10 % free, or less than twice the state."
              what_to_do: "Free or add space. Checkpoints and the state saved at a stop are written there."
      - eval_time: 9m
        alertname: ElectrodeDisksFull
        exp_alerts:
          - exp_labels:
              severity: critical
              instance: r0
            exp_annotations:
              summary: "r0: the store refuses writes, because too many disks are nearly full."
              what_to_do: "Free or add space, or delete keys. `electrode status` names the replicas."
      - eval_time: 9m
        alertname: ElectrodeRedisClientsNearLimit
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: r0
            exp_annotations:
              summary: "r0 has over 90 % of the Redis connections that it accepts."
              what_to_do: "CLIENT LIST shows them. Look for a leak, or reduce the connection pools."
      - eval_time: 9m
        alertname: ElectrodeRedisCertificateExpires
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: r0
            exp_annotations:
              summary: "r0: the Redis port's certificate expires within 14 days."
              what_to_do: "Replace the file of --resp-tls; the next connection loads it. A systemd credential needs a restart."

  - interval: 1m
    input_series:
      - series: electrode_archive_age_seconds{instance="a"}
        values: 2 2 62+60x8
      - series: electrode_archive_gaps{instance="a"}
        values: 0x5 1x4
    alert_rule_test:
      - eval_time: 4m
        alertname: ElectrodeArchiveOld
      - eval_time: 4m
        alertname: ElectrodeArchiveGap
      - eval_time: 9m
        alertname: ElectrodeArchiveOld
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: a
            exp_annotations:
              summary: "a: the archive is down, or its latest moment is over 5 minutes old."
              what_to_do: "Read its log. A mistake that is made now can't be undone."
      - eval_time: 9m
        alertname: ElectrodeArchiveGap
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: a
            exp_annotations:
              summary: "a: the archive has a new gap."
              what_to_do: "It was down, or too slow. `electrode restore --check` says which moments can be restored."

  - interval: 1m
    input_series:
      - series: electrode_cluster_joined{instance="r0"}
        values: 0 1x8
      - series: electrode_cluster_silent_groups{instance="r0"}
        values: 0x4 1x4
    alert_rule_test:
      - eval_time: 4m
        alertname: ElectrodeClusterIncomplete
      - eval_time: 8m
        alertname: ElectrodeClusterIncomplete
        exp_alerts:
          - exp_labels:
              severity: warning
              instance: r0
            exp_annotations:
              summary: "r0: the group hasn't joined its cluster, or can't reach another group."
              what_to_do: "`electrode status` says which, and why. No slot can move to or from that group."

  - interval: 1m
    input_series:
      - series: electrode_cluster_lost_slots{instance="r0"}
        values: 0x4 8192x4
    alert_rule_test:
      - eval_time: 4m
        alertname: ElectrodeClusterLostKeys
      - eval_time: 8m
        alertname: ElectrodeClusterLostKeys
        exp_alerts:
          - exp_labels:
              severity: critical
              instance: r0
            exp_annotations:
              summary: "r0: the group has taken slots without their keys."
              what_to_do: "Restore it from a later backup, or run `electrode cluster accept-loss`."

  - interval: 1m
    input_series:
      - series: electrode_cluster_conflict{instance="r0"}
        values: 0x4 1x4
    alert_rule_test:
      - eval_time: 4m
        alertname: ElectrodeClusterConflict
      - eval_time: 8m
        alertname: ElectrodeClusterConflict
        exp_alerts:
          - exp_labels:
              severity: critical
              instance: r0
            exp_annotations:
              summary: "r0: groups of the cluster disagree about the owner of a slot."
              what_to_do: "Clients may miss keys. Run `electrode cluster check`, and see Conflicts in docs/cluster.md."

  - interval: 1m
    input_series:
      - series: electrode_unconfirmed_loss{instance="r0"}
        values: 0x4 1x4
    alert_rule_test:
      - eval_time: 4m
        alertname: ElectrodeWritesMayBeLost
      - eval_time: 8m
        alertname: ElectrodeWritesMayBeLost
        exp_alerts:
          - exp_labels:
              severity: critical
              instance: r0
            exp_annotations:
              summary: "The group of r0 may have lost acknowledged writes."
              what_to_do: electrode status says which writes, and how to confirm the loss.
  # Two shards on three machines. Shard 1 loses a replica after a minute, another after two, and the last after four.
  - interval: 5s
    input_series:
      - {series: 'up{job="electrode", instance="m0:0"}', values: 1x120}
      - {series: 'electrode_status{job="electrode", instance="m0:0", status="normal"}', values: 1x120}
      - {series: 'electrode_voters{job="electrode", instance="m0:0", cluster_name="shop", shard="0", machine="0"}', values: 3x120}
      - {series: 'up{job="electrode", instance="m0:1"}', values: 1x48 0x72}
      - {series: 'electrode_status{job="electrode", instance="m0:1", status="normal"}', values: 1x48 stale}
      - {series: 'electrode_voters{job="electrode", instance="m0:1", cluster_name="shop", shard="1", machine="0"}', values: 3x48 stale}
      - {series: 'up{job="electrode", instance="m1:0"}', values: 1x120}
      - {series: 'electrode_status{job="electrode", instance="m1:0", status="normal"}', values: 1x120}
      - {series: 'electrode_voters{job="electrode", instance="m1:0", cluster_name="shop", shard="0", machine="1"}', values: 3x120}
      - {series: 'up{job="electrode", instance="m1:1"}', values: 1x24 0x96}
      - {series: 'electrode_status{job="electrode", instance="m1:1", status="normal"}', values: 1x24 stale}
      - {series: 'electrode_voters{job="electrode", instance="m1:1", cluster_name="shop", shard="1", machine="1"}', values: 3x24 stale}
      - {series: 'up{job="electrode", instance="m2:0"}', values: 1x120}
      - {series: 'electrode_status{job="electrode", instance="m2:0", status="normal"}', values: 1x120}
      - {series: 'electrode_voters{job="electrode", instance="m2:0", cluster_name="shop", shard="0", machine="2"}', values: 3x120}
      - {series: 'up{job="electrode", instance="m2:1"}', values: 1x12 0x108}
      - {series: 'electrode_status{job="electrode", instance="m2:1", status="normal"}', values: 1x12 stale}
      - {series: 'electrode_voters{job="electrode", instance="m2:1", cluster_name="shop", shard="1", machine="2"}', values: 3x12 stale}
    alert_rule_test:
      - {eval_time: 110s, alertname: ElectrodeCannotServe, exp_alerts: []}
      - eval_time: 3m
        alertname: ElectrodeCannotServe
        exp_alerts:
          - exp_labels: {severity: critical, cluster_name: shop, shard: "1"}
            exp_annotations:
              summary: "Shard 1: No majority of the group's replicas is normal, so it serves no requests."
              what_to_do: Bring back the replicas that are down, or repair the network between them; `electrode status` shows which.
      - eval_time: 10m
        alertname: ElectrodeCannotServe
        exp_alerts:
          - exp_labels: {severity: critical, cluster_name: shop, shard: "1"}
            exp_annotations:
              summary: "Shard 1: No majority of the group's replicas is normal, so it serves no requests."
              what_to_do: Bring back the replicas that are down, or repair the network between them; `electrode status` shows which.
  # Each of a machine's two shards has room, but not both together.
  - interval: 5s
    input_series:
      - {series: 'electrode_voters{job="electrode", instance="m0:0", cluster_name="shop", shard="0", machine="0"}', values: 3x120}
      - {series: 'electrode_resident_bytes{job="electrode", instance="m0:0"}', values: 45x120}
      - {series: 'electrode_memory_limit_bytes{job="electrode", instance="m0:0"}', values: 100x120}
      - {series: 'electrode_state_bytes{job="electrode", instance="m0:0"}', values: 30x120}
      - {series: 'electrode_filesystem_free_bytes{job="electrode", instance="m0:0"}', values: 100x120}
      - {series: 'electrode_voters{job="electrode", instance="m0:1", cluster_name="shop", shard="1", machine="0"}', values: 3x120}
      - {series: 'electrode_resident_bytes{job="electrode", instance="m0:1"}', values: 45x120}
      - {series: 'electrode_memory_limit_bytes{job="electrode", instance="m0:1"}', values: 100x120}
      - {series: 'electrode_state_bytes{job="electrode", instance="m0:1"}', values: 30x120}
      - {series: 'electrode_filesystem_free_bytes{job="electrode", instance="m0:1"}', values: 100x120}
    alert_rule_test:
      - eval_time: 9m
        alertname: ElectrodeMemoryNearlyFull
        exp_alerts:
          - exp_labels: {severity: warning, job: electrode, instance: "m0:0"}
            exp_annotations:
              summary: "m0:0 uses over 80 % of the memory of its machine or container."
              what_to_do: "Add memory, or lower maxmemory. All replicas hold the same data, so they may run out together."
      - eval_time: 9m
        alertname: ElectrodeDiskNearlyFull
        exp_alerts:
          - exp_labels: {severity: warning, job: electrode, instance: "m0:0"}
            exp_annotations:
              summary: "m0:0: the filesystem of the state directory has less than 10 % free, or less than twice the state."
              what_to_do: "Free or add space. Checkpoints and the state saved at a stop are written there."

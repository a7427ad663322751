# Alerts for Prometheus. They expect that the job `electrode` scrapes /metrics of every replica
# (`electrode replica --http ADDRESS`). Check changes with `promtool check rules alerts.yml`.
groups:
  - name: electrode
    rules:
      # A shard whose replicas are all down is known from earlier scrapes, for as long as they are targets.
      - record: shard:electrode_voters:max
        expr: |
          max by (cluster_name, shard) (electrode_voters)
          or max by (cluster_name, shard) (last_over_time(electrode_voters{shard!=""}[1d]) and on (instance) up{job="electrode"} == 0)

      # The shards of a line `shards` share their machine's memory and disk. Its shard 0 gets their sums.
      - record: instance:electrode_voters:machine
        expr: group by (instance, job, cluster_name, machine, shard) (electrode_voters{machine!=""})
      - record: machine:electrode_resident_bytes:sum
        expr: |
          sum by (cluster_name, machine) (electrode_resident_bytes * on (instance) group_right instance:electrode_voters:machine)
          * on (cluster_name, machine) group_right instance:electrode_voters:machine{shard="0"}
      - record: machine:electrode_state_bytes:sum
        expr: |
          sum by (cluster_name, machine) (electrode_state_bytes * on (instance) group_right instance:electrode_voters:machine)
          * on (cluster_name, machine) group_right instance:electrode_voters:machine{shard="0"}

      # Releases before 0.6.0 name no shard. The last line is for those, and for replicas that have never been scraped.
      - alert: ElectrodeCannotServe
        expr: |
          2 * (
            count by (cluster_name, shard) (electrode_voters and on (instance) electrode_status{status="normal"} == 1)
            or 0 * shard:electrode_voters:max
          ) <= shard:electrode_voters:max
            unless on () (electrode_view unless on (instance) electrode_voters)
          or on () 2 * (sum(electrode_status{status="normal"}) or vector(0)) <= count(up{job="electrode"})
        for: 5s
        labels:
          severity: critical
        annotations:
          summary: "{{ with $labels.shard }}Shard {{ . }}: {{ end }}No majority of the group's replicas is normal, so it serves no requests."
          what_to_do: Bring back the replicas that are down, or repair the network between them; `electrode status` shows which.

      - alert: ElectrodeReplicaDown
        expr: up{job="electrode"} == 0 or on (instance) electrode_status{status="normal"} == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is down or not normal. The group tolerates fewer failures."
          what_to_do: "`electrode status` shows why. To replace a lost machine, see docs/operating/recovery.md."

      - alert: ElectrodeStatesDiverged
        expr: max(electrode_diverged) == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The replicas have different states, so a failover can change what clients read.
          what_to_do: Follow "Divergence" in docs/operating/recovery.md.

      - alert: ElectrodeStateRepaired
        expr: increase(electrode_state_repairs_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} diverged from the majority, and has replaced its state."
          what_to_do: Find the cause; see "Divergence" in docs/operating/recovery.md.

      - alert: ElectrodeStateSaved
        expr: electrode_outvoted_files > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has saved a state with writes that the group may lack."
          what_to_do: Follow "An outvoted state" in docs/operating/recovery.md.

      - alert: ElectrodeViewsChange
        expr: changes(electrode_view[10m]) > 3
        labels:
          severity: warning
        annotations:
          summary: The group changes its primary repeatedly.
          what_to_do: Check the replicas' logs. Their machines may be short of CPU, or the network may lose packets.

      - alert: ElectrodeNotAccelerated
        expr: |
          sum by (instance) (electrode_accelerated) == 0
          and max_over_time(sum by (instance) (electrode_accelerated)[1h:1m]) > 0
        for: 5m
        labels:
          severity: info
        annotations:
          summary: "{{ $labels.instance }}: the fast path is off. The group works, with more CPU time."
          what_to_do: "`electrode status` shows why, and `electrode doctor` suggests a fix."

      - alert: ElectrodePeerBehind
        expr: |
          electrode_op - on (instance) group_right electrode_peer_acked > 10000
          and on (instance) electrode_primary == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Replica {{ $labels.peer }} is {{ $value }} operations behind its primary."
          what_to_do: Check that replica's status. Its network or its disk may be too slow.

      - alert: ElectrodeCommitsStalled
        expr: electrode_commits_stalled == 1
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: "The primary {{ $labels.instance }} commits no writes."
          what_to_do: No majority acknowledges them. Check the replicas' disks and links.

      - alert: ElectrodeWritesMayBeLost
        expr: electrode_unconfirmed_loss == 1
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: "The group of {{ $labels.instance }} may have lost acknowledged writes."
          what_to_do: electrode status says which writes, and how to confirm the loss.

      - alert: ElectrodeDiskHangs
        expr: electrode_disk_hangs == 1
        for: 5s
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: the log's disk doesn't respond."
          what_to_do: The other replicas continue without it, if they are a majority. Check the machine's disk.

      - alert: ElectrodeForeignMessages
        expr: |
          sum by (instance) (rate(electrode_kernel_total{reason=~"dropped_.*"}[5m])) > 10
          or sum by (instance) (rate(electrode_dropped_total{reason!="no_group_yet"}[5m])) > 10
        for: 5m
        labels:
          severity: info
        annotations:
          summary: "{{ $labels.instance }} receives many foreign or corrupt messages."
          what_to_do: Find the sender; `electrode status` shows the reasons and the source address.

      - alert: ElectrodeQuotaNearlyReached
        expr: |
          (
            electrode_store_used_bytes > 0.8 * (electrode_store_quota_bytes > 0)
            or electrode_store_footprint_bytes > 0.8 * (electrode_store_footprint_limit_bytes > 0)
          ) and electrode_store_evicts == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: the store is above 80 % of its quota or memory limit. At either it refuses writes."
          what_to_do: "Delete keys, or use `electrode config set` to raise maxmemory or memory-limit, or choose a maxmemory-policy."

      - alert: ElectrodeMemoryNearlyFull
        expr: |
          electrode_resident_bytes > 0.8 * electrode_memory_limit_bytes
          or electrode_resident_bytes and on (instance) machine:electrode_resident_bytes:sum > on (instance) 0.8 * electrode_memory_limit_bytes
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} uses over 80 % of the memory of its machine or container."
          what_to_do: "Add memory, or lower maxmemory. All replicas hold the same data, so they may run out together."

      - alert: ElectrodeMemorySurplus
        expr: electrode_store_surplus_bytes > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} takes far more memory for the same data than the other voters. While a quorum needs it, a full store may refuse writes."
          what_to_do: "Restart this replica while the other voters are up."

      - alert: ElectrodeDiskNearlyFull
        expr: |
          electrode_filesystem_free_bytes < 0.1 * electrode_filesystem_size_bytes
          or electrode_filesystem_free_bytes < 2 * electrode_state_bytes
          or electrode_filesystem_free_bytes and on (instance) 2 * machine:electrode_state_bytes:sum > on (instance) electrode_filesystem_free_bytes
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: the filesystem of the state directory has less than 10 % free, or less than twice the state."
          what_to_do: "Free or add space. Checkpoints and the state saved at a stop are written there."

      - alert: ElectrodeDisksFull
        expr: electrode_store_disk_full == 1
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }}: the store refuses writes, because too many disks are nearly full."
          what_to_do: "Free or add space, or delete keys. `electrode status` names the replicas."

      - alert: ElectrodeRedisClientsNearLimit
        expr: electrode_redis_clients > 0.9 * electrode_redis_max_clients
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has over 90 % of the Redis connections that it accepts."
          what_to_do: "CLIENT LIST shows them. Look for a leak, or reduce the connection pools."

      - alert: ElectrodeRedisCertificateExpires
        expr: (electrode_redis_certificate_expiry_seconds > 0) - time() < 14 * 86400
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: the Redis port's certificate expires within 14 days."
          what_to_do: "Replace the file of --resp-tls; the next connection loads it. A systemd credential needs a restart."

      - alert: ElectrodeClusterIncomplete
        expr: electrode_cluster_joined == 0 or electrode_cluster_silent_groups > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: the group hasn't joined its cluster, or can't reach another group."
          what_to_do: "`electrode status` says which, and why. No slot can move to or from that group."

      - alert: ElectrodeClusterConflict
        expr: electrode_cluster_conflict == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }}: groups of the cluster disagree about the owner of a slot."
          what_to_do: "Clients may miss keys. Run `electrode cluster check`, and see Conflicts in docs/cluster.md."

      - alert: ElectrodeClusterLostKeys
        expr: electrode_cluster_lost_slots > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }}: the group has taken slots without their keys."
          what_to_do: "Restore it from a later backup, or run `electrode cluster accept-loss`."

      # These two expect that the job `electrode-archive` scrapes `electrode archive --http ADDRESS`.
      - alert: ElectrodeArchiveOld
        expr: electrode_archive_age_seconds > 300 or up{job="electrode-archive"} == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: the archive is down, or its latest moment is over 5 minutes old."
          what_to_do: "Read its log. A mistake that is made now can't be undone."

      - alert: ElectrodeArchiveGap
        expr: delta(electrode_archive_gaps[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: the archive has a new gap."
          what_to_do: "It was down, or too slow. `electrode restore --check` says which moments can be restored."

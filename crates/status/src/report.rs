//! The report for `electrode status`: one JSON object in one datagram.

mod public;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

/// The longest status report, in bytes of JSON: one datagram, with room to spare.
pub(crate) const MAX_REPORT_BYTES: usize = 8 << 10;

/// One replica's status. Digests and the group ID are 16 hex digits.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StatusReport {
    /// Whether the group encrypts, and the request had none of its keys. Then the report has only the members, their
    /// shards and their health; all other fields are empty.
    #[serde(default)]
    pub needs_key: bool,
    /// The replica's index.
    pub index: u8,
    /// Its address in the configuration, resolved.
    pub address: String,
    /// The program's version.
    pub version: String,
    /// The process.
    pub pid: u32,
    /// Milliseconds since the start.
    pub uptime_ms: u64,
    /// The state machine.
    pub app: String,
    /// Hashes of a typed application's types, by name. A backup file keeps them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub fingerprints: BTreeMap<String, String>,
    /// The identifiers of the group's keys, the one to sign with first; none without a key.
    #[serde(default)]
    pub keys: Vec<String>,
    /// `off`; `optional`: it encrypts since another replica does, and takes cleartext too; or `required`.
    /// Empty before 0.3.0.
    #[serde(default)]
    pub encryption: String,
    /// Whether the Redis port has users, while the native port serves clients without a key.
    #[serde(default)]
    pub bypasses_users: bool,
    /// `starting`, `normal`, `view-change`, `recovering` or `removed`; or `no-quorum`: it has its
    /// state, but no contact with a quorum.
    pub status: String,
    /// Why the status isn't normal, how far a state transfer has come, or why writes are slowed.
    pub reason: Option<String>,
    /// Whether it is normal, but may still lack committed ops. It isn't ready then.
    #[serde(default)]
    pub catching_up: bool,
    /// Whether it has got a stop signal.
    #[serde(default)]
    pub stopping: bool,
    /// `primary` or `backup`: its role in the view.
    pub role: String,
    /// The epoch. It rises when the members or the level change.
    #[serde(default)]
    pub epoch: u32,
    /// The group's feature level; 0 from releases before 0.5.0.
    #[serde(default)]
    pub level: u32,
    /// At the primary, the members that keep the group below its release's level: they are down, behind, or of
    /// an earlier release.
    #[serde(default)]
    pub level_awaits: Vec<u8>,
    /// `voter`, `learner` or `former` (removed).
    #[serde(default = "voter")]
    pub standing: String,
    /// The view, counted from the beginning of the epoch.
    pub view: u64,
    /// The last op.
    pub op: u64,
    /// The commit number.
    pub commit: u64,
    /// A histogram of its commit latency as primary, with the buckets: up to 50, 100, 200, 500 us, 1,
    /// 2, 5, 10, 20, 50, 100, 200, 500 ms, 1 s, and longer.
    #[serde(default)]
    pub commit_times: Vec<u64>,
    /// The sum of these latencies, in microseconds.
    #[serde(default)]
    pub commit_times_us: u64,
    /// Ops in the log that aren't committed here yet.
    pub lag: u64,
    /// `memory`, `adaptive` or `disk`: which state survives the process.
    pub durability: String,
    /// The last op that is on disk; `None` in memory mode.
    pub durable: Option<u64>,
    /// Whether the log's disk hasn't responded for half a second.
    #[serde(default)]
    pub disk_hangs: bool,
    /// Whether its disk keeps it from acknowledging writes: the disk is full, or has finished no write for
    /// seconds. It isn't ready then.
    #[serde(default)]
    pub disk_stalled: bool,
    /// Whether it is the primary, and has committed none of its waiting writes for seconds. It isn't ready then.
    #[serde(default)]
    pub commits_stalled: bool,
    /// The file by which it records that the group has lost acknowledged writes. An operator confirms the loss by
    /// removing the file.
    pub lost_writes: Option<String>,
    /// What a write waits for now: a majority's `memory` or `disks`; or with adaptive durability the `receipts` of one voter
    /// more, or `receipts or disks`, whichever come first.
    #[serde(default)]
    pub commits_by: String,
    /// Why a primary with adaptive durability commits by `disks` now.
    pub disks_reason: Option<String>,
    /// Committed ops that aren't on this replica's disk yet; 0 in memory mode.
    #[serde(default)]
    pub unsynced_ops: u64,
    /// Too many machines failed at once, and writes after this Unix time in milliseconds may be lost. `electrode confirm-loss`
    /// clears it.
    pub possible_loss_after_ms: Option<u64>,
    /// The op that records the group's latest such loss, confirmed or not.
    pub latest_loss_op: Option<u64>,
    /// Whether the group has started from a backup or an archive.
    #[serde(default)]
    pub restored: bool,
    /// The absent voters that a majority waits for after such a failure. `electrode confirm-loss --without` ends the wait.
    #[serde(default)]
    pub awaited_voters: Vec<u8>,

    /// Prepares that were refused since too many ops waited for the disk.
    #[serde(default)]
    pub refused_by_disk: u64,
    /// Whether it answers reads by its lease when it is primary.
    pub read_leases: bool,
    /// Whether backups with readers get leases too.
    #[serde(default)]
    pub backup_leases: bool,
    /// Whether it holds a lease now, as the primary or as a backup.
    #[serde(default)]
    pub holds_lease: bool,
    /// At the primary, the backups that writes wait for, since they hold leases.
    #[serde(default)]
    pub lease_holders: Vec<u8>,
    /// Linearizable reads that it has taken since its start.
    #[serde(default)]
    pub reads: u64,
    /// Those of them that it took under its own lease, without asking another replica.
    #[serde(default)]
    pub local_reads: u64,
    /// The latest checkpoint's op.
    pub checkpoint: u64,
    /// Entries in the log.
    pub log_entries: usize,
    /// How many bytes the state has in a checkpoint.
    #[serde(default)]
    pub state_bytes: u64,
    /// Client sessions.
    pub sessions: usize,
    /// The group; `None` before it is known.
    pub group: Option<String>,
    /// The digest of the log at `commit`. With encryption it is keyed by the first of `keys`.
    pub log_digest: String,
    /// The digest of the state machine at `commit`, keyed in the same way. With background snapshots
    /// it is empty, unless the replicas have just compared their states at that op.
    pub state_digest: String,
    /// How the replicas' states differ, if this replica has found that they do.
    pub divergence: Option<DivergenceReport>,
    /// How often it has found that since its start.
    #[serde(default)]
    pub divergences: u64,
    /// How often it has replaced its state by the majority's since its start.
    #[serde(default)]
    pub state_repairs: u64,
    /// The backup files in its state directory with states that a majority has outvoted, oldest first.
    #[serde(default)]
    pub outvoted_files: Vec<String>,
    /// Why such a file can't be written. The state isn't repaired meanwhile.
    pub outvoted_error: Option<String>,
    /// The group's cluster, if it is in one or is to join one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterReport>,
    /// Its load, and the memory and disk that it uses; `None` from releases before 0.5.0.
    pub usage: Option<UsageReport>,
    /// How much of the fast path is in use.
    pub accelerated: Accelerated,
    /// The other replicas, as seen from here.
    pub peers: Vec<PeerReport>,
    /// The kernel's counters that aren't 0: program, then reason.
    pub counters: BTreeMap<String, BTreeMap<String, u64>>,
    /// The driver's counters.
    pub driver: DriverReport,
    /// Recently refused datagrams, one readable line per reason.
    pub notices: Vec<String>,
}

impl StatusReport {
    /// Whether the replica serves: it is in contact with a quorum or its primary, has caught up, can acknowledge
    /// writes, and will keep its link. `/readyz` and `wait-normal` follow this.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.status == "normal"
            && !self.catching_up
            && !self.disk_stalled
            && !self.commits_stalled
            && !self.is_halted()
            && !self.accelerated.may_lose_link
    }

    pub(crate) fn is_halted(&self) -> bool {
        self.divergence.as_ref().is_some_and(|found| found.halted)
    }
}

/// The part of every replica before groups could change their members.
fn voter() -> String {
    "voter".to_owned()
}

/// How much of the fast path is in use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Accelerated {
    /// `off` (not wanted), `loading` (the replica serves in user space meanwhile), `attached` (the
    /// other fields say how the programs run now) or `failed` (`why` has the reason). Empty from
    /// releases before 0.2.0.
    #[serde(default)]
    pub phase: String,
    /// `native`, `generic` or `off`: how the XDP programs run.
    pub xdp: String,
    /// `tcx`, `clsact`, `native`, `generic` or `off`: how the programs for incoming packets run, at TC ingress or at XDP. Empty
    /// from releases before 0.4.0.
    #[serde(default)]
    pub ingress: String,
    /// Whether XDP programs are about to be attached, which resets the link of some network cards. The replica isn't
    /// ready until then.
    #[serde(default)]
    pub may_lose_link: bool,
    /// `tcx`, `clsact` or `off`: how the TC program runs.
    pub tc: String,
    /// The interface.
    pub interface: Option<String>,
    /// Whether the core has armed it (it is fenced while views change).
    pub armed: bool,
    /// Whether the programs run that order and acknowledge writes without user space. They pass on those
    /// of clients whose key is restricted.
    #[serde(default)]
    pub writes: bool,
    /// The same for the program that answers reads under a lease.
    #[serde(default)]
    pub reads: bool,
    /// Why it is off.
    pub why: Option<String>,
}

impl Accelerated {
    /// In one word: `tcx` or `clsact` (TC ingress), `native`, `generic`, `tc` (broadcast alone) or `off`.
    #[must_use]
    pub fn mode(&self) -> &str {
        match (self.xdp.as_str(), self.tc.as_str()) {
            (xdp @ ("native" | "generic"), _) => xdp,
            _ if matches!(&*self.ingress, "tcx" | "clsact") => &self.ingress,
            (_, "tcx" | "clsact") => "tc",
            _ => "off",
        }
    }

    /// The requests that the kernel answers alone, in words.
    #[must_use]
    pub fn whole_requests(&self) -> Option<&'static str> {
        match (self.writes, self.reads) {
            (true, true) => Some("writes and reads"),
            (true, false) => Some("writes"),
            (false, true) => Some("reads"),
            (false, false) => None,
        }
    }
}

/// A replica's load, and the memory and disk that it uses. The numbers of the store and the Redis port are
/// measured once a second, and are `None` if the replica has no store or no such port.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct UsageReport {
    /// The Redis commands that this replica received in the last second.
    pub commands_per_second: Option<u64>,
    /// The Redis requests for data that it answered in that second. Pipelined commands can share one request.
    pub requests_per_second: Option<u64>,
    /// Their mean time from arrival to reply, in microseconds; `None` if there were none.
    pub request_mean_us: Option<u64>,
    /// Connections to its Redis and Sentinel ports.
    pub clients: Option<u64>,
    /// The keys of the store, in all databases.
    pub keys: Option<u64>,
    /// The size of the data, as the limit in `data_limit_bytes` counts it. Without a limit it is their estimated memory.
    pub data_bytes: Option<u64>,
    /// The quota, or the data's share of the memory limit: the one that is closer to being reached.
    pub data_limit_bytes: Option<u64>,
    /// Whether the store refuses writes that add data, because of that limit or of `disks_full`.
    pub store_full: bool,
    /// Whether too many of the group's disks are nearly full.
    pub disks_full: bool,
    /// Whether the group follows another server, by `electrode import --follow`.
    pub following: bool,
    /// Whether the setting `read-only` is set, as after `electrode export --cut-over`.
    pub read_only: bool,
    /// The resident memory of the process.
    pub resident_bytes: Option<u64>,
    /// The group's memory limit for that process, whether it is automatic or chosen.
    pub memory_limit_bytes: Option<u64>,
    /// The memory of its machine, or the limit of its cgroup if that is less.
    pub available_bytes: Option<u64>,
    /// The cores that the process may use.
    pub cores: Option<u64>,
    /// The I/O threads of its Redis port; `None` without a port.
    pub io_threads: Option<u64>,
    /// The space that is available on the filesystem of the log; `None` in memory mode.
    pub disk_free_bytes: Option<u64>,
    /// The size of that filesystem.
    pub disk_size_bytes: Option<u64>,
    /// An archive has copied all ops that were committed here more than so many milliseconds ago. `None` if no archive has
    /// caught up since this replica started.
    pub archive_age_ms: Option<u64>,
}

impl UsageReport {
    /// Why the group refuses all writes of its clients, and how that ends.
    #[must_use]
    pub fn why_read_only(&self) -> Option<&'static str> {
        if self.following {
            Some(
                "It follows another server, as long as `electrode import --follow` runs. Finish the move with `electrode import --cut-over`, or give it up with `electrode import --stop-following`.",
            )
        } else {
            self.read_only.then_some("It is read-only, as after a cut-over to another server. `electrode config set read-only no` allows writes again.")
        }
    }
}

/// A cluster, as one of its replicas knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ClusterReport {
    /// The cluster's name.
    pub name: String,
    /// The number of the replica's group.
    pub shard: u16,
    /// Whether that group has joined, and serves its slots.
    pub joined: bool,
    /// The number of those slots.
    pub slots: usize,
    /// The move under way, in words.
    pub moving: Option<String>,
    /// At the primary: what keeps the group from joining, or from reaching another.
    pub problem: Option<String>,
    /// At the primary: how its users, functions or settings differ from those of another group.
    pub difference: Option<String>,
    /// The `shard` lines of the groups that the replica's file lacked at its start.
    #[serde(default)]
    pub unlisted: Vec<String>,
    /// The shard that orders the changes of users, functions and settings, if the cluster has a catalog of those.
    pub catalog_owner: Option<u16>,
    /// The revision of this group's copy of the catalog.
    pub catalog_revision: Option<u64>,
    /// At the primary, with a line `shards`: the number of shards that each machine has to run.
    pub shard_count: Option<u16>,
    /// With a line `shards`: the number of shards for which this machine's ports suffice.
    pub most_shards: Option<u16>,
    /// At shard 0 of a line `shards`: the first further shard that can't start, since a port of it is in use on this machine.
    pub blocked_shard: Option<u16>,
    /// The port that is in use.
    pub blocked_port: Option<u16>,
    /// At shard 0 of a line `shards`: the bytes of memory that this machine's shards may use together.
    pub machine_memory: Option<u64>,
    /// All groups. A reply to `electrode status` lacks them if they are too many.
    pub shards: Vec<ShardReport>,
}

/// A group of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ShardReport {
    /// Its number.
    pub shard: u16,
    /// The number of its slots.
    pub slots: usize,
    /// Its primary's Redis port.
    pub primary: Option<String>,
    /// `serving`, `degraded` (a replica is down), `joining` or `unreachable`.
    pub status: String,
    /// Its replicas, as in a `shard` line, for the status page. They aren't sent, so that many groups fit a datagram.
    #[doc(hidden)]
    #[serde(skip)]
    pub addresses: String,
}

/// Replicas have different state digests after the same op.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DivergenceReport {
    /// The latest op at which the digests are known to differ.
    pub op: u64,
    /// The replicas that differ from the one that reports; or that one alone, if a majority differs
    /// from it.
    pub replicas: Vec<u8>,
    /// Whether a majority is known to agree there. Then the listed replicas fetch its state.
    pub majority: bool,
    /// Whether the digests rule out a majority. The replica then serves no client.
    #[serde(default)]
    pub halted: bool,
}

/// Another replica, as seen from the one that reports.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PeerReport {
    /// Its index.
    pub index: u8,
    /// Its address.
    pub address: String,
    /// `voter`, `learner` or `former` (removed).
    #[serde(default = "voter")]
    pub standing: String,
    /// Milliseconds since its last message; `None` if there was none.
    pub heard_ms: Option<u64>,
    /// The highest op that it acknowledged in this view.
    pub acked: u64,
    /// Whether long messages go to it on a TCP stream. The first such message opens one.
    #[serde(default)]
    pub stream_open: bool,
    /// Why there is no stream, although one was needed.
    pub stream_error: Option<String>,
}

/// The driver's counters since the start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DriverReport {
    /// Datagrams received.
    pub packets_in: u64,
    /// Datagrams sent.
    pub packets_out: u64,
    /// Prepares read from the eBPF ring buffer.
    pub stored: u64,
    /// Messages broadcast by the TC program.
    pub broadcasts: u64,
    /// Broadcasts that fell back to unicast despite the fast path: too long, or no carrier.
    pub broadcasts_plain: u64,
    /// Client requests received.
    pub requests: u64,
    /// Replies sent.
    pub replies: u64,
    /// Address-validation challenges sent to clients.
    #[serde(default)]
    pub challenges: u64,
    /// Writes to the log on disk.
    pub disk_writes: u64,
    /// Fsyncs of the log; concurrent writes share one.
    pub disk_syncs: u64,
    /// System calls of the driver's thread.
    pub syscalls: u64,
    /// Event-loop iterations.
    pub turns: u64,
    /// Datagrams that were refused, by reason, and those that couldn't be sent.
    pub dropped: BTreeMap<String, u64>,
    /// Fragmentation counters that aren't 0.
    #[serde(default)]
    pub parts: BTreeMap<String, u64>,
    /// The streams' counters that aren't 0.
    #[serde(default)]
    pub streams: BTreeMap<String, u64>,
}

impl StatusReport {
    /// Index and address of each member, in order, and whether it votes.
    #[doc(hidden)]
    #[must_use]
    pub fn members(&self) -> Vec<(usize, SocketAddr, bool)> {
        let peers = self
            .peers
            .iter()
            .map(|it| (it.index, &it.address, &it.standing));
        let all = peers.chain([(self.index, &self.address, &self.standing)]);
        let members = all.filter(|(_, _, standing)| *standing != "former");
        let members = members.filter_map(|(index, address, standing)| {
            Some((index.into(), address.parse().ok()?, standing == "voter"))
        });
        let mut members: Vec<(usize, SocketAddr, bool)> = members.collect();
        members.sort_unstable();
        members
    }

    /// The report as JSON that fits one datagram. If it is too long, the cluster's groups go first, then
    /// the notices, then the kernel's counters, then the directory of the outvoted files.
    #[doc(hidden)]
    #[must_use]
    pub fn into_datagram(mut self) -> Vec<u8> {
        let shorter: [fn(&mut StatusReport); 6] = [
            |_| {},
            |report| report.cluster.iter_mut().for_each(|it| it.shards.clear()),
            |report| report.cluster.iter_mut().for_each(|it| it.unlisted.clear()),
            |report| report.notices.clear(),
            |report| report.counters.clear(),
            |report| {
                for file in &mut report.outvoted_files {
                    file.drain(..file.rfind('/').map_or(0, |slash| slash + 1));
                }
            },
        ];
        for shorten in shorter {
            shorten(&mut self);
            let body = serde_json::to_vec(&self).unwrap_or_default();
            if body.len() <= MAX_REPORT_BYTES {
                return body;
            }
        }
        Vec::new()
    }
}

/// A struct expression for the reports, which other crates can't write since they are
/// `#[non_exhaustive]`. The other fields are those after `..`, or the default ones.
#[macro_export]
macro_rules! report {
    ($type:ident { $($field:ident $(: $value:expr)?,)* $(..$base:expr)? }) => {{
        let mut report = $crate::report!(@ $type::default() $(, $base)?);
        $(report.$field = $crate::report!(@ $field $(, $value)?);)*
        report
    }};
    (@ $default:expr) => { $default };
    (@ $default:expr, $given:expr) => { $given };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_is_read_back() {
        let report = StatusReport {
            index: 2,
            notices: vec!["x".into()],
            ..StatusReport::default()
        };
        let body = report.clone().into_datagram();
        assert_eq!(
            serde_json::from_slice::<StatusReport>(&body).unwrap(),
            report
        );
    }

    #[test]
    fn a_long_report_loses_its_notices_first() {
        let report = StatusReport {
            notices: vec!["x".repeat(9000)],
            ..StatusReport::default()
        };
        let body = report.into_datagram();
        assert!(body.len() <= MAX_REPORT_BYTES);
        assert!(
            serde_json::from_slice::<StatusReport>(&body)
                .unwrap()
                .notices
                .is_empty()
        );
    }

    #[test]
    fn the_mode_names_what_counts_most() {
        let mode = |xdp: &str, tc: &str| {
            Accelerated {
                xdp: xdp.into(),
                tc: tc.into(),
                ..Accelerated::default()
            }
            .mode()
            .to_owned()
        };
        assert_eq!(mode("native", "tcx"), "native");
        assert_eq!(mode("off", "clsact"), "tc");
        assert_eq!(mode("off", "off"), "off");
    }
}

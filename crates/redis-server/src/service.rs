//! What all connections of a replica share: users, settings, the hub and counters.

mod info;
mod metrics;
mod nodes;
mod roles;
mod statistics;
mod topology;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::Duration;

use electrode_store::batch::DATABASES;
use electrode_store::kv::MAX_REDIS_VALUE_BYTES;
use electrode_vr::Time;

use crate::clients::{Clients, Identity};
use crate::cluster::Plan;
use crate::connection::{AclLog, Connection};
use crate::followers::Followers;
use crate::op_size::OpSize;
use crate::pubsub::Channels;
use crate::pubsub::Hub;
use crate::request::RequestPool;
use crate::room::Room;
use electrode_redis_machine::Machine;
use electrode_redis_machine::acl::Users;
use electrode_redis_machine::settings::ports::Ports;
use electrode_redis_machine::settings::{
    EVENTS, Given, OLD_SCRIPT_LIMIT, SCRIPT_LIMIT, SETTINGS, default_of, shown,
};

pub(crate) use metrics::Metric;
pub(crate) use nodes::{Listed, NOT_JOINED, shard_id};
pub(crate) use statistics::{SLOW_AFTER, SLOW_KEPT, Statistics};
pub(crate) use topology::{Node, Role, Topology};

/// Most bytes of all connections' long commands, transactions and unread input together.
const INPUT_BYTES: usize = 1 << 30;

/// Most bytes of the messages that wait for subscribers, with the names that they listen to.
const MAIL_BYTES: usize = 256 << 20;

/// Under a memory limit, long commands and replies get [`electrode_store::Kv::bytes_for_clients`]. Messages, short
/// replies that aren't read, and the table of cached keys each get one part in so many of that.
const MAIL_SHARE: usize = 2;
const UNREAD_SHARE: usize = 2;
const TRACKING_SHARE: usize = 8;

/// Followers' buffers may take one part in so many before those are shared out.
const FOLLOWERS_SHARE: usize = 2;

/// The files of a replica that concern the group's settings.
pub trait Files: std::fmt::Debug {
    /// Reads the users file; `None` if the replica has none.
    ///
    /// # Errors
    /// What is wrong with it, and where.
    fn read_users(&self) -> Result<Option<Users>, String>;
    /// Reads the number of the line `shards`, if there is a valid one.
    fn read_shards(&self) -> Option<u16> {
        None
    }
    /// When the file with that line was last written, in milliseconds since 1970.
    fn shards_edited(&self) -> Option<u64> {
        None
    }
    /// Keeps these values for [`Settings::settled`] at the next start. It must not wait for a disk.
    fn settle(&self, given: &Given);
}

/// The settings of the server.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The users of this replica's file. They apply until the group's state has users.
    pub users: Users,
    /// Whether only loopback clients may be the user `default` while that has no password, as in Redis's protected mode.
    pub is_protected: bool,
    /// Whether there is a port for clients. Without one the server only reports flags, and evicts.
    pub has_port: bool,
    /// The values of the flags, and the digest of the users file if there is one.
    pub given: Given,
    /// Those that [`Files::settle`] was last given. What differs from them is a request for a change.
    pub settled: Option<Given>,
    /// This replica's files.
    pub files: Option<Rc<dyn Files>>,
    /// Most connections at a time.
    pub connections: usize,
    /// The number of I/O threads.
    pub io_threads: usize,
    /// Whether the group keeps its state on disk.
    pub on_disk: bool,
    /// Whether writes may be acknowledged before they are synced (adaptive durability).
    pub syncs_late: bool,
    /// How long a command waits for the group. It has to outlast a failover.
    pub timeout: Duration,
    /// The name that SENTINEL MASTERS gives the group.
    pub master_name: String,
    /// The TCP port, for INFO.
    pub port: u16,
    /// What this replica announces to the others.
    pub ports: Option<Ports>,
    /// Whether all clients reach it by the announced host. Otherwise it listens on all its addresses.
    pub has_one_host: bool,
    /// The users of the Sentinel port: `default`, with or without a password.
    pub sentinel_users: Users,
    /// The cluster in the configuration.
    pub cluster: Option<Plan>,
    /// The configuration file. In a cluster it has the other groups' addresses, and is read again when it changes.
    pub config_file: Option<PathBuf>,
    /// The group's number and its machine's state directory, if that file has a line `shards`.
    pub shard_of_file: Option<(u16, PathBuf)>,
    /// The size of the batches in which keys move to another group, in bytes.
    pub batch_bytes: usize,
}

impl Settings {
    pub(crate) fn timeout_ns(&self) -> u64 {
        u64::try_from(self.timeout.as_nanos()).unwrap_or(u64::MAX)
    }
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            users: Users::default(),
            // Redis's default, and some for the operator.
            connections: 10_100,
            io_threads: 0,
            on_disk: false,
            syncs_late: false,
            is_protected: true,
            has_port: true,
            given: Given::new(),
            settled: None,
            files: None,
            timeout: Duration::from_secs(5),
            master_name: "mymaster".into(),
            port: 6379,
            ports: None,
            has_one_host: false,
            sentinel_users: Users::default(),
            cluster: None,
            config_file: None,
            shard_of_file: None,
            batch_bytes: 256 << 10,
        }
    }
}

/// What the connections of one replica share.
#[derive(Debug)]
pub(crate) struct Service {
    pub(crate) settings: Settings,
    pub(crate) machine: Machine,
    /// The users in effect: the group's, or else those of this replica's file.
    pub(crate) users: Users,
    pub(crate) topology: Topology,
    /// The cluster in the configuration, as it was last read.
    pub(crate) plan: Option<Plan>,
    /// Whether that or the state has one.
    pub(crate) is_in_cluster: bool,
    /// The users that ACL LOAD has just read, for the server to take.
    pub(crate) loaded: Option<Users>,
    /// The group's feature level, if this replica is normal.
    pub(crate) level: Option<u32>,
    /// Whether this replica may lack a change of the settings that has been acknowledged.
    pub(crate) may_lag: bool,
    /// Whether the store has reached a read index since the process started. Until then it may be replaying its log.
    pub(crate) has_caught_up: bool,
    /// When the last probe was sent that has found the users in effect to be the group's.
    pub(crate) users_confirmed: Option<Time>,
    /// Such a probe is needed from this time or later.
    pub(crate) probe_wanted: Option<Time>,
    pub(crate) hub: Hub,
    /// For input.
    pub(crate) room: Arc<Room>,
    /// For short replies that a full socket doesn't take.
    pub(crate) unread: Arc<Room>,
    /// For the keys of blocked commands. It is as large.
    pub(crate) blocked: Arc<Room>,
    /// The size of ops with long values that the link carries in time, in bytes.
    pub(crate) bulk_bytes: usize,
    pub(crate) op_size: OpSize,
    pub(crate) statistics: Statistics,
    pub(crate) acl_log: AclLog,
    pub(crate) requests: RequestPool,
    /// The clients that have sent MONITOR.
    pub(crate) monitors: BTreeSet<u64>,
    /// The time of the event loop.
    pub(crate) now: Time,
    /// The nanoseconds by which the operator has raised the limit of scripts. Any write may wait behind one.
    pub(crate) longer_scripts: u64,
    /// The number of voters.
    pub(crate) replicas: usize,
    pub(crate) started: Option<Time>,
    /// The end of the drain, once the replica stops.
    pub(crate) drains_until: Option<Time>,
    /// The snapshots that were sent lately. Those under way are alive.
    pub(crate) transfers: Vec<Weak<()>>,
    pub(crate) followers: Followers,
}

impl Service {
    /// `name` is a random number.
    pub(crate) fn new(settings: Settings, machine: Machine, name: u64) -> Service {
        let clients = Clients::new(Room::new(MAIL_BYTES));
        let hub = Hub {
            channels: Channels::counting(machine.audience().clone()),
            ..Hub::new(name, &settings.master_name, clients)
        };
        if settings.has_port {
            machine.store_mut().want(hub.wanted());
        }
        crate::cluster::Plan::give(settings.cluster.as_ref(), &machine);
        Service {
            users: settings.users.clone(),

            topology: Topology::default(),
            plan: settings.cluster.clone(),
            is_in_cluster: settings.cluster.is_some(),
            loaded: None,
            level: None,
            may_lag: false,
            has_caught_up: false,
            users_confirmed: None,
            probe_wanted: None,
            settings,
            machine,
            hub,
            room: Room::new(INPUT_BYTES),
            unread: Room::new(usize::MAX),
            blocked: Room::new(usize::MAX),
            statistics: Statistics::new(),
            acl_log: AclLog::default(),
            requests: RequestPool::default(),
            bulk_bytes: crate::group::GATHERED_BYTES,
            op_size: OpSize::default(),
            monitors: BTreeSet::new(),
            now: Time(0),
            longer_scripts: 0,
            replicas: 1,
            started: None,
            drains_until: None,
            transfers: Vec::new(),
            followers: Followers::default(),
        }
    }

    /// Gives clients' buffers what the memory limit and the data leave for them.
    pub(crate) fn follow_memory(&mut self) {
        let bytes = (self.machine.store().bytes_for_clients()).unwrap_or(usize::MAX);
        self.followers.resize(bytes / FOLLOWERS_SHARE);
        let bytes = bytes - self.followers.used_bytes().min(bytes / FOLLOWERS_SHARE);
        self.room.resize(INPUT_BYTES.min(bytes));
        self.unread.resize(bytes / UNREAD_SHARE);
        self.blocked.resize(bytes / UNREAD_SHARE);
        (self.hub.clients.room).resize(MAIL_BYTES.min(bytes / MAIL_SHARE));
        self.hub.tracking.limit = Some(bytes / TRACKING_SHARE);
    }

    /// A connection that begins, with the client's address and this replica's. `None`: there are too
    /// many already.
    pub(crate) fn connect(
        &mut self,
        id: u64,
        [peer, local]: [SocketAddr; 2],
        is_sentinel: bool,
    ) -> Option<Connection> {
        self.statistics.connections += 1;
        if !self.has_room_for(is_sentinel) {
            self.statistics.refused += 1;
            return None;
        }
        let client = Identity {
            id,
            peer,
            local,
            is_sentinel,
        };
        self.hub.clients.insert(client, self.now);
        Some(Connection::new(self, client))
    }

    /// The Sentinel port gets at most half of the connections, so that it can't lock the others out.
    fn has_room_for(&self, is_sentinel: bool) -> bool {
        let (clients, most) = (&self.hub.clients, self.settings.connections);
        let half = most.div_ceil(2);
        let sentinels = || {
            clients
                .values()
                .filter(|it| it.identity.is_sentinel)
                .count()
        };
        clients.len() < most && (!is_sentinel || clients.len() < half || sentinels() < half)
    }

    /// The users of this client's port.
    pub(crate) fn users_of(&self, client: &Identity) -> &Users {
        match client.is_sentinel {
            true => &self.settings.sentinel_users,
            false => &self.users,
        }
    }

    /// Whether the user `default` has no password, and this client may not be that user.
    pub(crate) fn denies(&self, client: &Identity) -> bool {
        self.settings.is_protected
            && !client.is_sentinel
            && !client.peer.ip().to_canonical().is_loopback()
            && self.users.initial().is_some()
    }

    /// Whether the users in effect may be outdated, and the group is likely to answer a probe soon.
    pub(crate) fn doubts_users(&self) -> bool {
        self.may_lag || self.level.is_none() && !self.is_out_of_service()
    }

    /// Whether its slot map may be from long before a restart. A replica that has no group yet has no later one.
    pub(crate) fn doubts_slots(&self) -> bool {
        self.is_in_cluster && !self.has_caught_up && self.topology.group != 0
    }

    /// Whether the replica stops, and so takes no further command.
    pub(crate) fn is_draining(&self) -> bool {
        self.drains_until.is_some()
    }

    /// Asks for a probe that is sent at this time or later.
    pub(crate) fn want_probe(&mut self, from: Time) {
        self.probe_wanted = self.probe_wanted.max(Some(from));
    }

    /// So many twentieths of a command's timeout, in nanoseconds.
    pub(crate) fn span(&self, twentieths: u64) -> u64 {
        self.settings.timeout_ns() / 20 * twentieths
    }

    /// How many databases clients have.
    pub(crate) fn databases(&self) -> u8 {
        if self.machine.store().cluster().is_some() {
            1
        } else {
            DATABASES
        }
    }

    /// The mode of a client's port, for INFO and HELLO.
    pub(crate) fn mode(&self, client: Option<&Identity>) -> &'static str {
        match client {
            Some(client) if client.is_sentinel => "sentinel",
            _ if self.is_in_cluster => "cluster",
            _ => "standalone",
        }
    }

    /// How many backups have an op before it is answered.
    pub(crate) fn backups(&self) -> i64 {
        i64::try_from(self.replicas / 2).unwrap_or(i64::MAX)
    }

    /// The settings of Redis that mean something here, with their values.
    pub(crate) fn configuration(&self) -> Vec<(&'static str, String)> {
        let on_disk = if self.settings.on_disk { "yes" } else { "no" };
        let statistics = &self.statistics;
        let mut all = vec![
            (
                "appendfsync",
                if self.settings.syncs_late {
                    "everysec"
                } else {
                    "always"
                }
                .to_owned(),
            ),
            ("appendonly", on_disk.to_owned()),
            (
                "cluster-enabled",
                if self.is_in_cluster { "yes" } else { "no" }.to_owned(),
            ),
            ("databases", self.databases().to_string()),
            ("latency-monitor-threshold", "0".to_owned()),
            ("maxclients", self.settings.connections.to_string()),
            ("port", self.settings.port.to_string()),
            (
                "protected-mode",
                if self.settings.is_protected {
                    "yes"
                } else {
                    "no"
                }
                .to_owned(),
            ),
            ("proto-max-bulk-len", MAX_REDIS_VALUE_BYTES.to_string()),
            // Backups forward writes. StackExchange.Redis would otherwise refuse to send them one.
            ("replica-read-only", "no".to_owned()),
            ("slave-read-only", "no".to_owned()),
            ("save", String::new()),
            (OLD_SCRIPT_LIMIT, self.setting(SCRIPT_LIMIT)),
        ];
        all.extend(SLOW_AFTER.map(|name| (name, statistics.slow_after.to_string())));
        all.extend(SLOW_KEPT.map(|name| (name, statistics.slow_kept.to_string())));
        // `valkey-cli --cluster reshard` ends without it.
        all.extend((self.is_in_cluster).then(|| ("cluster-databases", "1".to_owned())));
        all.extend(SETTINGS.iter().map(|it| (it.name, self.setting(it.name))));
        all.sort();
        all
    }

    /// The value of one of the group's settings.
    pub(crate) fn setting(&self, name: &str) -> String {
        let stored = shown(&self.machine.store(), name);
        let first = || self.machine.first_settings().remove(name);
        let default = || match name {
            EVENTS => self.hub.notify.clone(),
            _ => default_of(name).unwrap_or_default().into(),
        };
        stored.or_else(first).unwrap_or_else(default)
    }

    /// The quota in bytes; 0: there is none.
    pub(crate) fn quota(&self) -> u64 {
        self.machine.store().quota().unwrap_or(0)
    }
}

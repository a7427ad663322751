//! What all connections of a replica share: users, settings, the hub and counters.

mod info;
mod statistics;

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::Duration;

use electrode_store::batch::DATABASES;
use electrode_store::kv::MAX_REDIS_VALUE_BYTES;
use electrode_vr::Time;

use crate::clients::{Client, Post};
use crate::connection::Connection;
use crate::pubsub::{Clients, Hub};
use crate::room::Room;
use electrode_redis_machine::Machine;
use electrode_redis_machine::acl::Users;

pub(crate) use statistics::Statistics;

/// Most bytes of all connections' long commands, transactions and unread input together.
const INPUT_BYTES: usize = 1 << 30;

/// Most bytes of the messages that wait for subscribers, with the names that they listen to.
const MAIL_BYTES: usize = 256 << 20;

/// The settings of the front.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The users.
    pub users: Users,
    /// Most connections at a time.
    pub connections: usize,
    /// Whether the group keeps its state on disk.
    pub on_disk: bool,
    /// The store's quota in bytes; 0: it has none.
    pub quota: u64,
    /// How long a command waits for the group. It has to outlast a failover.
    pub timeout: Duration,
    /// The name that SENTINEL MASTERS gives the group.
    pub master_name: String,
    /// The TCP port, for INFO.
    pub port: u16,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            users: Users::default(),
            // Redis's default, and some for the operator.
            connections: 10_100,
            on_disk: false,
            quota: 0,
            timeout: Duration::from_secs(5),
            master_name: "mymaster".into(),
            port: 6379,
        }
    }
}

/// What the connections of one replica share.
#[derive(Debug)]
pub(crate) struct Service {
    pub(crate) settings: Settings,
    pub(crate) machine: Machine,
    pub(crate) hub: RefCell<Hub>,
    pub(crate) post: Rc<Post>,
    /// For input.
    pub(crate) room: Arc<Room>,
    pub(crate) statistics: RefCell<Statistics>,
    /// The clients that have sent MONITOR.
    pub(crate) monitors: RefCell<Clients>,
    /// The time of the event loop.
    pub(crate) now: Cell<Time>,
    /// The number of voters.
    pub(crate) replicas: Cell<usize>,
    pub(crate) started: Cell<Option<Time>>,
    /// The snapshots that were sent lately. Those under way are alive.
    pub(crate) transfers: RefCell<Vec<Weak<()>>>,
}

impl Service {
    /// `name` is a random number.
    pub(crate) fn new(settings: Settings, machine: Machine, name: u64) -> Rc<Service> {
        let hub = Hub::new(name, &settings.master_name);
        machine.store_mut().want(hub.wanted());
        Rc::new(Service {
            settings,
            machine,
            hub: RefCell::new(hub),
            post: Rc::new(Post {
                room: Room::new(MAIL_BYTES),
                rung: RefCell::default(),
            }),
            room: Room::new(INPUT_BYTES),
            statistics: RefCell::default(),
            monitors: RefCell::default(),
            now: Cell::default(),
            replicas: Cell::new(1),
            started: Cell::new(None),
            transfers: RefCell::default(),
        })
    }

    /// A connection that begins, with the client's address and this replica's. `None`: there are too
    /// many already.
    pub(crate) fn connect(
        self: &Rc<Service>,
        id: u64,
        addresses: [SocketAddr; 2],
    ) -> Option<Connection> {
        let mut statistics = self.statistics.borrow_mut();
        statistics.connections += 1;
        if self.hub.borrow().clients.len() >= self.settings.connections {
            statistics.refused += 1;
            return None;
        }
        let client = Rc::new(Client::new(id, addresses, self.now.get(), &self.post));
        self.hub.borrow_mut().clients.insert(id, Rc::clone(&client));
        Some(Connection::new(Rc::clone(self), client))
    }

    /// How many backups have an op before it is answered.
    pub(crate) fn backups(&self) -> i64 {
        i64::try_from(self.replicas.get() / 2).unwrap_or(i64::MAX)
    }

    /// The settings of Redis that mean something here, with their values.
    pub(crate) fn configuration(&self) -> Vec<(&'static str, String)> {
        let on_disk = if self.settings.on_disk { "yes" } else { "no" };
        let statistics = self.statistics.borrow();
        vec![
            ("appendfsync", "always".to_owned()),
            ("appendonly", on_disk.to_owned()),
            ("cluster-enabled", "no".to_owned()),
            ("databases", DATABASES.to_string()),
            ("latency-monitor-threshold", "0".to_owned()),
            ("maxclients", self.settings.connections.to_string()),
            ("maxmemory", self.settings.quota.to_string()),
            (
                "maxmemory-policy",
                self.machine.store().policy().to_string(),
            ),
            ("notify-keyspace-events", self.hub.borrow().notify.clone()),
            ("port", self.settings.port.to_string()),
            ("proto-max-bulk-len", MAX_REDIS_VALUE_BYTES.to_string()),
            ("save", String::new()),
            ("slowlog-log-slower-than", statistics.slow_after.to_string()),
            ("slowlog-max-len", statistics.slow_kept.to_string()),
            ("timeout", "0".to_owned()),
        ]
    }
}

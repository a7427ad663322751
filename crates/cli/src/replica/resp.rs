//! `--resp`: Redis's protocol in the replica's event loop.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::net::SocketAddr;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use electrode::{Config, without_signals};
use electrode_redis_machine::acl::Users;
use electrode_redis_machine::settings::{self, Given, SETTINGS, SHARDS, USERS_FILE};
use electrode_redis_machine::time_slice::TimeSlice;
use electrode_redis_server::net::linux::{Defragmenter, Sockets};
use electrode_redis_server::net::tls::Tls;
use electrode_redis_server::{Addresses, Files, Machine, RedisServer, Settings};
use electrode_replica::key_files::read_client_keys;
use electrode_replica::{
    ClusterReport, EventFlags, Interest, Local, LocalClient, Metric, RedisPort,
};
use electrode_store::cluster::Shard;
use electrode_store::settings::MEMORY_LIMIT;
use electrode_vr::{CoreMachine as _, Time};
use rustix::time::{ClockId, clock_gettime};

use super::Replica;
use super::app::App;
use super::credentials::{self, CLIENT_KEYS, TLS, USERS, named_or_secret};
use super::flags::{Flags, Quota, Writer};
use super::pools::Pools;
use super::reload::Reloads;
use super::reserve::Reserve;
use super::resources::{Needs, Resources};
use super::{sentinel, shards};
use crate::cluster::shard_count;
use crate::users::{read_users, read_users_again};

/// The Redis server as the command line describes it. Without `--resp` it has no port, and only reports
/// the flags and evicts.
pub(super) struct ServerOptions {
    index: u8,
    addresses: Option<Addresses>,
    users_file: Option<PathBuf>,
    tls: Option<Tls>,
    settings: Settings,
    state_dir: PathBuf,
    /// The quota that applies until the state has settings.
    pub(super) first: Quota,
    /// The names of the credentials in use.
    credentials: BTreeSet<String>,
    /// With a line `shards`, the most for which the ports suffice.
    most_shards: Option<u16>,
    /// At shard 0, what further shards need.
    needs: Option<Needs>,
}

/// The users file, and the record of the flags.
#[derive(Debug)]
struct OwnFiles {
    users: Option<PathBuf>,
    flags: Writer,
    /// With a line `shards`, its file and the highest valid number.
    shards: Option<(PathBuf, u16)>,
}

impl Files for OwnFiles {
    fn read_users(&self) -> Result<Option<Users>, String> {
        let users = self.users.as_deref().map(read_users).transpose();
        Ok(users.map_err(|error| format!("{error:#}"))?.flatten())
    }

    fn read_shards(&self) -> Option<u16> {
        let (file, most) = self.shards.as_ref()?;
        shard_count(&Config::load(file).ok()?).filter(|count| count <= most)
    }

    fn shards_edited(&self) -> Option<u64> {
        // The Nix store and some deployment tools reset the time of modification.
        let file = std::fs::metadata(&self.shards.as_ref()?.0).ok()?;
        u64::try_from(file.ctime() * 1000 + file.ctime_nsec() / 1_000_000).ok()
    }

    fn settle(&self, given: &Given) {
        self.flags.write(given);
    }
}

/// A backup's Redis server is a client of the primary like others: it needs a key that may do everything.
fn check_key(arguments: &Replica) -> anyhow::Result<()> {
    let Some(file) = named_or_secret(&arguments.client_keys, CLIENT_KEYS) else {
        return Ok(());
    };
    let name = file.display();
    let keys = read_client_keys(&file).with_context(|| format!("the client keys file {name}"))?;
    if keys.unrestricted().is_none() && !keys.anyone {
        bail!("--resp needs an unrestricted client key, and {name} has none");
    }
    Ok(())
}

/// The certificate, if connections are to be encrypted.
fn tls(arguments: &Replica) -> anyhow::Result<Option<Tls>> {
    let Some(file) = named_or_secret(&arguments.resp_tls, TLS) else {
        if arguments.resp_tls_clients.is_some() {
            bail!("--resp-tls-clients is given, but no --resp-tls");
        }
        return Ok(None);
    };
    let tls = Tls::load(file, arguments.resp_tls_clients.clone());
    Ok(Some(tls.context("the certificate for --resp")?))
}

impl ServerOptions {
    /// `None` if the replica doesn't run the store.
    pub(super) fn new(arguments: &Replica) -> anyhow::Result<Option<ServerOptions>> {
        for (option, given) in [
            ("--resp-users", arguments.resp_users.is_some()),
            ("--resp-master-name", arguments.resp_master_name.is_some()),
            ("--resp-roles", arguments.resp_roles),
            ("--resp-announce", arguments.resp_announce.is_some()),
            ("--resp-sentinel", arguments.resp_sentinel.is_some()),
            ("--io-threads", arguments.io_threads.is_some()),
            ("--resp-tls", arguments.resp_tls.is_some()),
            ("--resp-tls-clients", arguments.resp_tls_clients.is_some()),
        ] {
            if given && arguments.resp.is_none() {
                bail!("{option} is given, but no --resp");
            }
        }
        let addresses = sentinel::addresses(arguments)?;
        match (arguments.app, arguments.resp) {
            (App::Kv, _) => {}
            (_, Some(_)) => bail!("--resp needs --app kv"),
            (_, None) => return Ok(None),
        }
        let (quota, state_dir) = (arguments.quota(), arguments.state_dir());
        let recorded = Flags::read(&state_dir)?;
        (recorded.iter()).try_for_each(|flags| flags.check(quota, &state_dir))?;
        let first = recorded.as_ref().map_or(quota, |flags| flags.first);
        let before = recorded.as_ref().map(|flags| flags.credentials.clone());
        let credentials = credentials::in_use(arguments, &before.unwrap_or_default())?;
        let defaults = Settings::default();
        let settings = Settings {
            given: settings::given(quota.bytes(), quota.policy, arguments.other_flags()),
            settled: recorded.map(|flags| flags.last),
            // A client's certificate is a secret too.
            is_protected: !arguments.insecure && arguments.resp_tls_clients.is_none(),
            on_disk: arguments.durability != super::Mode::Memory,
            syncs_late: arguments.durability == super::Mode::Adaptive,
            timeout: defaults.timeout * arguments.timeout_factor.into(),
            master_name: (arguments.resp_master_name.clone())
                .unwrap_or(defaults.master_name.clone()),
            sentinel_users: sentinel::users(arguments)?,
            ..defaults
        };
        let mut options = ServerOptions {
            index: arguments.index,
            addresses,
            users_file: None,
            tls: None,
            settings,
            state_dir,
            first,
            credentials,
            most_shards: None,
            needs: None,
        };
        if options.addresses.is_some() {
            options.users_file =
                (arguments.resp_users.clone()).or_else(|| credentials::file(USERS));
            options.read_users()?;
            check_key(arguments)?;
            options.tls = tls(arguments)?;
        }
        Ok(Some(options))
    }

    /// Takes the users that apply until the group's are known. A file that is gone requests no change of those.
    fn read_users(&mut self) -> anyhow::Result<()> {
        let settings = &mut self.settings;
        let last = (settings.settled.as_ref()).and_then(|last| last.get(USERS_FILE));
        let read = |file: &PathBuf| read_users_again(file, last.map(String::as_str));
        if let Some(users) = self.users_file.as_ref().map(read).transpose()?.flatten() {
            (settings.given).insert(USERS_FILE.into(), users.digest().to_string());
            settings.users = users;
        } else if last.is_some_and(|digest| *digest != Users::default().digest().to_string()) {
            tracing::warn!(
                "this replica had a users file, and has none now: only the users that the group has stored can log in"
            );
            settings.users = Users::nobody();
        }
        Ok(())
    }

    /// The same for a group of this cluster, if the configuration file has one. Its clients need the roles.
    pub(super) fn in_cluster(
        mut self,
        arguments: &Replica,
        config: &Config,
        file: PathBuf,
    ) -> ServerOptions {
        let cluster = config.cluster.as_ref();
        self.settings.io_threads = (arguments.io_threads)
            .map_or(0, |threads| threads.count(shard_count(config).unwrap_or(1)));
        self.most_shards = shards::most(arguments, config);
        let counts = shard_count(config).zip(self.most_shards);
        self.needs = counts.and_then(|(first, most)| Needs::of(arguments, first..most));
        (self.settings.cluster, self.settings.config_file) = (cluster.map(Into::into), Some(file));
        self.settings.shard_of_file = arguments
            .shard
            .map(|shard| (shard, shards::machine_of(arguments)));
        (self.addresses.iter_mut()).for_each(|it| it.has_roles |= cluster.is_some());
        self
    }

    /// Listens, for the replica with this address and this store.
    pub(super) fn start(
        mut self,
        replica: SocketAddr,
        machine: Machine,
        reloads: Reloads,
    ) -> anyhow::Result<Port> {
        let (given, settled) = (&self.settings.given, self.settings.settled.as_ref());
        for setting in SETTINGS {
            if let (Some(flag), Some(settled)) = (setting.flag, settled)
                && given.get(setting.name) != settled.get(setting.name)
            {
                tracing::info!(
                    "{flag} has changed since the last start. The log is executed as it was written; the group gets the \
                     new value afterwards, once every replica runs a release that knows it"
                );
            }
        }
        let files = OwnFiles {
            shards: self.settings.config_file.clone().zip(self.most_shards),
            users: self.users_file,
            flags: Writer::start(self.state_dir, self.first, self.credentials)?,
        };
        self.settings.given.extend(
            files
                .read_shards()
                .map(|count| (SHARDS.into(), count.to_string())),
        );
        self.settings.files = Some(Rc::new(files));
        machine.set_thread_clock(|| {
            Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
        });
        machine.set_resident(electrode_os::process::resident_bytes);
        #[cfg(feature = "mimalloc")]
        machine.set_release(super::allocator::release_at_once);
        machine.time_slice().set_clock(TimeSlice::real_time);
        let encrypted = self.tls.is_some();
        let reported = Reported {
            configured: (self.settings.cluster.as_ref()).map(|it| (it.name.clone(), it.shard)),
            listed: (self.settings.cluster.iter())
                .flat_map(|it| it.others.keys().copied())
                .collect(),
            most_shards: self.most_shards,
            resources: (self.needs.map(|needs| needs.watch(replica))).transpose()?,
            version: None,
        };
        let mut sockets = without_signals(|| {
            Sockets::listen(
                self.addresses.as_mut(),
                replica,
                &mut self.settings,
                self.tls,
            )
        })??;
        sockets.number_clients(self.index);
        if let Some(addresses) = self.addresses {
            tracing::info!(encrypted, "serving Redis clients at {}", addresses.data);
            if let Some(address) = addresses.sentinel {
                tracing::info!(encrypted, "serving Sentinel clients at {address}");
            }
        }
        // A replica that is killed while it loads its state never sees the stored limit.
        let (mut reserve, flag) = (Reserve::default(), self.settings.given.get(MEMORY_LIMIT));
        reserve.check(flag.and_then(|bytes| bytes.parse().ok()).unwrap_or(0));
        let entropy = [0_u8, 1, 2].map(|number| RandomState::new().hash_one(number));
        let io_threads = self.settings.io_threads;
        let server = RedisServer::new(self.settings, machine.clone(), entropy);
        without_signals(|| sockets.start_threads(io_threads, server.room_of_sockets()))?.map_err(
            |error| anyhow!("can't have {io_threads} I/O threads: {error}; lower --io-threads"),
        )?;
        if io_threads > 0 {
            tracing::info!("I/O threads for Redis clients under a heavy load: {io_threads}");
        }
        Ok(Port {
            server,
            sockets,
            machine,
            defragmenter: Defragmenter::default(),
            pools: Pools::default(),
            reserve,
            reloads,
            reported,
        })
    }
}

/// The Redis server with what the process gives it: sockets, reloads, and the upkeep of its memory.
pub(super) struct Port {
    server: RedisServer,
    sockets: Sockets,
    machine: Machine,
    defragmenter: Defragmenter,
    pools: Pools,
    reserve: Reserve,
    reloads: Reloads,
    reported: Reported,
}

/// What the report of the cluster is made from.
struct Reported {
    /// The name and the number in the configuration, until the state has some.
    configured: Option<(String, Shard)>,
    /// The other shards in it.
    listed: BTreeSet<Shard>,
    most_shards: Option<u16>,
    resources: Option<Resources>,
    /// The versions of the cluster's state and of the settings.
    version: Option<(u64, Option<u64>)>,
}

impl AsFd for Port {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.sockets.as_fd()
    }
}

impl LocalClient for Port {
    fn poll(&mut self, mut replica: Local<'_>) -> Interest {
        if self.reloads.take() {
            self.server.reload();
        }
        #[cfg(feature = "mimalloc")]
        super::allocator::release_pages(replica.clock);
        self.pools.poll(&mut self.server, (replica.clock)());
        let interest = self.server.poll(&mut replica, &mut self.sockets);
        self.defragmenter
            .poll(&self.machine, replica.envelope.sender, replica.clock);
        #[cfg(feature = "mimalloc")]
        {
            super::allocator::keep_free_memory(self.defragmenter.keeps_free_memory());
            if self.defragmenter.take_excess() {
                super::allocator::release_early();
            }
        }
        if let Some(settings) = self.machine.stored_settings() {
            self.reserve.check(settings.memory_limit.unwrap_or(0));
        }
        interest
    }

    fn deadline(&self) -> Option<Time> {
        Time::earliest(&[
            self.reloads.is_due().then_some(Time(0)),
            self.server.deadline(),
            self.defragmenter.deadline(),
            #[cfg(feature = "mimalloc")]
            super::allocator::deadline(),
        ])
    }
}

impl RedisPort for Port {
    fn on_readable(&mut self) {
        self.sockets.wait();
        self.server.on_readable();
    }

    fn share_epoll(&mut self, epoll: OwnedFd, base: u64) -> std::io::Result<()> {
        self.sockets.share_epoll(epoll, base)
    }

    fn uses_threads(&self) -> bool {
        self.sockets.uses_threads()
    }

    fn on_client(&mut self, id: u64, flags: EventFlags) {
        self.sockets.on_changed(id, flags);
    }

    fn drain(&mut self, delays_save: bool) -> bool {
        self.server.drain(&mut self.sockets, delays_save)
    }

    fn has_users(&self) -> bool {
        self.server.has_users()
    }

    fn report_cluster(&mut self, report: &mut Option<ClusterReport>) {
        let Reported {
            configured,
            listed,
            most_shards,
            resources,
            version,
        } = &mut self.reported;
        let (store, notes) = (
            self.machine.store(),
            [
                self.server.cluster_problem(),
                self.server.cluster_difference(),
            ],
        );
        if version.replace((store.cluster_version(), store.settings_version())) != *version
            || report
                .as_ref()
                .is_some_and(|it| [&it.problem, &it.difference].map(Option::as_deref) != notes)
        {
            configured.take_if(|_| store.cluster().is_some());
            *report = super::cluster::report(&store, (configured.as_ref(), listed), notes);
        }
        if let Some(report) = report {
            (report.shard_count, report.most_shards) = (self.server.shard_count(), *most_shards);
            if let Some(resources) = resources {
                resources.report(report);
            }
        }
    }

    fn metrics(&self) -> Vec<Metric> {
        let mut metrics = self.server.metrics();
        metrics.extend(self.sockets.metrics());
        metrics
    }
}

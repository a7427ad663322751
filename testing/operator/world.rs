//! The machines, their replicas and the network. A group is one real state machine with its coordinator. Replication is a
//! model: a group forms when all listed replicas run with equal lists and no state, and serves while most voters run.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use electrode::Config;
use electrode_client::MembershipError;
use electrode_config::of_local_shard;
use electrode_redis_server::cluster::{Outgoing, Plan, Times, To};
use electrode_replica::{ClusterReport, PeerReport, StatusReport};
use electrode_sim::Random;
use electrode_store::cluster::Shard;
use electrode_store::{Kv, level};
use electrode_vr::{CoreMachine as _, Epoch, Member, ReplicaId, Standing};
use tempfile::TempDir;

use super::group::Group;
use super::machine::Supervisor;
use super::oracle::Keys;
use crate::inspect::standing;
use crate::replica::cluster::report;

const NAME: &str = "sim";
const FIRST_PORT: u16 = 7000;

/// How often replicas notice each other, and how often they read their files.
const HEARTBEAT_MS: u128 = 100;
const READ_MS: u128 = 1000;

thread_local! {
    pub(super) static WORLD: RefCell<Option<World>> = const { RefCell::new(None) };
}

pub(crate) fn with<T>(work: impl FnOnce(&mut World) -> T) -> T {
    WORLD.with_borrow_mut(|world| work(world.as_mut().expect("a simulation is running")))
}

pub(super) fn address(machine: usize, shard: Shard) -> SocketAddr {
    (
        [10, 0, 0, u8::try_from(machine).unwrap() + 1],
        FIRST_PORT + shard,
    )
        .into()
}

fn place(address: SocketAddr) -> Option<(usize, Shard)> {
    let IpAddr::V4(ip) = address.ip() else {
        return None;
    };
    let machine = usize::from(ip.octets()[3]).checked_sub(1)?;
    Some((machine, address.port().checked_sub(FIRST_PORT)?))
}

pub(super) struct Process {
    /// The replicas in its configuration.
    pub(super) listed: Vec<SocketAddr>,
    pub(super) ready_at: Duration,
    pub(super) ends_at: Option<Duration>,
}

/// The state of a replica that has joined a group.
pub(super) struct Disk {
    pub(super) group: usize,
    /// What it knew when it stopped, until it follows a primary again.
    outdated: Option<(Epoch, ClusterReport)>,
}

/// Its place in the list is its replicas' index.
pub(super) struct Machine {
    pub(super) directory: PathBuf,
    pub(super) file: Config,
    pub(super) supervisor: Option<Supervisor>,
    pub(super) processes: BTreeMap<Shard, Process>,
    pub(super) disks: BTreeMap<Shard, Disk>,
}

pub(crate) struct Replicated {
    pub(super) state: Group,
    pub(super) shard: Shard,
    pub(super) epoch: Epoch,
    view: u64,
    pub(crate) primary: Option<usize>,
}

enum Message {
    Request(usize, Outgoing),
    Result(usize, u64, Vec<u8>),
}

pub(crate) struct World {
    pub(crate) now: Duration,
    pub(super) random: Random,
    pub(super) machines: Vec<Machine>,
    /// All that have ever formed.
    pub(crate) groups: Vec<Replicated>,
    network: Vec<Message>,
    /// By shard and file, since a plan takes long to compute.
    plans: BTreeMap<(Shard, String), Plan>,
    /// Whether replies get lost, and primaries change.
    pub(super) is_rough: bool,
    keys: Keys,
    pub(super) log: Vec<String>,
    directory: TempDir,
}

impl World {
    pub(super) fn new(seed: u64) -> World {
        World {
            now: Duration::ZERO,
            random: Random::new(seed),
            machines: Vec::new(),
            groups: Vec::new(),
            network: Vec::new(),
            plans: BTreeMap::new(),
            is_rough: false,
            keys: Keys::default(),
            log: Vec::new(),
            // A supervisor syncs its directory.
            directory: (tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir())).unwrap(),
        }
    }

    pub(crate) fn note(&mut self, line: String) {
        self.log
            .push(format!("{:7} ms {line}", self.now.as_millis()));
    }

    /// It is mostly short.
    pub(super) fn delay(&mut self, most_ms: u64) -> Duration {
        let most = if self.random.chance(200) { most_ms } else { 50 };
        Duration::from_millis(self.random.below(most))
    }

    pub(crate) fn loses_reply(&mut self) -> bool {
        self.is_rough && self.random.chance(2)
    }

    /// Writes a file that lists these machines.
    pub(super) fn write_file(&self, machine: usize, listed: &[usize], shards: Shard) -> Config {
        let line = |index| match listed.contains(&index) {
            true => format!("replica {}\n", address(index, 0)),
            false => "replica none\n".into(),
        };
        let lines: String = (0..=*listed.iter().max().unwrap()).map(line).collect();
        let path = self.file_of(machine);
        fs::write(&path, format!("{lines}cluster {NAME}\nshards {shards}\n")).unwrap();
        Config::load(path).unwrap()
    }

    pub(super) fn file_of(&self, machine: usize) -> PathBuf {
        self.directory.path().join(format!("config-{machine}.txt"))
    }

    /// Returns the index of a new machine, which is down.
    pub(super) fn add_machine(&mut self, listed: &[usize], shards: Shard) -> usize {
        let index = self.machines.len();
        let directory = self.directory.path().join(index.to_string());
        fs::create_dir(&directory).unwrap();
        self.machines.push(Machine {
            directory,
            file: self.write_file(index, listed, shards),
            supervisor: None,
            processes: BTreeMap::new(),
            disks: BTreeMap::new(),
        });
        index
    }

    pub(super) fn kill_machine(&mut self, index: usize) {
        self.note(format!("machine {index} is down"));
        self.machines[index].supervisor = None;
        for shard in Vec::from_iter(self.machines[index].processes.keys().copied()) {
            self.end_process(index, shard);
        }
    }

    fn end_process(&mut self, index: usize, shard: Shard) {
        self.machines[index].processes.remove(&shard);
        let disk = self.machines[index].disks.get(&shard);
        if let Some(&Disk {
            group,
            outdated: None,
        }) = disk
        {
            let known = (
                self.groups[group].epoch.clone(),
                self.cluster_report(group, index),
            );
            self.machines[index].disks.get_mut(&shard).unwrap().outdated = Some(known);
            self.elect(group, false);
        }
    }

    /// The other directories of this machine were retired.
    pub(super) fn keep_disks(&mut self, index: usize, kept: &[Shard]) {
        let disks = &mut self.machines[index].disks;
        let retired: Vec<_> = disks.extract_if(.., |it, _| !kept.contains(it)).collect();
        for (shard, Disk { group, .. }) in retired {
            self.note(format!(
                "machine {index} retires shard {shard}, group {group}"
            ));
        }
    }

    fn process(&self, machine: usize, shard: Shard) -> Option<&Process> {
        let process = self.machines.get(machine)?.processes.get(&shard);
        process.filter(|it| it.ready_at <= self.now)
    }

    /// The state of a running replica.
    fn disk(&self, machine: usize, shard: Shard) -> Option<&Disk> {
        self.process(machine, shard)?;
        self.machines[machine].disks.get(&shard)
    }

    fn runs(&self, group: usize, member: &Member) -> bool {
        let disk = self.disk(member.replica.index(), self.groups[group].shard);
        disk.is_some_and(|disk| disk.group == group)
    }

    /// The running voters among these members, if they are a majority.
    fn quorum<'a>(
        &self,
        group: usize,
        members: impl IntoIterator<Item = &'a Member>,
    ) -> Option<Vec<usize>> {
        let voters = members
            .into_iter()
            .filter(|it| it.standing == Standing::Voter);
        let (running, down): (Vec<_>, Vec<_>) = voters.partition(|it| self.runs(group, it));
        (running.len() > down.len()).then(|| running.iter().map(|it| it.replica.index()).collect())
    }

    pub(crate) fn serving_at(&self, addresses: &[SocketAddr]) -> Option<usize> {
        addresses.iter().find_map(|address| {
            let (machine, shard) = place(*address)?;
            let disk = self
                .disk(machine, shard)
                .filter(|it| it.outdated.is_none())?;
            self.groups[disk.group].primary.and(Some(disk.group))
        })
    }

    pub(crate) fn epoch_at(&self, address: SocketAddr) -> Option<Epoch> {
        let (machine, shard) = place(address)?;
        let listed = &self.process(machine, shard)?.listed;
        Some(match self.disk(machine, shard) {
            Some(Disk {
                outdated: Some((epoch, _)),
                ..
            }) => epoch.clone(),
            Some(disk) => self.groups[disk.group].epoch.clone(),
            None => first_epoch(listed),
        })
    }

    fn cluster_report(&self, group: usize, machine: usize) -> ClusterReport {
        let Replicated {
            state,
            shard,
            primary,
            ..
        } = &self.groups[group];
        let coordinator = state.primary.as_ref().filter(|_| *primary == Some(machine));
        let problem = coordinator.and_then(|it| it.0.problem.as_deref());
        let mut report = self.report_of(&state.machine.store(), (machine, *shard), problem);
        report.shard_count = coordinator.and_then(|it| it.0.shard_count);
        report
    }

    fn report_of(
        &self,
        store: &Kv,
        (machine, shard): (usize, Shard),
        problem: Option<&str>,
    ) -> ClusterReport {
        let listed: BTreeSet<_> = self.machines[machine].processes.keys().copied().collect();
        let configured = (Some(&(NAME.to_owned(), shard)), &listed);
        let mut report = report(store, configured, [problem, None]).unwrap();
        report.most_shards = Some(16);
        report
    }

    pub(crate) fn status(&self, address: SocketAddr) -> Option<StatusReport> {
        let ((machine, shard), epoch) = (place(address)?, self.epoch_at(address)?);
        let (mut status, own) = (StatusReport::default(), ReplicaId(machine.try_into().ok()?));
        (status.index, status.address, status.epoch) = (own.0, address.to_string(), epoch.number);
        status.standing = standing(epoch.member(own)?.standing).into();
        for member in epoch.current().filter(|it| it.replica != own) {
            let mut peer = PeerReport::default();
            (peer.index, peer.address) = (member.replica.0, member.address.clone());
            peer.standing = standing(member.standing).into();
            status.peers.push(peer);
        }
        let Some(Disk { group, outdated }) = self.disk(machine, shard) else {
            status.status = "starting".into();
            status.cluster = Some(self.report_of(&Kv::default(), (machine, shard), None));
            return Some(status);
        };
        let Replicated { view, primary, .. } = self.groups[*group];
        let follows = primary.is_some() && outdated.is_none();
        status.status = if follows { "normal" } else { "view-change" }.into();
        status.role = if primary == Some(machine) {
            "primary"
        } else {
            "backup"
        }
        .into();
        (status.group, status.view) = (
            Some(group.to_string()),
            outdated.as_ref().map_or(view, |_| 0),
        );
        status.cluster = Some(match outdated {
            Some((_, report)) => {
                let mut report = report.clone();
                report.shard_count = None;
                report
            }
            None => self.cluster_report(*group, machine),
        });
        Some(status)
    }

    pub(crate) fn execute(&mut self, group: usize, op: &[u8], is_read: bool) -> Vec<u8> {
        let state = &mut self.groups[group].state;
        if is_read {
            let elapsed = u64::try_from(self.now.as_millis()).unwrap();
            return state.machine.read_at(elapsed, op).unwrap();
        }
        let result = state.execute(op);
        // A primary's status never has the number of a state that the group has left behind.
        self.poll(group);
        result
    }

    /// `None`: not yet.
    pub(crate) fn change_members(
        &mut self,
        group: usize,
        known: &Epoch,
        wanted: &[Member],
    ) -> Option<Result<Epoch, MembershipError>> {
        let epoch = &self.groups[group].epoch;
        if epoch.current().count() == wanted.len() && epoch.current().all(|it| wanted.contains(it))
        {
            return Some(Ok(epoch.clone()));
        }
        if !epoch.current().eq(known.current()) {
            return Some(Err(MembershipError::Overtaken));
        }
        let members = match epoch.successor(wanted.to_vec()) {
            Ok(members) => members,
            Err(why) => return Some(Err(MembershipError::Refused(why))),
        };
        let mut promoted = (members.iter())
            .filter(|it| it.standing == Standing::Voter && !epoch.members.contains(it));
        self.quorum(group, &members)?;
        promoted.all(|it| self.runs(group, it)).then_some(())?;
        let epoch = &mut self.groups[group].epoch;
        (epoch.number, epoch.members) = (epoch.number + 1, members);
        self.elect(group, false);
        Some(Ok(self.groups[group].epoch.clone()))
    }

    /// Deposes a primary that has stopped, or has no quorum. Returns whether there is a new one.
    fn elect(&mut self, group: usize, may_begin: bool) -> bool {
        let voters = self.quorum(group, &self.groups[group].epoch.members);
        let (voters, own) = (voters.unwrap_or_default(), &mut self.groups[group]);
        let fails = self.is_rough && self.random.chance(2);
        if own
            .primary
            .take_if(|it| fails || !voters.contains(it))
            .is_some()
        {
            own.state.primary = None;
        }
        let begins = may_begin && own.primary.is_none() && !voters.is_empty();
        if begins && self.random.chance(400) {
            (own.primary, own.view) = (Some(self.random.pick(&voters)), own.view + 1);
            own.state.start(self.random.next());
            return true;
        }
        false
    }

    fn plan(&mut self, machine: usize, shard: Shard, epoch: &Epoch) -> Plan {
        let Machine {
            file, directory, ..
        } = &self.machines[machine];
        let file = of_local_shard(file, directory, shard).unwrap();
        let plan = self.plans.entry((shard, file.to_string()));
        let plan = plan.or_insert_with(|| Plan::from(&file.cluster.unwrap()));
        let addresses = Vec::from_iter((0..self.machines.len()).map(|it| address(it, shard)));
        plan.on_machines(epoch, &addresses)
            .unwrap_or_else(|| plan.clone())
    }

    /// A running replica forms a group, joins one, catches up, or learns of its removal.
    fn meet(&mut self, machine: usize, shard: Shard) {
        let Some(Process { listed, .. }) = self.process(machine, shard) else {
            return;
        };
        let own = self.disk(machine, shard).map(|disk| disk.group);
        let is_fresh = |address: &SocketAddr| {
            place(*address).is_none_or(|(other, _)| {
                let process = self.process(other, shard);
                process.is_some_and(|it| it.listed == *listed) && self.disk(other, shard).is_none()
            })
        };
        if listed.iter().all(is_fresh) {
            let epoch = Epoch {
                number: 1,
                ..first_epoch(listed)
            };
            return self.form(machine, shard, epoch);
        }
        let found = own.or_else(|| self.serving_at(listed));
        let Some(group) = found.filter(|it| self.groups[*it].primary.is_some()) else {
            return;
        };
        let mut members = self.groups[group].epoch.current();
        if members.any(|it| it.replica.index() == machine) {
            let outdated = None;
            self.machines[machine]
                .disks
                .insert(shard, Disk { group, outdated });
        } else if own.is_some() {
            let process = self.machines[machine].processes.get_mut(&shard).unwrap();
            process.ready_at = Duration::MAX;
        }
    }

    fn form(&mut self, machine: usize, shard: Shard, epoch: Epoch) {
        let group = self.groups.len();
        self.note(format!("shard {shard} forms as group {group}"));
        let plan = self.plan(machine, shard, &epoch);
        let mut state = Group::new(plan, None, group as u64, level::LATEST);
        state.times = Times(5_000_000_000);
        for member in &epoch.members {
            let (disks, outdated) = (&mut self.machines[member.replica.index()].disks, None);
            disks.insert(shard, Disk { group, outdated });
        }
        self.groups.push(Replicated {
            state,
            shard,
            epoch,
            view: 0,
            primary: None,
        });
    }

    fn poll(&mut self, group: usize) {
        let state = &mut self.groups[group].state;
        let is_moving =
            (state.machine.store().cluster()).is_some_and(|it| it.current_move().is_some());
        state.pause = if is_moving { 0 } else { 100_000_000 };
        let calls = state.poll(u64::try_from(self.now.as_nanos()).unwrap());
        (self.network).extend(calls.into_iter().map(|it| Message::Request(group, it)));
    }

    fn deliver(&mut self, message: Message) {
        match message {
            Message::Request(
                from,
                Outgoing {
                    to,
                    addresses,
                    token,
                    op,
                    ..
                },
            ) => {
                let addresses =
                    Vec::from_iter(addresses.split(' ').filter_map(|it| it.parse().ok()));
                let group = match to {
                    To::Own => self.groups[from].primary.and(Some(from)),
                    To::Shard(_) => self.serving_at(&addresses),
                };
                if let Some(group) = group {
                    let is_read = electrode_redis_server::cluster::is_read(&op);
                    let result = self.execute(group, &op, is_read);
                    self.network.push(Message::Result(from, token, result));
                }
            }
            Message::Result(to, token, result) => self.groups[to].state.on_result(token, result),
        }
    }

    /// Returns the new time.
    pub(super) fn advance(&mut self, step: Duration) -> Duration {
        self.now += step;
        let now = self.now.as_millis();
        if now.is_multiple_of(HEARTBEAT_MS) {
            for machine in 0..self.machines.len() {
                let processes = self.machines[machine].processes.iter();
                for (shard, ends_at) in
                    Vec::from_iter(processes.map(|(shard, it)| (*shard, it.ends_at)))
                {
                    match ends_at.is_some_and(|it| it <= self.now) {
                        true => self.end_process(machine, shard),
                        false => self.meet(machine, shard),
                    }
                }
            }
            for group in 0..self.groups.len() {
                let reads = self.elect(group, true) || now.is_multiple_of(READ_MS);
                let Replicated { primary, shard, .. } = self.groups[group];
                if let Some(primary) = primary.filter(|_| reads) {
                    let epoch = self.groups[group].epoch.clone();
                    self.groups[group].state.plan = self.plan(primary, shard, &epoch);
                }
            }
        }
        (0..self.groups.len()).for_each(|group| self.poll(group));
        for message in std::mem::take(&mut self.network) {
            if !self.loses_reply() {
                self.deliver(message);
            }
        }
        if now.is_multiple_of(READ_MS) {
            self.write_keys();
        }
        self.now
    }

    /// Returns whether some group has served each key.
    pub(super) fn write_keys(&mut self) -> bool {
        self.keys.write(&mut self.groups)
    }
}

fn first_epoch(listed: &[SocketAddr]) -> Epoch {
    let mut epoch = Epoch::first(listed);
    (epoch.members).retain(|member| listed[member.replica.index()].port() != 0);
    epoch
}

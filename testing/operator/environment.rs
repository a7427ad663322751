//! The simulator's version of the command's module `environment`. Each call lets the simulated world go on, and the command
//! can be interrupted in it.

use std::cell::Cell;
use std::io;
use std::net::SocketAddr;
use std::ops::Add;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::Result;
use electrode::{ClientKey, Config, RequestError};
use electrode_client::{GroupKey, MembershipError};
use electrode_replica::query::Answer;
use electrode_store::cluster::Shard;
use electrode_store::slot::SHARDS_REQUEST;
use electrode_vr::{Epoch, GroupId, MAX_REPLICAS, Member, ReplicaId, Standing};

use crate::simulator::schedule::{self, Task, wait, wait_for};
use crate::simulator::world::{World, with};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Instant(Duration);

impl Instant {
    pub(crate) fn now() -> Instant {
        Instant(with(|world| world.now))
    }

    pub(crate) fn saturating_duration_since(self, earlier: Instant) -> Duration {
        self.0.saturating_sub(earlier.0)
    }

    pub(crate) fn elapsed(self) -> Duration {
        Instant::now().saturating_duration_since(self)
    }
}

impl Add<Duration> for Instant {
    type Output = Instant;

    fn add(self, time: Duration) -> Instant {
        Instant(self.0 + time)
    }
}

pub(crate) fn sleep(time: Duration) {
    wait(time);
}

pub(crate) fn print(bytes: &[u8]) -> Result<()> {
    with(|world| world.note(format!("  {}", String::from_utf8_lossy(bytes).trim_end())));
    Ok(())
}

pub(crate) fn concurrently<T, R>(items: impl Iterator<Item = T>, work: impl Fn(T) -> R) -> Vec<R> {
    items.map(work).collect()
}

pub(crate) struct Periodic(#[expect(dead_code, reason = "the work ends with it")] Rc<Task>);

impl Periodic {
    pub(crate) fn start(
        pause: Duration,
        work: impl Fn() -> bool + 'static,
    ) -> io::Result<Periodic> {
        Ok(Periodic(schedule::repeat(Task {
            pause,
            due: Cell::new(with(|world| world.now) + pause),
            work: Box::new(work),
        })))
    }
}

pub(crate) fn ask(
    addresses: &[SocketAddr],
    _: Option<&ClientKey>,
    timeout: Duration,
) -> io::Result<Vec<Answer>> {
    let listed = addresses.iter().enumerate().filter(|it| it.1.port() != 0);
    Ok(ask_at(
        listed.map(|(index, it)| (index, *it, true)),
        timeout,
    ))
}

pub(crate) fn ask_group(
    addresses: &[SocketAddr],
    key: Option<&ClientKey>,
    timeout: Duration,
) -> io::Result<Vec<Answer>> {
    let answers = ask(addresses, key, timeout)?;
    let reports = answers.iter().filter_map(|it| it.report.as_ref().ok());
    let has_gaps = addresses.iter().any(|address| address.port() == 0);
    let newest = reports.max_by_key(|it| it.epoch);
    Ok(match newest.filter(|it| it.epoch > 0 || has_gaps) {
        Some(newest) => ask_at(newest.members().into_iter(), timeout),
        None => answers,
    })
}

fn ask_at(
    members: impl Iterator<Item = (usize, SocketAddr, bool)>,
    timeout: Duration,
) -> Vec<Answer> {
    let answer = |(index, address, votes): (usize, SocketAddr, bool)| {
        let report = with(|world| world.status(address)).ok_or_else(|| "no reply".to_owned());
        let mut answer = Answer::new(index, &address.to_string(), report);
        answer.votes = votes;
        answer
    };
    let answers: Vec<_> = members.map(answer).collect();
    let is_whole = answers.iter().all(|it| it.report.is_ok());
    wait(if is_whole { Duration::ZERO } else { timeout });
    answers
}

/// A session, which stays with the first group that replies.
#[derive(Clone)]
pub(crate) struct Client {
    addresses: Vec<SocketAddr>,
    group: Arc<OnceLock<usize>>,
    deadline: Duration,
}

impl Client {
    pub(crate) fn connect(config: &Config) -> Result<Client> {
        Ok(Client {
            addresses: config.resolve_known()?.0,
            group: Arc::default(),
            deadline: Duration::from_secs(10),
        })
    }

    pub(crate) fn connect_with_key(config: &Config, _: ClientKey) -> Result<Client> {
        Client::connect(config)
    }

    pub(crate) fn with_deadline(self, deadline: Duration) -> Client {
        Client { deadline, ..self }
    }

    fn execute(&self, op: &[u8], is_read: bool) -> Result<Vec<u8>, RequestError> {
        if std::thread::panicking() {
            return Err(RequestError::Closed);
        }
        let serving = |world: &mut World| {
            let own = self.group.get().copied();
            (own.filter(|it| world.groups[*it].primary.is_some()))
                .or_else(|| world.serving_at(&self.addresses))
        };
        let waited_ms = u64::try_from(self.deadline.as_millis()).unwrap();
        let silence = RequestError::DeadlineUnknown { waited_ms };
        let found = wait_for(self.deadline, serving).ok_or(silence.clone())?;
        let expected = *self.group.get_or_init(|| found);
        if found != expected {
            let [expected, found] = [expected, found].map(|it| GroupId(it as u64));
            return Err(RequestError::WrongGroup { expected, found });
        }
        let result = with(|world| world.execute(found, op, is_read));
        if !is_read && !op.windows(5).any(|it| it == b"lease") {
            schedule::count_change();
        }
        if with(World::loses_reply) {
            wait(self.deadline);
            return Err(silence);
        }
        Ok(result)
    }

    pub(crate) fn read(&self, op: impl AsRef<[u8]>) -> Result<Vec<u8>, RequestError> {
        self.execute(op.as_ref(), true)
    }

    pub(crate) fn request(&self, op: Vec<u8>) -> Result<Vec<u8>, RequestError> {
        self.execute(&op, false)
    }
}

pub(crate) struct ShardList(Config);

impl ShardList {
    pub(crate) fn connect(config: &Config, _: Option<&ClientKey>) -> Result<ShardList> {
        Ok(ShardList(config.clone()))
    }

    pub(crate) fn list(&self) -> (Config, Vec<Shard>) {
        let ask = |shard: &Shard| {
            let client = Client::connect(&self.0.of_shard(*shard)?).ok()?;
            let client = client.with_deadline(Duration::from_secs(1));
            let lines = String::from_utf8(client.read(SHARDS_REQUEST).ok()?).ok();
            lines.filter(|it| !it.is_empty())
        };
        let mut shards = self.0.cluster.iter().flat_map(|it| it.shards.keys());
        let (lines, mut config) = (shards.find_map(ask).unwrap_or_default(), self.0.clone());
        config.add_shards(&lines);
        let number = |line: &str| line.strip_prefix("shard ")?.split(' ').next()?.parse().ok();
        (config, lines.lines().filter_map(number).collect())
    }
}

pub(crate) struct Membership(Vec<SocketAddr>);

impl Membership {
    pub(crate) fn new(
        addresses: &[SocketAddr],
        _: GroupKey,
    ) -> Result<Membership, MembershipError> {
        Ok(Membership(addresses.to_vec()))
    }

    pub(crate) fn members(&mut self, timeout: Duration) -> Result<Epoch, MembershipError> {
        let newest = |world: &mut World| {
            let epochs = self.0.iter().filter_map(|it| world.epoch_at(*it));
            epochs.max_by_key(|epoch| epoch.number)
        };
        let epoch = wait_for(timeout, newest).ok_or(MembershipError::Silent)?;
        let addresses = epoch.current().map(|it| it.address.parse::<SocketAddr>());
        self.0.extend(addresses.flatten());
        Ok(epoch)
    }

    pub(crate) fn settled_members(&mut self, timeout: Duration) -> Result<Epoch, MembershipError> {
        self.members(timeout)
    }

    pub(crate) fn change(
        &mut self,
        epoch: &Epoch,
        members: &[Member],
        timeout: Duration,
    ) -> Result<Epoch, MembershipError> {
        let change = |world: &mut World| {
            let group = world.serving_at(&self.0)?;
            world.change_members(group, epoch, members)
        };
        let not_yet = || MembershipError::NotYet("see `electrode status`".into());
        let changed = wait_for(timeout, change).ok_or_else(not_yet)?;
        schedule::count_change();
        changed
    }

    pub(crate) fn add_learner(
        &mut self,
        epoch: &Epoch,
        address: SocketAddr,
        timeout: Duration,
    ) -> Result<(Epoch, ReplicaId), MembershipError> {
        let mut members: Vec<_> = epoch.current().cloned().collect();
        let address = address.to_string();
        if let Some(member) = members.iter().find(|it| it.address == address) {
            return Ok((epoch.clone(), member.replica));
        }
        let mut indexes = (0..).take(MAX_REPLICAS).map(ReplicaId);
        let replica = indexes.find(|it| epoch.member(*it).is_none()).unwrap();
        members.push(Member {
            replica,
            standing: Standing::Learner,
            address,
        });
        Ok((self.change(epoch, &members, timeout)?, replica))
    }
}

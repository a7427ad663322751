//! The operator grants and revokes rights at any shard: users, passwords, libraries, limits and whole users files.
//!
//! Every shard has an acknowledged change, and keeps it. Only the loss of all shards that have it excuses that. A shard
//! that the cluster had forgotten may lack it, until it gets slots.

use std::collections::BTreeMap;

use electrode_redis_machine::acl::Users;
use electrode_redis_machine::settings::catalog::{Action, Expected, Head, Version};
use electrode_redis_machine::settings::shared::admin_ops;
use electrode_redis_server::cluster::{Calls, Change, Times, To};
use electrode_sim::Random;
use electrode_store::answer::{Answer, Answers};
use electrode_store::batch::{Commands, Outcome, Results};
use electrode_store::cluster::{Cluster, Op};
use electrode_store::rdb::libraries;
use electrode_store::{Kv, users};
use electrode_vr::Time;

use crate::group::TIMEOUT;
use crate::{Message, Release, World};

/// The address of the operator's clients.
pub(crate) const CLIENT: usize = usize::MAX;

/// Each is granted once, so it may never come back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Right {
    User(u64),
    /// All passwords are of one user.
    Password(u64),
    Library(u64),
    Limit(u64),
}

impl Right {
    fn is_in(self, store: &Kv) -> bool {
        let has = |key, text: String| {
            store
                .internal_values(key)
                .any(|value| String::from_utf8_lossy(value).contains(&text))
        };
        match self {
            Right::User(number) => has(users::LINES, format!("user u{number} ")),
            Right::Password(number) => has(users::LINES, format!("#{number:064}")),
            Right::Library(number) => has(libraries::KEY, format!("name=l{number}\n")),
            Right::Limit(number) => store.quota() == Some(number << 20),
        }
    }

    /// The words of a command, with `|` between them.
    fn command(self, grants: bool) -> String {
        match (self, grants) {
            (Right::User(number), true) => format!("acl|setuser|u{number}|on"),
            (Right::User(number), false) => format!("acl|deluser|u{number}"),
            (Right::Password(number), true) => format!("acl|setuser|web|#{number:064}"),
            (Right::Password(number), false) => format!("acl|setuser|web|!{number:064}"),
            (Right::Library(number), true) => format!(
                "function|load|#!lua name=l{number}\nredis.register_function('f{number}', function() end)"
            ),
            (Right::Library(number), false) => format!("function|delete|l{number}"),
            (Right::Limit(number), true) => {
                format!("config|set|maxmemory|{number}mb|read-leases|yes")
            }
            (Right::Limit(_), false) => "config|set|maxmemory|0|read-leases|no".into(),
        }
    }
}

/// The users file with this number has that user.
fn file(number: u64) -> Users {
    Users::parse(&format!("user u{number} on")).unwrap()
}

/// The report of a replica whose file has changed.
fn report(from: u64, to: u64) -> String {
    format!(
        "config|report|0|0|{}|users|{}|previous users|{}",
        file(to).text(),
        file(to).digest(),
        file(from).digest()
    )
}

#[derive(Clone, Copy, Debug)]
enum Intent {
    Grant(Right),
    Revoke(Right),
    /// A replica reports the file with this number, or else a command loads it.
    NewFile {
        number: u64,
        is_reported: bool,
    },
    /// A replica reads a file that the cluster has had already.
    OldFile,
}

#[derive(Debug)]
struct Fact {
    is_granted: bool,
    /// The incarnations that the cluster had forgotten at the acknowledgement.
    forgotten: Vec<u64>,
}

struct Pending {
    address: usize,
    incarnation: u64,
    intent: Intent,
    /// The last file that had been deployed, if that was acknowledged.
    file: Option<usize>,
    change: Option<Change>,
}

/// What one cluster has acknowledged.
#[derive(Default)]
struct Ledger {
    facts: BTreeMap<Right, Fact>,
    files: Vec<u64>,
    /// The file that it may have applied, and hasn't acknowledged.
    next_file: Option<u64>,
    /// Whether a replica has reported the last file. Otherwise the next report isn't an edit of that file.
    is_last_reported: bool,
    version: Option<Version>,
    pending: Vec<Pending>,
}

impl Ledger {
    fn settled_file(&self) -> Option<usize> {
        self.next_file.is_none().then_some(self.files.len())
    }

    fn next(&mut self, random: &mut Random, number: u64, store: &Kv) -> Option<(Intent, String)> {
        let has_catalog = Head::of(store).is_some();
        Some(match random.below(10) {
            0..4 => {
                let all = [
                    Right::User(number),
                    Right::Library(number),
                    Right::Password(number),
                    Right::Limit(number),
                ];
                let right = random.pick(&all[..if has_catalog { 4 } else { 2 }]);
                (Intent::Grant(right), right.command(true))
            }
            4..7 => {
                let right = *self
                    .facts
                    .iter()
                    .filter(|(right, fact)| fact.is_granted && right.is_in(store))
                    .nth(random.index(2))?
                    .0;
                self.facts.remove(&right);
                (Intent::Revoke(right), right.command(false))
            }
            7 if has_catalog
                && !self
                    .pending
                    .iter()
                    .any(|other| matches!(other.intent, Intent::NewFile { .. })) =>
            {
                self.facts.retain(|right, fact| {
                    !fact.is_granted || matches!(right, Right::Library(_) | Right::Limit(_))
                });
                let (last, new) = (
                    self.files.last().copied().unwrap_or(0),
                    *self.next_file.get_or_insert(number),
                );
                let is_reported = random.chance(500);
                (
                    Intent::NewFile {
                        number: new,
                        is_reported,
                    },
                    if is_reported {
                        report(last, new)
                    } else {
                        format!("acl|load|{}", file(new).text())
                    },
                )
            }
            _ if !self.files.is_empty() => {
                let index = random.index(self.files.len());
                (
                    Intent::OldFile,
                    report(
                        index.checked_sub(1).map_or(0, |before| self.files[before]),
                        self.files[index],
                    ),
                )
            }
            _ => return None,
        })
    }

    fn acknowledge(&mut self, pending: &Pending, forgotten: &[u64], shares_limits: bool) {
        let fact = |is_granted| Fact {
            is_granted,
            forgotten: forgotten.to_vec(),
        };
        match pending.intent {
            Intent::Grant(Right::Limit(_)) if !shares_limits => {}
            Intent::Grant(right)
                if pending.file.is_some() && pending.file == self.settled_file() =>
            {
                drop(self.facts.insert(right, fact(true)))
            }
            Intent::Revoke(right) => drop(self.facts.insert(right, fact(false))),
            Intent::NewFile {
                number,
                is_reported,
            } => {
                let removes_last = self.is_last_reported || !is_reported;
                self.is_last_reported = is_reported;
                self.facts.extend(
                    self.files
                        .last()
                        .filter(|_| removes_last)
                        .map(|last| (Right::User(*last), fact(false))),
                );
                self.facts.insert(Right::User(number), fact(true));
                self.files.extend(self.next_file.take());
            }
            Intent::Grant(_) | Intent::OldFile => {}
        }
    }
}

pub(crate) struct Rights {
    pub(crate) random: Random,
    pub(crate) calls: Calls,
    ledgers: BTreeMap<usize, Ledger>,
    /// The versions of each group's state when it was last checked.
    checked: BTreeMap<usize, (u64, Option<u64>)>,
}

impl Rights {
    pub(crate) fn new(seed: u64) -> Rights {
        Rights {
            random: Random::new(!seed),
            calls: Calls::new(seed),
            ledgers: BTreeMap::new(),
            checked: BTreeMap::new(),
        }
    }
}

fn has_slots(state: &Cluster) -> bool {
    state.map.slots_of(state.shard).count() > 0
}

impl World {
    /// Changes a right, drains a shard, or moves the catalog whether its owner is down or not.
    pub(crate) fn administer(&mut self) {
        let random = &mut self.rights.random;
        let address = random.index(self.groups.len());
        let group = &mut self.groups[address];
        let Some((cluster, state)) = self
            .oracle
            .members
            .get(&address)
            .filter(|_| group.primary.is_some())
        else {
            return;
        };
        let expected = Expected::of(&group.machine.store());
        let targets: Vec<_> = state.peers.keys().copied().collect();
        match random.below(30) {
            0 => {
                group.execute(&admin_ops(&Action::TakeOver.command(expected), 1).concat());
                return self.note("take-over", address);
            }
            1 if has_slots(state) && !targets.is_empty() => {
                let target = random.pick(&targets);
                group.execute(
                    &Op::Migrate(vec![(state.map.slots_of(state.shard), target)]).encode(1, false),
                );
                return self.note("drain", (address, target));
            }
            _ if expected.version.is_none() && !(state.details.shares && has_slots(state)) => {
                return;
            }
            _ => {}
        }
        let (cluster, ledger) = (*cluster, self.rights.ledgers.entry(*cluster).or_default());
        let Some((intent, line)) =
            ledger.next(random, self.now / crate::MS, &group.machine.store())
        else {
            return;
        };
        let mut commands = Commands::default();
        commands.push(&line.split('|').map(str::as_bytes).collect::<Vec<_>>());
        let result = group.execute(&admin_ops(&commands, 1).concat());
        let outcome = Results::decode(&result).unwrap().next().unwrap();
        let pending = Pending {
            address,
            incarnation: expected.incarnation,
            intent,
            file: ledger.settled_file(),
            change: Change::after(commands.list(), outcome, None),
        };
        match (&pending.change, outcome) {
            (None, Outcome::Executed { answers, .. }) => self.on_answer(cluster, &pending, answers),
            (None, _) => panic!("{outcome:?}"),
            (Some(_), _) => ledger.pending.push(pending),
        }
    }

    fn on_answer(&mut self, cluster: usize, pending: &Pending, answer: &[u8]) {
        if let Some(Answer::Error(error)) = Answers::new(answer).next() {
            return self.note("unacknowledged", (pending.address, pending.intent, error));
        }
        let (group, ledger) = (
            &self.groups[pending.address],
            self.rights.ledgers.entry(cluster).or_default(),
        );
        let origin = group.cluster().unwrap();
        let states = self.oracle.members.values().map(|(_, state)| state);
        let forgotten: Vec<_> = states
            .filter(|state| origin.incarnation_of(state.shard).is_none())
            .map(|state| state.own.incarnation)
            .collect();
        ledger.acknowledge(pending, &forgotten, group.plan.shards.is_some());
        let versions = self.oracle.members.iter().filter(|(_, (other, state))| {
            *other == cluster && !forgotten.contains(&state.own.incarnation)
        });
        ledger.version = versions
            .filter_map(|(address, _)| Expected::of(&self.groups[*address].machine.store()).version)
            .min();
        self.rights.checked.clear();
        let kind = match pending.intent {
            Intent::Grant(_) => "granted",
            Intent::Revoke(_) => "revoked",
            Intent::NewFile { .. } => "new users file",
            Intent::OldFile => "old users file",
        };
        self.note(kind, (pending.address, pending.intent));
    }

    /// Lets the changes go on, and checks all members. Returns the clients' requests.
    pub(crate) fn check_rights(&mut self) -> Result<Vec<Message>, String> {
        let (mut sent, mut ended, calls) = (Vec::new(), Vec::new(), &mut self.rights.calls);
        let version =
            |address: &usize| Expected::of(&self.groups[*address].machine.store()).version;
        self.rights.ledgers.retain(|cluster, ledger| {
            self.oracle
                .members
                .iter()
                .any(|(address, (other, _))| other == cluster && version(address) >= ledger.version)
        });
        for (cluster, ledger) in &mut self.rights.ledgers {
            for mut pending in std::mem::take(&mut ledger.pending) {
                let (own, clock) = (pending.address, (Time(self.now), Times(TIMEOUT)));
                let answer = pending.change.as_mut().unwrap().poll(
                    calls,
                    clock,
                    Some(&self.groups[own].plan),
                );
                // A session ends with its group.
                let exists = Expected::of(&self.groups[own].machine.store()).incarnation
                    == pending.incarnation;
                sent.extend(
                    calls
                        .outgoing
                        .drain(..)
                        .filter(|_| exists)
                        .filter_map(|call| {
                            let to = if matches!(call.to, To::Own) {
                                own
                            } else {
                                call.addresses.parse().ok()?
                            };
                            Some(Message::Request(CLIENT, to, call.token, call.op))
                        }),
                );
                match answer {
                    Some(answer) => ended.extend(exists.then_some((*cluster, pending, answer))),
                    None => ledger.pending.push(pending),
                }
            }
        }
        for (cluster, pending, answer) in ended {
            self.on_answer(cluster, &pending, &answer);
        }
        for (address, (cluster, state)) in &self.oracle.members {
            let store = self.groups[*address].machine.store();
            let versions = (store.cluster_version(), store.settings_version());
            // What 0.4.0 has acknowledged has to be in the first catalog.
            if self.rights.checked.insert(*address, versions) == Some(versions)
                || matches!(self.release, Release::Upgrade(_)) && Head::of(&store).is_none()
            {
                continue;
            }
            for (right, fact) in self
                .rights
                .ledgers
                .get(cluster)
                .into_iter()
                .flat_map(|ledger| &ledger.facts)
            {
                let is_excused = fact.forgotten.contains(&state.own.incarnation)
                    && !has_slots(state)
                    || fact.is_granted && matches!(right, Right::Limit(_));
                if right.is_in(&store) != fact.is_granted && !is_excused {
                    return Err(format!(
                        "group {address} lacks an acknowledged change: {right:?}, {fact:?}"
                    ));
                }
            }
        }
        Ok(sent)
    }
}

//! The clients of a cluster. Each has one command under way, and follows MOVED.

use std::collections::BTreeMap;

use electrode_redis_machine::scripts::digest;
use electrode_redis_server::net::memory::Stream;
use electrode_sim::Random;
use electrode_store::answer::Answer;
use electrode_store::cluster::Shard;
use electrode_store::pipeline::{Asker, Pipeline, PipelineResult};
use electrode_store::slot::Moved;

use super::history::{Counter, Seen};
use super::network::Network;
use super::replicas::replica_at;
use super::{MS, NAME, Shared, TAGS, slot};
use crate::redis::replies::Reply;

/// How long a client waits for a reply.
const TIMEOUT: u64 = 400 * MS;

/// Keys that count: how one is incremented, how it is read, and by how much an increment raises the reply.
/// The list and the string outgrow a batch.
const COUNTERS: [(&str, &str, u64); 6] = [
    ("incr @", "get @", 1),
    ("rpush @ element", "llen @", 1),
    ("append @ 0123456789abcdef", "strlen @", 16),
    ("hincrby @ field 1", "hget @ field", 1),
    ("multi\r\nincr @\r\nexec", "get @", 1),
    (
        "eval \"return redis.call('incr', KEYS[1] .. '+')\" 1 @",
        "get @+",
        1,
    ),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Counts,
    /// Creates keys, and deletes each some commands later.
    Deletes,
    /// Sets a key that expires, and reads it until it has been gone for a while.
    Times,
    Operates,
}

#[derive(Clone, Copy, Debug)]
enum Action {
    Count {
        kind: usize,
        increments: bool,
    },
    Create(u64),
    Delete(u64),
    /// Reads a key that has to exist, or not to.
    Look(u64, bool),
    Expire(u64),
    Watch,
    Operate,
}

#[derive(Debug)]
struct Call {
    action: Action,
    tag: usize,
    text: String,
    invoked: u64,
    stream: Stream,
    input: Vec<u8>,
}

#[derive(Debug)]
struct Client {
    role: Role,
    next_at: u64,
    call: Option<Call>,
    /// The group to which it sends each tag's keys.
    routes: [Shard; TAGS.len()],
}

/// A key that expires: when its SET was invoked, its TTL, and how often it was missing.
#[derive(Clone, Copy, Debug)]
struct Timer {
    tag: usize,
    set_at: u64,
    ms: u64,
    misses: u32,
}

/// A native client that takes fencing tokens.
#[derive(Debug, Default)]
struct Native {
    /// The op under way: its number, its tag, and when it was sent.
    call: Option<(u64, usize, u64)>,
    routes: [Shard; TAGS.len()],
    tokens: [i64; TAGS.len()],
}

#[derive(Debug)]
pub(super) struct Clients {
    random: Random,
    groups: Shard,
    think: u64,
    all: Vec<Client>,
    native: Native,
    counters: BTreeMap<(usize, usize), Counter>,
    /// The keys that are known to exist or to be deleted, by their numbers.
    known: BTreeMap<u64, bool>,
    timer: Option<Timer>,
    /// When the faults are over: the moves that there were, and then the reads that are left.
    moves: Option<u64>,
    last_reads: Option<Vec<(Action, usize)>>,
}

fn tag_of(number: u64) -> usize {
    (number / MS) as usize % TAGS.len()
}

impl Clients {
    pub(super) fn new(random: &mut Random, groups: Shard) -> Clients {
        use Role::{Counts, Deletes, Operates, Times};
        let client = |role| Client {
            role,
            next_at: 100 * MS,
            call: None,
            routes: Default::default(),
        };
        Clients {
            random: random.fork(),
            groups,
            think: random.pick(&[2 * MS, 8 * MS, 20 * MS]),
            all: [Counts, Counts, Counts, Deletes, Times, Operates]
                .map(client)
                .into(),
            native: Native::default(),
            counters: BTreeMap::new(),
            known: BTreeMap::new(),
            timer: None,
            moves: None,
            last_reads: None,
        }
    }

    /// Once they are told to finish, they wait for one more move, and read all keys. Returns whether they have.
    pub(super) fn tick(&mut self, shared: &Shared, network: &mut Network, finishes: bool) -> bool {
        let moves = shared.counts.borrow().get("moves").copied().unwrap_or(0);
        let works = !finishes || *self.moves.get_or_insert(moves) == moves;
        let mut all = std::mem::take(&mut self.all);
        for client in &mut all {
            self.receive(client, shared);
            if client.call.is_none() && client.next_at <= shared.now.get() {
                let next = match works {
                    true => Some(self.choose(client, shared)),
                    false => self.last_reads.as_mut().and_then(Vec::pop),
                };
                if let Some((action, tag)) = next {
                    self.begin(client, action, tag, shared);
                }
            }
        }
        let is_idle = all.iter().all(|it| it.call.is_none());
        self.all = all;
        self.take_tokens(shared, network, works);
        if !works && is_idle && self.last_reads.is_none() && shared.is_at_rest(self.groups.into()) {
            let counters = (self.counters.keys()).map(|&(tag, kind)| {
                (
                    Action::Count {
                        kind,
                        increments: false,
                    },
                    tag,
                )
            });
            let known = self
                .known
                .iter()
                .map(|(key, exists)| (Action::Look(*key, *exists), tag_of(*key)));
            self.last_reads = Some(counters.chain(known).collect());
        }
        let has_finished = is_idle && self.last_reads.as_ref().is_some_and(Vec::is_empty);
        for (key, counter) in self.counters.iter_mut().filter(|_| has_finished) {
            (counter.check()).unwrap_or_else(|why| shared.fail(format!("counter {key:?}: {why}")));
        }
        has_finished
    }

    fn choose(&mut self, client: &mut Client, shared: &Shared) -> (Action, usize) {
        let (now, random) = (shared.now.get(), &mut self.random);
        client.next_at = now
            + MS
            + random.below(if client.role == Role::Operates {
                120 * MS
            } else {
                self.think
            });
        let (tag, recent) = (
            random.index(TAGS.len()),
            self.known.iter().rev().nth(random.index(12)),
        );
        match (client.role, recent, self.timer) {
            (Role::Counts, ..) => (
                Action::Count {
                    kind: random.index(COUNTERS.len()),
                    increments: random.chance(650),
                },
                tag,
            ),
            (Role::Deletes, Some((key, true)), _) if random.chance(500) => {
                (Action::Delete(*key), tag_of(*key))
            }
            (Role::Deletes, Some((key, exists)), _) if random.chance(400) => {
                (Action::Look(*key, *exists), tag_of(*key))
            }
            (Role::Deletes, ..) => (Action::Create(now), tag_of(now)),
            (Role::Times, _, Some(timer)) if timer.misses < 3 => (Action::Watch, timer.tag),
            // The last tag has no deadlines, so its target counts its keys.
            (Role::Times, ..) => (
                Action::Expire(random.pick(&[20, 100, 300])),
                tag % (TAGS.len() - 1),
            ),
            (Role::Operates, ..) => (Action::Operate, tag),
        }
    }

    fn begin(&mut self, client: &mut Client, action: Action, tag: usize, shared: &Shared) {
        let (now, prefix) = (shared.now.get(), TAGS[tag]);
        let text = match action {
            Action::Count { kind, increments } => {
                let (increment, read, _) = COUNTERS[kind];
                (if increments { increment } else { read })
                    .replace(" @", &format!(" {prefix}{kind}"))
            }
            Action::Create(key) => format!("set {prefix}key{key} 1"),
            Action::Delete(key) => {
                self.known.remove(&key);
                format!("del {prefix}key{key}")
            }
            Action::Look(key, _) => format!("get {prefix}key{key}"),
            Action::Expire(ms) => {
                self.timer = None;
                format!("set {prefix}timer{now} 1 px {ms}")
            }
            Action::Watch => format!("get {prefix}timer{}", self.timer.unwrap().set_at),
            Action::Operate => {
                let source = shared.owners(slot(tag)).pop().unwrap_or(0);
                let target = (source + 1 + self.random.below(u64::from(self.groups) - 1) as Shard)
                    % self.groups;
                let (slot, node) = (slot(tag), digest(format!("{NAME} {target} 0").as_bytes()));
                client.routes[tag] = source;
                match self.moves.is_none() && self.random.chance(120) {
                    true => "cluster cancelslotmigrations".to_owned(),
                    false => format!("cluster migrateslots slotsrange {slot} {slot} node {node}"),
                }
            }
        };
        let stream = self.send(&text, (client.routes[tag], None), shared);
        client.call = Some(Call {
            action,
            tag,
            text,
            invoked: now,
            stream,
            input: Vec::new(),
        });
    }

    /// Sends a command to a replica, or to any of its group.
    fn send(
        &mut self,
        text: &str,
        (shard, replica): (Shard, Option<usize>),
        shared: &Shared,
    ) -> Stream {
        let processes = shared.processes.borrow();
        let own: Vec<_> = processes
            .iter()
            .filter(|(at, _)| at.0 == shard && replica.is_none_or(|it| it == at.1))
            .collect();
        let stream = own[self.random.index(own.len())].1.sockets.connect(1 << 20);
        stream.send(format!("{text}\r\n").as_bytes());
        stream
    }

    fn receive(&mut self, client: &mut Client, shared: &Shared) {
        let Some(call) = &mut client.call else {
            return;
        };
        call.input.extend(call.stream.take());
        let mut rest = &call.input[..];
        let reply = call
            .text
            .lines()
            .map(|_| Reply::take(&mut rest))
            .last()
            .flatten();
        if reply.is_none() && !call.stream.is_closed() && shared.now.get() < call.invoked + TIMEOUT
        {
            return;
        }
        let text = String::from_utf8_lossy(&call.input);
        if let Some((_, rest)) = text.split_once("-MOVED ").filter(|_| reply.is_some()) {
            let (shard, replica) = replica_at(
                rest.lines()
                    .next()
                    .unwrap()
                    .rsplit(':')
                    .next()
                    .unwrap()
                    .parse()
                    .unwrap(),
            );
            shared.count("redirected");
            client.routes[call.tag] = shard;
            (call.stream, call.input) = (
                self.send(&call.text, (shard, Some(replica)), shared),
                Vec::new(),
            );
            return;
        }
        let call = client.call.take().unwrap();
        match reply {
            Some(Reply::Error(code))
                if matches!(call.action, Action::Operate) || code != "UNKNOWN" =>
            {
                let is_expected = ["TRYAGAIN", "CLUSTERDOWN", "EXECABORT"].contains(&&*code);
                if !is_expected && !matches!(call.action, Action::Operate) {
                    shared.fail(format!("{}: {}", call.text, call.input.escape_ascii()));
                }
                self.repeat_last(&call);
            }
            None | Some(Reply::Error(_)) => {
                if let Action::Count {
                    kind,
                    increments: true,
                } = call.action
                {
                    self.counters
                        .entry((call.tag, kind))
                        .or_default()
                        .unknown
                        .push(call.invoked);
                }
                shared.count("unknown");
                self.repeat_last(&call);
            }
            Some(Reply::Array(mut replies)) => self.on_reply(&call, &replies.remove(0), shared),
            Some(reply) => self.on_reply(&call, &reply, shared),
        }
    }

    fn repeat_last(&mut self, call: &Call) {
        (self.last_reads.iter_mut()).for_each(|reads| reads.push((call.action, call.tag)));
    }

    fn on_reply(&mut self, call: &Call, reply: &Reply, shared: &Shared) {
        let (invoked, returned, exists) = (call.invoked, shared.now.get(), *reply != Reply::Nil);
        let wrong = |what: &str| {
            shared.fail(format!(
                "{what}: {} at {invoked}..{returned} gave {reply:?}",
                call.text
            ))
        };
        match call.action {
            Action::Count { kind, increments } => {
                let value = if let Reply::Text(text) = reply {
                    text.parse::<u64>().unwrap() / COUNTERS[kind].2
                } else {
                    0
                };
                let seen = &mut self.counters.entry((call.tag, kind)).or_default().seen;
                seen.push(Seen {
                    invoked,
                    returned,
                    increments,
                    value,
                });
                shared.count("counted");
            }
            Action::Create(key) => drop(self.known.insert(key, true)),
            Action::Delete(key) if *reply == Reply::of(1) => {
                self.known.insert(key, false);
                shared.count("deleted");
            }
            Action::Delete(_) => wrong("a key is lost"),
            Action::Look(_, expected) if exists != expected => wrong("a key is lost, or is back"),
            Action::Expire(ms) => {
                self.timer = Some(Timer {
                    tag: call.tag,
                    set_at: invoked,
                    ms,
                    misses: 0,
                })
            }
            Action::Watch => {
                let timer = self.timer.as_mut().unwrap();
                // Clocks drift by up to 6 %, and count whole milliseconds.
                let is_early = returned + 2 * MS < timer.set_at + timer.ms * MS * 7 / 8
                    && shared.jumped.get() < timer.set_at;
                match (exists, timer.misses) {
                    (false, _) if is_early => wrong("a key has expired early"),
                    (true, 1..) => wrong("an expired key is back"),
                    (false, 0) => shared.count("expired"),
                    _ => {}
                }
                timer.misses += u32::from(!exists);
            }
            Action::Look(..) | Action::Operate => {}
        }
    }

    /// Each write of a key gives it a higher version, at whichever group.
    fn take_tokens(&mut self, shared: &Shared, network: &mut Network, works: bool) {
        let (native, now) = (&mut self.native, shared.now.get());
        if let Some((number, tag, sent)) = native.call {
            match network
                .native
                .remove(&number)
                .as_deref()
                .map(PipelineResult::decode)
            {
                Some(Ok(PipelineResult::Executed { answers, .. })) => {
                    let Some(Answer::Integer(token)) = answers.last() else {
                        panic!("{answers:?}");
                    };
                    if std::mem::replace(&mut native.tokens[tag], token) >= token {
                        shared.fail(format!(
                            "the fencing token of {} has fallen to {token}",
                            TAGS[tag]
                        ));
                    }
                    shared.count("tokens");
                }
                Some(Ok(PipelineResult::Refused(error))) => {
                    native.routes[tag] =
                        Moved::parse(error).map_or(native.routes[tag], |it| it.shard);
                }
                None if now < sent + TIMEOUT / 8 => return,
                _ => {}
            }
            native.call = None;
        }
        if works && self.random.chance(100) {
            let (tag, seed) = (self.random.index(TAGS.len()), self.random.next());
            let (key, mut pipeline) = (
                format!("{}lock", TAGS[tag]),
                Pipeline::new(Asker { time: seed, seed }),
            );
            assert!(
                pipeline.push(&[b"incr", key.as_bytes()])
                    && pipeline.push(&[b"watch", key.as_bytes()])
            );
            native.call = Some((
                network.send_native(now, native.routes[tag], pipeline.encode()),
                tag,
                now,
            ));
        }
    }
}

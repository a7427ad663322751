//! A client that coordinates through the store, with the commands of the shipped library: it takes,
//! renews and releases a lock, sets keys that expire, takes numbers of a sequence, and watches that
//! sequence. It has one request in flight. [`Promises`] checks what all such clients are told.

mod promises;

use std::rc::Rc;

use electrode_store::answer::Answer;
use electrode_store::kv::NewValue;
use electrode_store::pipeline::{Asker, Pipeline, PipelineResult};
use electrode_store::{KvOp, KvResult};

use crate::plan::{MS, Plan};
use crate::random::Random;

pub(crate) use promises::Promises;
use promises::{COUNT, Grant};

const LOCK: &str = "lock";
const SEQUENCE: &str = "sequence";

/// The request in flight. Times are by [`Coordinator::clock`].
enum Asked {
    Take { value: String, until: u64 },
    Renew { until: u64 },
    Release,
    Set { key: String, until: u64 },
    Probe { until: u64 },
    Numbers,
    Changes,
}

pub(crate) struct Coordinator {
    index: usize,
    random: Random,
    /// Parts per million by which a replica's clock may run fast, and by how much any has jumped.
    drift: u64,
    jumped: u64,
    requests: u64,
    asked: Option<Asked>,
    /// The lock that it holds or held, and the key's version.
    held: Option<(Rc<Grant>, u64)>,
    /// A key that expires, and until when it has to exist.
    expiring: Option<(String, u64)>,
    /// Its watch's position, and the sequence's value there unless changes were forgotten.
    watched: (u64, Option<u64>),
}

/// Commands as one op; a transaction if the lock's key has to have this version.
fn commands(version: Option<u64>, commands: &[&[&str]]) -> Vec<u8> {
    let mut pipeline = match version {
        Some(version) => Pipeline::transaction(Asker::default(), &[(LOCK.as_bytes(), version)]),
        None => Pipeline::new(Asker::default()),
    };
    assert!(commands.iter().all(|words| pipeline.push(words)));
    pipeline.encode()
}

/// The op that takes a lock, if it is free.
pub(crate) fn take_lock(name: &str, value: &str, ttl_ms: u64) -> Vec<u8> {
    let set = ["set", name, value, "nx", "px", &ttl_ms.to_string()];
    commands(None, &[&set, &["watch", name], &["get", name]])
}

/// The fencing token in the result of [`take_lock`], if it has taken the lock.
pub(crate) fn token_of(result: &[u8], value: &str) -> Option<u64> {
    match answers(result)[..] {
        [_, _, Answer::Integer(token), Answer::Bulk(holder)] if holder == value.as_bytes() => {
            Some(token.cast_unsigned())
        }
        _ => None,
    }
}

/// Empty if nothing was executed.
fn answers(result: &[u8]) -> Vec<Answer<'_>> {
    match PipelineResult::decode(result) {
        Ok(PipelineResult::Executed { answers, .. }) => answers.collect(),
        _ => Vec::new(),
    }
}

impl Coordinator {
    pub(crate) fn new(plan: &Plan, index: usize) -> Coordinator {
        Coordinator {
            index,
            random: Random::new(plan.seed ^ 0xc00d ^ (index as u64) << 32),
            drift: plan.drift,
            jumped: 0,
            requests: 0,
            asked: None,
            held: None,
            expiring: None,
            watched: (0, Some(0)),
        }
    }

    /// A replica's boot clock has jumped, as after a suspension. That is time which has passed.
    pub(crate) fn jump(&mut self, by: u64) {
        self.jumped += by;
    }

    /// A clock that no replica's boot clock outruns. Wall clocks have no part in it.
    fn clock(&self, now: u64) -> u64 {
        now + now * self.drift / 1_000_000 + self.jumped
    }

    /// The next op, and whether it is a read. The request before it may have had no reply.
    pub(crate) fn next(&mut self, now: u64) -> (Vec<u8>, bool) {
        self.requests += 1;
        let unique = format!("{}:{}", self.index, self.requests);
        let ttl_ms = self.random.pick(&[20, 100, 300]);
        let (ttl, until) = (ttl_ms.to_string(), self.clock(now) + ttl_ms * MS);
        let (asked, op, read) = match (self.random.below(10), &self.held, &self.expiring) {
            (0..4, None, _) => {
                let op = take_lock(LOCK, &unique, ttl_ms);
                let value = unique;
                (Asked::Take { value, until }, op, false)
            }
            (0..3, Some((grant, version)), _) => {
                // A shorter TTL counts from the moment that it is sent.
                grant.until.set(grant.until.get().min(until));
                let op = commands(
                    Some(*version),
                    &[&["pexpire", LOCK, &ttl], &["watch", LOCK]],
                );
                (Asked::Renew { until }, op, false)
            }
            (3, Some((grant, version)), _) => {
                grant.until.set(0);
                let op = commands(Some(*version), &[&["del", LOCK]]);
                (Asked::Release, op, false)
            }
            (4..6, _, None) => {
                let op = commands(None, &[&["set", &unique, "", "px", &ttl]]);
                (Asked::Set { key: unique, until }, op, false)
            }
            (4..6, _, Some((key, until))) => {
                let op = commands(None, &[&["exists", key]]);
                (Asked::Probe { until: *until }, op, self.random.chance(500))
            }
            (6..8, ..) => {
                let op = commands(None, &[&["incrby", SEQUENCE, &COUNT.to_string()]]);
                (Asked::Numbers, op, false)
            }
            _ => {
                let (prefix, after) = (SEQUENCE.as_bytes(), Some(self.watched.0));
                (
                    Asked::Changes,
                    KvOp::Changes { prefix, after }.encode(),
                    true,
                )
            }
        };
        if matches!(asked, Asked::Release) {
            self.held = None;
        }
        self.asked = Some(asked);
        (op, read)
    }

    /// Takes the store's result, which has this place in the order.
    pub(crate) fn on_result(&mut self, result: &[u8], place: u64, now: u64, all: &mut Promises) {
        let now = self.clock(now);
        let asked = self.asked.take().expect("a request was in flight");
        match (asked, &answers(result)[..]) {
            (Asked::Take { value, until }, _) => {
                let granted = |token| (all.granted(token, place, now, until), token);
                self.held = token_of(result, &value).map(granted);
            }
            (Asked::Renew { until }, [Answer::Integer(1), _, Answer::Integer(version)]) => {
                if let Some((grant, known)) = &mut self.held {
                    *known = version.cast_unsigned();
                    all.renewed(grant, until);
                }
                // A holder that dies leaves its lock to expire.
                self.held.take_if(|_| self.random.chance(200));
            }
            (Asked::Renew { .. }, _) => self.held = None,
            (Asked::Set { key, until }, [_]) => self.expiring = Some((key, until)),
            (Asked::Probe { until }, [Answer::Integer(0)]) => {
                self.expiring = None;
                all.expired(now, until);
            }
            (Asked::Numbers, [Answer::Integer(last)]) => all.taken(place, last.cast_unsigned()),
            (Asked::Changes, _) => self.on_changes(result, place, all),
            _ => {}
        }
    }

    fn on_changes(&mut self, result: &[u8], place: u64, all: &mut Promises) {
        match KvResult::decode(result) {
            Ok(KvResult::Changes {
                changes,
                upto,
                present,
            }) => {
                for change in changes {
                    let NewValue::String(text) = change.new else {
                        panic!("the sequence became {:?}", change.new);
                    };
                    let value = String::from_utf8_lossy(text).parse().expect("a number");
                    all.watched(self.watched.1.replace(value), value);
                }
                self.watched.0 = upto;
                if let Some(last) = self.watched.1.filter(|_| upto == present) {
                    all.caught_up(place, last);
                }
            }
            Ok(KvResult::Compacted { present }) => self.watched = (present, None),
            other => panic!("a watch got {other:?}"),
        }
    }
}

//! Writers that append numbers, and a check that each acknowledged number is stored once and in
//! order.

use std::collections::{BTreeSet, VecDeque};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::Result;
use electrode_client::{Client, RequestError};
use electrode_load::{Connection, Outcome, Replies};
use electrode_store::{KvOp, KvResult};

use super::harness::Group;

/// The limit for the length of each key's value; the store allows 1,000 KiB.
const KEY_BYTES: usize = 30_000;

/// The properties of a load.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shape {
    /// The number of sessions, each with its own keys.
    pub(crate) writers: usize,
    /// The number of requests that each session has in flight.
    pub(crate) depth: usize,
    /// The length of each appended value.
    pub(crate) bytes: usize,
    /// The pause of each session after an answer, which leaves CPU time for the replicas.
    pub(crate) pause: Duration,
}

impl Default for Shape {
    fn default() -> Shape {
        Shape {
            writers: 4,
            depth: 2,
            bytes: 12,
            pause: Duration::from_millis(4),
        }
    }
}

/// A running load.
pub(crate) struct Load {
    shape: Shape,
    running: electrode_load::Load,
    records: Vec<Arc<Mutex<Record>>>,
}

/// A session that appends its numbers in order.
struct Writer {
    index: usize,
    shape: Shape,
    client: Client,
    /// Slot, number and reply of each append in flight.
    in_flight: VecDeque<(usize, u64, Pending)>,
    record: Arc<Mutex<Record>>,
}

type Pending = Pin<Box<dyn Future<Output = Result<Vec<u8>, RequestError>> + Send>>;

/// The record of one writer's appends.
#[derive(Default)]
struct Record {
    acknowledged: BTreeSet<u64>,
    /// The appends whose outcome isn't known.
    unknown: BTreeSet<u64>,
    /// The number of numbers used.
    numbers: u64,
}

/// The checked results of a load.
pub(crate) struct Proved {
    /// The number of acknowledged appends.
    pub(crate) acknowledged: usize,
    /// The number of the other appends.
    pub(crate) failed: u64,
    /// The longest time that an append waited for its answer.
    pub(crate) slowest: Duration,
    replies: Replies,
}

impl Load {
    /// Starts writing, from the clients' host.
    pub(crate) fn start(group: &Group, shape: Shape) -> Load {
        let records: Vec<_> = (0..shape.writers).map(|_| Arc::default()).collect();
        let mut running = electrode_load::Load::default();
        for (index, record) in records.iter().cloned().enumerate() {
            let writer = Writer {
                index,
                shape,
                client: group.connect(),
                in_flight: VecDeque::new(),
                record,
            };
            running.add(Box::new(writer)).unwrap();
        }
        Load {
            shape,
            running,
            records,
        }
    }

    /// The number of appends acknowledged so far.
    pub(crate) fn acknowledged(&self) -> u64 {
        self.running.acknowledged()
    }

    /// Waits until this many more appends have been acknowledged.
    #[track_caller]
    pub(crate) fn wait_for(&self, group: &Group, more: u64) {
        let target = self.acknowledged() + more;
        group.poll("more commits", || {
            (self.acknowledged() >= target).then_some(())
        });
    }

    /// How many appends of loads of this shape the group has. Each writer's have to be there without a
    /// gap.
    #[track_caller]
    pub(crate) fn count(group: &Group, shape: Shape) -> u64 {
        let client = group.connect();
        let writers = (0..shape.writers).map(|writer| {
            let mut next = 0;
            loop {
                let there = read(&client, writer, next / shape.numbers_of_a_key());
                for number in &there {
                    assert_eq!(*number, next, "writer {writer}");
                    next += 1;
                }
                if next == 0 || next % shape.numbers_of_a_key() != 0 || there.is_empty() {
                    return next;
                }
            }
        });
        writers.sum()
    }

    /// Ends the load without a check.
    pub(crate) fn stop(self) {
        self.running.end().unwrap();
    }

    /// Ends the load and reads everything back. Each acknowledged number has to be there once and
    /// in order. Besides them there may only be appends with an unknown outcome.
    #[track_caller]
    pub(crate) fn prove(self, group: &Group) -> Proved {
        let replies = self.running.end().unwrap();
        assert!(replies.count() > 0, "nothing was acknowledged");
        let (client, mut sent) = (group.connect(), 0);
        for (index, record) in self.records.iter().enumerate() {
            let record = record.lock().unwrap();
            let keys = 0..record.numbers.div_ceil(self.shape.numbers_of_a_key());
            let there: Vec<u64> = keys.flat_map(|key| read(&client, index, key)).collect();
            record.check(index, &there);
            sent += record.numbers;
        }
        Proved {
            acknowledged: replies.count(),
            failed: sent - replies.count() as u64,
            slowest: replies.latency(1000),
            replies,
        }
    }
}

impl Proved {
    /// The longest time between two answers to any writer that began within `span` after `since`.
    pub(crate) fn longest_silence_within(&self, since: Instant, span: Duration) -> Duration {
        let answers = self.replies.times().map(|(_, answered)| answered);
        let answers = answers.filter(|answered| *answered >= since && *answered - since <= span);
        let times: Vec<Instant> = std::iter::once(since).chain(answers).collect();
        let silences = times.windows(2).map(|pair| pair[1] - pair[0]);
        silences.max().unwrap_or(Duration::MAX)
    }

    /// The longest time that an append waited, of those that were in flight between these moments.
    pub(crate) fn longest_wait(&self, since: Instant, until: Instant) -> Duration {
        let times = self.replies.times();
        let between = times.filter(|(sent, answered)| *answered >= since && *sent <= until);
        let waits = between.map(|(sent, answered)| answered - sent);
        waits.max().unwrap_or(Duration::MAX)
    }

    /// The longest time between two answers to any writer, among those after `since`.
    pub(crate) fn longest_silence(&self, since: Instant) -> Duration {
        self.longest_silence_within(since, Duration::MAX)
    }
}

impl Shape {
    fn numbers_of_a_key(&self) -> u64 {
        (KEY_BYTES / self.bytes) as u64
    }

    /// The op that appends `number`, padded to the length of the load's values.
    fn append(&self, writer: usize, number: u64) -> Vec<u8> {
        let key = key_name(writer, number / self.numbers_of_a_key());
        let value = format!("{number:0width$};", width = self.bytes - 1);
        let op = KvOp::Append {
            key: key.as_bytes(),
            value: value.as_bytes(),
        };
        op.encode()
    }
}

impl Connection for Writer {
    fn slots(&self) -> usize {
        self.shape.depth
    }

    fn send(&mut self, slot: usize) -> Result<()> {
        let next = &mut self.record.lock().unwrap().numbers;
        let reply = self.client.request(self.shape.append(self.index, *next));
        self.in_flight.push_back((slot, *next, Box::pin(reply)));
        *next += 1;
        Ok(())
    }

    fn receive(&mut self) -> Result<Outcome> {
        let (slot, number, reply) = self.in_flight.pop_front().unwrap();
        let reply = smol::block_on(reply);
        let mut record = self.record.lock().unwrap();
        match &reply {
            Ok(result) => {
                let Ok(KvResult::Appended { .. }) = KvResult::decode(result) else {
                    panic!("append {number} was answered by {result:?}");
                };
                record.acknowledged.insert(number);
            }
            Err(error) => record
                .unknown
                .extend(error.outcome_unknown().then_some(number)),
        }
        let acknowledged = reply.is_ok();
        Ok(Outcome { slot, acknowledged })
    }

    fn pause(&mut self) {
        std::thread::sleep(self.shape.pause);
    }
}

impl Record {
    #[track_caller]
    fn check(&self, writer: usize, there: &[u64]) {
        if let Some(pair) = there.windows(2).find(|pair| pair[0] >= pair[1]) {
            panic!("writer {writer}: {} is followed by {}", pair[0], pair[1]);
        }
        let there: BTreeSet<u64> = there.iter().copied().collect();
        let lost: Vec<_> = self.acknowledged.difference(&there).collect();
        assert!(
            lost.is_empty(),
            "writer {writer}: acknowledged, and lost: {lost:?}"
        );
        let may_be: BTreeSet<u64> = self.acknowledged.union(&self.unknown).copied().collect();
        let foreign: Vec<_> = there.difference(&may_be).collect();
        assert!(
            foreign.is_empty(),
            "writer {writer}: never appended, but there: {foreign:?}"
        );
    }
}

fn key_name(writer: usize, key: u64) -> String {
    format!("writer-{writer}-{key}")
}

/// The numbers under one of a writer's keys.
fn read(client: &Client, writer: usize, key: u64) -> Vec<u64> {
    let key = key_name(writer, key);
    let op = KvOp::Get {
        key: key.as_bytes(),
    };
    let result = smol::block_on(client.request(op.encode())).unwrap();
    let Ok(KvResult::Value(value)) = KvResult::decode(&result) else {
        panic!("not a value: {result:?}");
    };
    numbers(value.unwrap_or_default())
}

/// The numbers in a value.
fn numbers(value: &[u8]) -> Vec<u64> {
    let text = std::str::from_utf8(value).unwrap();
    let numbers = text.split_terminator(';');
    numbers.map(|number| number.parse().unwrap()).collect()
}

//! Writers that append numbers, and a check that each acknowledged number is stored once and in
//! order.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use electrode_apps::{KvOp, KvResult};
use electrode_client::{Client, RequestError};
use electrode_lab::patience;

use super::harness::{Group, connect};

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
    stop: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
    writers: Vec<JoinHandle<Writer>>,
}

impl Drop for Load {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// The record of one writer's appends.
#[derive(Default)]
struct Writer {
    acknowledged: BTreeSet<u64>,
    /// The appends whose outcome isn't known.
    unknown: BTreeSet<u64>,
    /// When each append that was acknowledged was made, and answered.
    answers: Vec<(Instant, Instant)>,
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
    /// The time of each answer.
    answers: Vec<Instant>,
    /// When each append was made, and how long it waited for its answer.
    waits: Vec<(Instant, Duration)>,
}

impl Load {
    /// Starts writing, from the clients' host.
    pub(crate) fn start(group: &Group, shape: Shape) -> Load {
        let stop = Arc::new(AtomicBool::new(false));
        let acknowledged = Arc::new(AtomicU64::new(0));
        let writers = (0..shape.writers).map(|index| {
            let (stop, acknowledged) = (Arc::clone(&stop), Arc::clone(&acknowledged));
            let (host, addresses) = (group.client.clone(), group.addresses.clone());
            thread::spawn(move || {
                let client = connect(&host, &addresses, patience());
                let mut writer = Writer::default();
                let mut flying = VecDeque::new();
                loop {
                    if !stop.load(Ordering::Relaxed) && flying.len() < shape.depth {
                        let number = writer.numbers;
                        writer.numbers += 1;
                        let answer = client.request(shape.append(index, number));
                        flying.push_back((number, Instant::now(), answer));
                        continue;
                    }
                    let Some((number, sent, answer)) = flying.pop_front() else {
                        return writer;
                    };
                    let answer = smol::block_on(answer);
                    if writer.on_answer(number, sent, answer) {
                        acknowledged.fetch_add(1, Ordering::Relaxed);
                    }
                    thread::sleep(shape.pause);
                }
            })
        });
        Load {
            writers: writers.collect(),
            shape,
            stop,
            acknowledged,
        }
    }

    /// The number of appends acknowledged so far.
    pub(crate) fn acknowledged(&self) -> u64 {
        self.acknowledged.load(Ordering::Relaxed)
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

    /// Ends the load and reads everything back. Each acknowledged number has to be there once and
    /// in order. Besides them there may only be appends with an unknown outcome.
    #[track_caller]
    pub(crate) fn prove(mut self, group: &Group) -> Proved {
        self.stop.store(true, Ordering::Relaxed);
        let writers = self.writers.drain(..).map(|writer| writer.join().unwrap());
        let writers: Vec<Writer> = writers.collect();
        let client = group.connect();
        let mut proved = Proved {
            acknowledged: 0,
            failed: 0,
            slowest: Duration::ZERO,
            answers: Vec::new(),
            waits: Vec::new(),
        };
        for (index, writer) in writers.into_iter().enumerate() {
            let mut there = Vec::new();
            let keys = writer.numbers.div_ceil(self.shape.numbers_of_a_key());
            for key in 0..keys {
                there.extend(read(&client, index, key));
            }
            writer.check(index, &there);
            proved.acknowledged += writer.acknowledged.len();
            proved.failed += writer.numbers - writer.acknowledged.len() as u64;
            for (made, answered) in writer.answers {
                proved.answers.push(answered);
                proved.waits.push((made, answered - made));
                proved.slowest = proved.slowest.max(answered - made);
            }
        }
        proved.answers.sort_unstable();
        assert!(proved.acknowledged > 0, "nothing was acknowledged");
        proved
    }
}

impl Proved {
    /// The longest time between two answers to any writer that began within `span` after `since`.
    pub(crate) fn longest_silence_within(&self, since: Instant, span: Duration) -> Duration {
        let within = |answer: &&Instant| **answer >= since && **answer <= since + span;
        let answers = self.answers.iter().filter(within).copied();
        let times: Vec<Instant> = std::iter::once(since).chain(answers).collect();
        let silences = times.windows(2).map(|pair| pair[1] - pair[0]);
        silences.max().unwrap_or(Duration::MAX)
    }

    /// The longest time that an append waited, of those that were in flight between these moments.
    pub(crate) fn longest_wait(&self, since: Instant, until: Instant) -> Duration {
        let between = |wait: &&(Instant, Duration)| wait.0 + wait.1 >= since && wait.0 <= until;
        let waits = self.waits.iter().filter(between);
        waits.map(|(_, wait)| *wait).max().unwrap_or(Duration::MAX)
    }

    /// The longest time between two answers to any writer, among those after `since`.
    pub(crate) fn longest_silence(&self, since: Instant) -> Duration {
        let answers = self.answers.iter().filter(|answer| **answer > since);
        let times: Vec<Instant> = std::iter::once(since).chain(answers.copied()).collect();
        let silences = times.windows(2).map(|pair| pair[1] - pair[0]);
        silences.max().unwrap_or(Duration::MAX)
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

impl Writer {
    /// Records an answer. Returns whether it was an acknowledgement.
    fn on_answer(
        &mut self,
        number: u64,
        sent: Instant,
        answer: Result<Vec<u8>, RequestError>,
    ) -> bool {
        match answer {
            Ok(result) => {
                let Ok(KvResult::Appended { .. }) = KvResult::decode(&result) else {
                    panic!("append {number} was answered by {result:?}");
                };
                self.answers.push((sent, Instant::now()));
                self.acknowledged.insert(number);
                true
            }
            Err(error) => {
                if error.outcome_unknown() {
                    self.unknown.insert(number);
                }
                false
            }
        }
    }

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

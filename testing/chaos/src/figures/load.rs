//! The clients of a figure, in a closed loop: each sends its next request when the last one is
//! answered. All times are recorded.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use electrode_apps::KvOp;
use electrode_client::{Client, Options};
use electrode_lab::Host;

use super::etcd::Etcd;

/// Longer than any measurement: a request without an answer for this long ends the figure with an
/// error.
const DEADLINE: Duration = Duration::from_secs(30);

/// The number of clients, and the size of their values.
#[derive(Clone, Copy, Debug)]
pub(super) struct Plan {
    pub(super) clients: usize,
    pub(super) value_bytes: usize,
}

/// One request; times are since the load began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Answer {
    pub(super) client: usize,
    pub(super) asked: Duration,
    pub(super) answered: Duration,
}

/// The running clients. Dropping this ends them.
#[derive(Debug)]
pub(super) struct Load {
    begun: Instant,
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<Result<Vec<Answer>>>>,
}

impl Load {
    /// Starts the clients on this host; each puts values under a key of its own.
    pub(super) fn start(host: &Host, replicas: &[SocketAddr], plan: Plan) -> Result<Load> {
        Load::of_ops(host, replicas, plan.clients, |number| {
            let (key, value) = (format!("key-{number}"), vec![7; plan.value_bytes]);
            let key = key.as_bytes();
            let op = KvOp::Put { key, value: &value }.encode();
            move || op.clone()
        })
    }

    /// Starts so many clients on this host. For each client `ops` makes the source of its
    /// operations.
    pub(super) fn of_ops<F: FnMut() -> Vec<u8> + Send + 'static>(
        host: &Host,
        replicas: &[SocketAddr],
        clients: usize,
        ops: impl Fn(usize) -> F,
    ) -> Result<Load> {
        let mut load = Load::empty();
        for number in 0..clients {
            let options = Options {
                deadline: DEADLINE,
                ..Options::new(replicas.to_vec())
            };
            let client = host.in_namespace(|| Client::connect(options))??;
            let mut next = ops(number);
            load.add(number, move || {
                smol::block_on(client.request(next()))?;
                Ok(())
            })?;
        }
        Ok(load)
    }

    /// Starts the same number of clients of etcd, with values of about the same length.
    pub(super) fn of_etcd(etcd: &Etcd, plan: Plan) -> Result<Load> {
        let mut load = Load::empty();
        for number in 0..plan.clients {
            let mut client = etcd.connect(number)?;
            load.add(number, move || client.put(DEADLINE))?;
        }
        Ok(load)
    }

    fn empty() -> Load {
        Load {
            begun: Instant::now(),
            stop: Arc::default(),
            threads: Vec::new(),
        }
    }

    /// Starts a client that makes one request after the other.
    fn add(
        &mut self,
        number: usize,
        mut request: impl FnMut() -> Result<()> + Send + 'static,
    ) -> Result<()> {
        let (begun, stop) = (self.begun, Arc::clone(&self.stop));
        let thread = std::thread::Builder::new().name(format!("client-{number}"));
        let thread = thread.spawn(move || {
            let mut answers = Vec::new();
            while !stop.load(Ordering::Relaxed) {
                let asked = begun.elapsed();
                request().with_context(|| format!("client {number}"))?;
                answers.push(Answer {
                    client: number,
                    asked,
                    answered: begun.elapsed(),
                });
            }
            Ok(answers)
        });
        self.threads.push(thread.context("starting a client")?);
        Ok(())
    }

    /// The time since the load began.
    pub(super) fn now(&self) -> Duration {
        self.begun.elapsed()
    }

    /// Ends the load; returns all answers in order.
    pub(super) fn end(mut self) -> Result<Answers> {
        let length = self.now();
        self.stop.store(true, Ordering::Relaxed);
        let mut all = Vec::new();
        for thread in self.threads.drain(..) {
            all.extend(thread.join().map_err(|_| anyhow!("a client panicked"))??);
        }
        all.sort_unstable_by_key(|answer| answer.answered);
        Ok(Answers { length, all })
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// All answers of a load.
#[derive(Debug, Default)]
pub(super) struct Answers {
    /// The load's duration.
    length: Duration,
    /// Sorted by the time of the answer.
    all: Vec<Answer>,
}

impl Answers {
    /// The number of answers.
    pub(super) fn count(&self) -> usize {
        self.all.len()
    }

    /// Answers per second.
    pub(super) fn rate(&self) -> f64 {
        self.all.len() as f64 / self.length.as_secs_f64()
    }

    /// The time that this share of the answers (in thousandths) took at most.
    pub(super) fn quantile(&self, permille: usize) -> Duration {
        let mut waited: Vec<Duration> = (self.all.iter())
            .map(|one| one.answered - one.asked)
            .collect();
        waited.sort_unstable();
        let rank = (waited.len() * permille).div_ceil(1000);
        let at = waited.get(rank.saturating_sub(1));
        at.copied().unwrap_or(self.length)
    }

    /// The longest time that one client waited for an answer.
    pub(super) fn slowest(&self) -> Duration {
        let waited = self.all.iter().map(|one| one.answered - one.asked);
        waited.max().unwrap_or(self.length)
    }

    /// The longest time between two successive answers to any clients that ended after this moment.
    pub(super) fn longest_gap(&self, after: Duration) -> Duration {
        longest_gap(self.all.iter(), after).unwrap_or(self.length)
    }

    /// The same for a single client: the longest of all clients' own gaps.
    pub(super) fn longest_gap_of_one(&self, after: Duration) -> Duration {
        let clients = self.all.iter().map(|one| one.client).max();
        let of = |client| {
            let own = self.all.iter().filter(move |one| one.client == client);
            longest_gap(own, after).unwrap_or(self.length)
        };
        (0..=clients.unwrap_or_default())
            .map(of)
            .max()
            .unwrap_or(self.length)
    }
}

fn longest_gap<'a>(answers: impl Iterator<Item = &'a Answer>, after: Duration) -> Option<Duration> {
    let mut before = Duration::ZERO;
    let mut longest = None;
    for answer in answers {
        if answer.answered > after {
            longest = longest.max(Some(answer.answered - before));
        }
        before = answer.answered;
    }
    longest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_is_between_two_answers_of_anybody_and_ends_after_the_moment() {
        let ms = Duration::from_millis;
        let answer = |client, asked, answered| Answer {
            client,
            asked: ms(asked),
            answered: ms(answered),
        };
        let answers = Answers {
            length: ms(1000),
            all: vec![
                answer(0, 0, 100),
                answer(1, 0, 500),
                answer(0, 100, 510),
                answer(0, 510, 800),
                answer(1, 500, 900),
            ],
        };
        assert_eq!(answers.rate(), 5.0);
        assert_eq!(answers.slowest(), ms(500));
        assert_eq!(answers.longest_gap(Duration::ZERO), ms(400));
        assert_eq!(answers.longest_gap(ms(505)), ms(290));
        assert_eq!(answers.longest_gap_of_one(ms(505)), ms(410));
        assert_eq!(answers.longest_gap(ms(950)), ms(1000), "nobody any more");
    }
}

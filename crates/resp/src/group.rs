//! Asks the group for all connections, by one session of the client library.
//!
//! A request that finds nothing under way is sent at once. While others are under way, requests
//! gather, and then go together as one op. So many connections cost the group little more than one,
//! and a lone request never waits.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use electrode_apps::answer::Answers;
use electrode_apps::kv::commands::Rehearsal;
use electrode_apps::pipeline::{Asker, Pipeline, PipelineResult};
use electrode_client::{Client, RequestError};
use futures_channel::oneshot;
use smol::Timer;
use smol::lock::Semaphore;

use crate::call::{Call, Kind, Outcome, Request};
use crate::hub::Hub;
use crate::scripts;

/// Most ops of a lane under way at a time. Both lanes together stay below the client's window.
const UNDER_WAY: usize = 8;

/// Requests are put together up to this size, in bytes: the kernel programs still take such an op, in
/// slices.
const GATHERED_BYTES: usize = 10_000;

/// How long this replica may take to execute an op that the group has decided.
const BEHIND: Duration = Duration::from_secs(2);

/// The group, as the connections of a replica ask it.
#[derive(Debug)]
pub(crate) struct Group {
    client: Client,
    reads: Lane,
    writes: Lane,
    seed: AtomicU64,
    hub: Arc<Hub>,
    /// Each script that runs has a turn.
    pub(crate) scripts: Semaphore,
}

/// Requests that may go together.
#[derive(Debug, Default)]
struct Lane(Mutex<Queue>);

#[derive(Debug, Default)]
struct Queue {
    waiting: VecDeque<Job>,
    under_way: usize,
}

/// A connection's request, and where its outcome goes.
#[derive(Debug)]
struct Job {
    request: Request,
    outcome: oneshot::Sender<Outcome>,
}

/// An op, and the jobs in it with their numbers of commands.
#[derive(Debug)]
struct Op {
    bytes: Vec<u8>,
    jobs: Vec<(Job, usize)>,
}

impl Group {
    pub(crate) fn new(client: Client, hub: Arc<Hub>, seed: u64) -> Arc<Group> {
        Arc::new(Group {
            client,
            reads: Lane::default(),
            writes: Lane::default(),
            seed: AtomicU64::new(seed),
            hub,
            scripts: Semaphore::new(scripts::AT_ONCE),
        })
    }

    /// Asks, and waits for the outcome, until the client's deadline at most.
    pub(crate) async fn ask(self: &Arc<Group>, request: Request) -> Outcome {
        let reads = request.kind == Kind::Reads;
        let (sender, outcome) = oneshot::channel();
        self.submit(
            reads,
            [Job {
                request,
                outcome: sender,
            }],
        );
        outcome.await.unwrap_or_else(|_| Outcome::Failed {
            sent: usize::MAX,
            unknown: !reads,
            problem: "this replica stops: whether the command was executed isn't known".to_owned(),
        })
    }

    fn submit(self: &Arc<Group>, reads: bool, jobs: impl IntoIterator<Item = Job>) {
        let mut queue = self.lane(reads).queue();
        queue.waiting.extend(jobs);
        if queue.under_way < UNDER_WAY && !queue.waiting.is_empty() {
            queue.under_way += 1;
            smol::spawn(self.clone().work(reads)).detach();
        }
    }

    fn lane(&self, reads: bool) -> &Lane {
        if reads { &self.reads } else { &self.writes }
    }

    /// Sends ops until no request waits.
    async fn work(self: Arc<Group>, reads: bool) {
        while let Some(op) = self.lane(reads).next_op(self.asker()) {
            let result = if reads {
                self.client.read(op.bytes).await
            } else {
                self.client.request(op.bytes).await
            };
            match result {
                Ok(result) => self.deliver(reads, op.jobs, &result),
                Err(error) => fail(reads, op.jobs, &error),
            }
        }
    }

    /// Gives each job its part of the result. Jobs of which nothing was executed wait again.
    fn deliver(self: &Arc<Group>, reads: bool, jobs: Vec<(Job, usize)>, result: &[u8]) {
        let mut jobs = jobs.into_iter();
        match PipelineResult::decode(result) {
            Ok(PipelineResult::Executed {
                commands,
                mut answers,
            }) => {
                let mut left = commands as usize;
                while let Some((job, commands)) = jobs.next() {
                    let executed = commands.min(left);
                    if executed == 0 && commands > 0 {
                        let rest = jobs.map(|(job, _)| job);
                        let mut queue = self.lane(reads).queue();
                        let again: Vec<_> = std::iter::once(job).chain(rest).collect();
                        again
                            .into_iter()
                            .rev()
                            .for_each(|job| queue.waiting.push_front(job));
                        return;
                    }
                    left -= executed;
                    job.end(Outcome::Executed {
                        commands: u32::try_from(executed).expect("an op has few commands"),
                        answers: take(&mut answers, executed),
                    });
                }
            }
            // The time of an ordinary op decides whether a key has expired.
            Ok(PipelineResult::Overdue) => self.submit(false, jobs.map(|(job, _)| job)),
            Ok(PipelineResult::Aborted) => jobs.for_each(|(job, _)| job.end(Outcome::Aborted)),
            Ok(PipelineResult::Refused(error)) => {
                jobs.for_each(|(job, _)| job.end(Outcome::Refused(error.to_owned())));
            }
            Err(error) => {
                let error = format!("ERR {error}: does the group run with --app kv?");
                jobs.for_each(|(job, _)| job.end(Outcome::Refused(error.clone())));
            }
        }
    }

    /// A copy of the store with everything that was answered so far.
    pub(crate) async fn copy(&self) -> Result<Rehearsal, Outcome> {
        let asker = self.asker();
        let copy = self.hub.await_copy(asker.seed);
        let mut marker = Pipeline::new(asker);
        let fits = marker.push(&["exists", ""]);
        debug_assert!(fits, "it is short");
        if let Err(error) = self.client.request(marker.encode()).await {
            return Err(Outcome::Failed {
                sent: 0,
                unknown: false,
                problem: error.to_string(),
            });
        }
        let late = async {
            Timer::after(BEHIND).await;
            None
        };
        let copy = async { copy.recv().await.ok() };
        let copy = smol::future::or(copy, late).await;
        copy.ok_or_else(|| {
            Outcome::Refused("TRYAGAIN this replica is behind its group: ask another".to_owned())
        })
    }

    fn asker(&self) -> Asker {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let time = now.map_or(0, |now| u64::try_from(now.as_millis()).unwrap_or(u64::MAX));
        // An odd step visits every number.
        let seed = self
            .seed
            .fetch_add(0x9e37_79b9_7f4a_7c15, Ordering::Relaxed);
        Asker { time, seed }
    }
}

impl Lane {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        // A queue is consistent between calls, so a panic elsewhere does no harm.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The next op. `None`: nothing waits, and the caller stops working.
    fn next_op(&self, asker: Asker) -> Option<Op> {
        let mut queue = self.queue();
        loop {
            let Some(first) = queue.waiting.pop_front() else {
                queue.under_way -= 1;
                return None;
            };
            if let Kind::Transaction(watched) = &first.request.kind {
                let watched: Vec<_> = watched.iter().map(|(key, at)| (&key[..], *at)).collect();
                let mut pipeline = Pipeline::transaction(asker, &watched);
                if first.request.push_into(&mut pipeline) == first.request.calls.len() {
                    return Some(Op::of(pipeline, vec![first]));
                }
                first.end(Outcome::Refused(
                    "ERR the transaction is too long".to_owned(),
                ));
                continue;
            }
            let mut pipeline = Pipeline::new(asker);
            let pushed = first.request.push_into(&mut pipeline);
            if pushed == 0 {
                first.end(Outcome::Refused("ERR the command is too long".to_owned()));
                continue;
            }
            let mut bytes = first.request.size();
            let mut jobs = vec![(first, pushed)];
            while let Some(next) = queue.waiting.front() {
                bytes += next.request.size();
                if bytes > GATHERED_BYTES || matches!(next.request.kind, Kind::Transaction(_)) {
                    break;
                }
                let pushed = next.request.push_into(&mut pipeline);
                if pushed == 0 {
                    break;
                }
                jobs.extend(queue.waiting.pop_front().map(|job| (job, pushed)));
            }
            return Some(Op {
                bytes: pipeline.encode(),
                jobs,
            });
        }
    }
}

impl Op {
    fn of(pipeline: Pipeline, jobs: Vec<Job>) -> Op {
        let commands = pipeline.len();
        Op {
            bytes: pipeline.encode(),
            jobs: jobs.into_iter().map(|job| (job, commands)).collect(),
        }
    }
}

impl Job {
    /// The connection may have ended.
    fn end(self, outcome: Outcome) {
        let _ = self.outcome.send(outcome);
    }
}

impl Request {
    /// Adds as many of the commands as have room, and returns their number.
    fn push_into(&self, pipeline: &mut Pipeline) -> usize {
        let calls = &self.calls[self.from..];
        let pushed = calls.iter().take_while(|call| pipeline.push(&call.words()));
        pushed.count()
    }

    fn size(&self) -> usize {
        self.calls[self.from..].iter().map(Call::size).sum()
    }
}

/// The bytes of the answers to the next commands.
fn take(answers: &mut Answers<'_>, commands: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    for answer in std::iter::from_fn(|| answers.next_command()).take(commands) {
        bytes.extend(answer.as_bytes());
    }
    bytes
}

fn fail(reads: bool, jobs: Vec<(Job, usize)>, error: &RequestError) {
    for (job, sent) in jobs {
        job.end(Outcome::Failed {
            sent,
            // A read can be asked again, whether it was executed or not.
            unknown: !reads && error.outcome_unknown(),
            problem: error.to_string(),
        });
    }
}

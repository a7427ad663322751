//! Takes the current move through its phases.

use electrode_redis_machine::Job;
use electrode_store::cluster::{Cluster, Copier, Move, Op, Phase, Reply, Size, Transition};
use electrode_vr::Time;

use super::transfer::{Next, Transfer};
use super::{Reports, Ticket, To, Turn};

#[derive(Debug, Default)]
pub(super) struct Mover {
    /// The op for the move's next step.
    stepping: Option<Ticket>,
    /// Before this time a failed request isn't repeated.
    retry_at: Time,
    /// Since when the next move waits for its target.
    held_since: Option<Time>,
    /// This primary's attempt, with its number.
    attempt: Option<(u64, Stage)>,
    /// Since when the slots are released.
    released: Option<Time>,
    /// The last op's time on the elapsed clock, and when that was first seen.
    clock: (u64, Time),
}

#[derive(Debug)]
enum Stage {
    Begun,
    Measuring(Job<Size>),
    /// The target is asked to take so much, since then.
    Opening(Size, Time, Option<Ticket>),
    Sending(Box<Transfer>),
}

impl Mover {
    /// `unfit` is why the current move's target can't take slots yet.
    pub(super) fn poll(
        &mut self,
        turn: &mut Turn<'_>,
        cluster: &Cluster,
        reports: &Reports,
        unfit: Option<&str>,
    ) {
        let now = turn.now;
        if let Some(Reply::Later(_) | Reply::Refused(_)) = Ticket::reply(&mut self.stepping, now) {
            self.retry_at = now.plus(turn.times.step());
        }
        if self.stepping.is_some() || now < self.retry_at {
            return;
        }
        self.attempt.take_if(|it| Some(it.0) != cluster.own.attempt);
        let unfit = unfit.filter(|_| {
            cluster
                .current_move()
                .is_some_and(|current| current.phase == Phase::Queued)
        });
        self.held_since = unfit.map(|_| self.held_since.unwrap_or(now));
        let Some(current) = cluster.current_move() else {
            return;
        };
        self.released = (current.phase == Phase::Released).then(|| self.released.unwrap_or(now));
        let transition = match self.released {
            Some(since) => {
                // A tool that has seen the end expects all groups to agree.
                let is_late = since.plus(turn.times.reply()) <= now;
                let mut awaited = (cluster.peers.iter())
                    .filter(|(shard, it)| **shard == current.target || !(is_late || it.is_silent));
                awaited
                    .all(|(shard, _)| reports.is_informed(*shard, cluster))
                    .then_some(Transition::Finish)
            }
            None => match unfit.zip(self.held_since) {
                Some((why, since)) => (since.plus(turn.times.give_up()) <= now)
                    .then(|| Transition::Fail(format!("shard {}: {why}", current.target))),
                None => self.go_on(turn, cluster, current, reports),
            },
        };
        if let Some(transition) = transition {
            let (slots, target) = (&current.slots, current.target);
            match &transition {
                Transition::Finish => {
                    tracing::info!("the slots {slots} have moved to shard {target}")
                }
                Transition::Fail(why) => tracing::warn!("the slots {slots} stay here: {why}"),
                _ => {}
            }
            let step = cluster.step;
            (self.released, self.held_since) = (None, None);
            self.stepping = Some(turn.ask_own(&Op::Advance { step, transition }));
        }
    }

    fn begin(&mut self, turn: &mut Turn<'_>) -> Transition {
        let number = turn.calls.random();
        self.attempt = Some((number, Stage::Begun));
        Transition::Begin(number)
    }

    /// A time that the group's elapsed clock has reached.
    fn elapsed(&mut self, turn: &Turn<'_>) -> u64 {
        if self.clock.0 != turn.store.elapsed() || self.clock.1 == Time(0) {
            self.clock = (turn.store.elapsed(), turn.now);
        }
        self.clock.0 + (turn.now.0 - self.clock.1.0) / 1_000_000
    }

    fn go_on(
        &mut self,
        turn: &mut Turn<'_>,
        cluster: &Cluster,
        current: &Move,
        reports: &Reports,
    ) -> Option<Transition> {
        let (now, elapsed) = (turn.now, self.elapsed(turn));
        let fail = |why: &str| Some(Transition::Fail(format!("shard {}: {why}", current.target)));
        let Some((number, stage)) = &mut self.attempt else {
            return Some(self.begin(turn));
        };
        loop {
            *stage = match stage {
                Stage::Begun => {
                    let (store, slots) = (turn.store.clone(), current.slots.clone());
                    Stage::Measuring(turn.workers.start(*number, move || store.size_of(&slots)))
                }
                Stage::Measuring(job) => {
                    job.poll().then_some(())?;
                    let Stage::Measuring(job) = std::mem::replace(stage, Stage::Begun) else {
                        unreachable!("it was matched");
                    };
                    Stage::Opening(job.join(), now, None)
                }
                // The target's report tells whether it takes patches.
                Stage::Opening(..)
                    if reports
                        .all()
                        .any(|(shard, it)| shard == current.target && it.is_none()) =>
                {
                    return None;
                }
                Stage::Opening(size, _, ticket @ None) => {
                    let (report, slots, size) = (cluster.report(), current.slots.clone(), *size);
                    *ticket = Some(turn.ask(
                        To::Shard(current.target),
                        &Op::Import {
                            report,
                            slots,
                            size,
                        },
                    ));
                    return None;
                }
                Stage::Opening(_, since, ticket) => match Ticket::reply(ticket, now)? {
                    Reply::Later(_) if now < since.plus(turn.times.give_up()) => {
                        self.retry_at = now.plus(turn.times.retry());
                        return None;
                    }
                    Reply::Later(why) | Reply::Refused(why) => return fail(&why),
                    _ => {
                        let copier = Copier::new(
                            turn.store,
                            current.slots.clone(),
                            *number,
                            turn.batch_bytes,
                        );
                        let target = reports
                            .fetched()
                            .find(|it| it.report.shard == current.target);
                        let copier = match target.is_some_and(|it| it.supplement.is_some()) {
                            true => copier.patching(),
                            false => copier,
                        };
                        Stage::Sending(Box::new(Transfer::new(copier, current.target, now)))
                    }
                },
                Stage::Sending(transfer) => {
                    let frozen_at = (current.phase == Phase::Frozen).then_some(cluster.step);
                    return match transfer.poll(turn, frozen_at, elapsed) {
                        Next::Wait => None,
                        Next::Step(transition) => Some(transition),
                        Next::Restart => Some(self.begin(turn)),
                        Next::Fail(why) => fail(&why),
                    };
                }
            };
        }
    }
}

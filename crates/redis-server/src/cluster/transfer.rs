//! Sends the keys of an attempt to the target, in rounds. The first has all keys, and each further one those that
//! have changed meanwhile. When the rounds are short, or get no shorter, the slots are frozen for the last.

use std::collections::VecDeque;

use electrode_store::cluster::{Copier, Reply, Shard, Transition};
use electrode_vr::Time;

use super::{Ticket, To, Turn};

/// Most batches under way.
const WINDOW: usize = 4;

/// The slots are frozen after so many rounds that were hardly shorter than the one before.
const STALLED: u32 = 3;

/// What the move needs next.
#[derive(Debug)]
pub(super) enum Next {
    Wait,
    Step(Transition),
    Restart,
    Fail(String),
}

#[derive(Debug)]
pub(super) struct Transfer {
    copier: Copier,
    target: Shard,
    /// The batches that the target hasn't confirmed, each with its request.
    window: VecDeque<(Vec<u8>, Option<Ticket>)>,
    /// When it last confirmed one, or had none to.
    progress: Time,
    /// Why it has not, and when the batches are sent again.
    trouble: (String, Time),
    /// When the round began, its batches so far, and those of the one before.
    round: (Time, usize, usize),
    stalled: u32,
    /// The step at which the slots were frozen for the last round, and whether the seal is in the window.
    last_round: Option<(u64, bool)>,
}

impl Transfer {
    pub(super) fn new(copier: Copier, target: Shard, now: Time) -> Transfer {
        Transfer {
            copier,
            target,
            window: VecDeque::new(),
            progress: now,
            trouble: ("it doesn't reply".into(), now),
            round: (now, 0, usize::MAX),
            stalled: 0,
            last_round: None,
        }
    }

    /// `frozen_at` is the move's step while the slots are frozen.
    pub(super) fn poll(
        &mut self,
        turn: &mut Turn<'_>,
        frozen_at: Option<u64>,
        elapsed: u64,
    ) -> Next {
        let (now, times) = (turn.now, turn.times);
        if let Err(why) = self.take_replies(turn) {
            return Next::Fail(why);
        }
        self.last_round.take_if(|it| Some(it.0) != frozen_at);
        if self.last_round.is_none() {
            if !self.copier.follow(turn.store) {
                return Next::Restart;
            }
            if let Some(step) = frozen_at {
                self.copier.take_changes(true);
                self.last_round = Some((step, false));
            }
        }
        if self.window.is_empty() {
            self.progress = now;
            if self.last_round.is_some_and(|it| it.1) {
                return Next::Step(Transition::Release);
            }
            if frozen_at.is_none() && self.copier.is_round_over() && self.end_round(turn) {
                return Next::Step(Transition::Freeze);
            }
        }
        if frozen_at.is_some() && self.progress.plus(times.frozen()) <= now {
            return Next::Step(Transition::Thaw);
        }
        if self.progress.plus(times.give_up()) <= now {
            return Next::Fail(self.trouble.0.clone());
        }
        self.send(turn, elapsed);
        Next::Wait
    }

    /// The target executes batches in order, so one reply confirms the earlier ones too.
    fn take_replies(&mut self, turn: &Turn<'_>) -> Result<(), String> {
        let (mut confirmed, mut has_failed) = (0, false);
        for (at, (_, ticket)) in self.window.iter_mut().enumerate() {
            match Ticket::reply(ticket, turn.now) {
                Some(Reply::Refused(why)) => return Err(why),
                Some(Reply::Later(why)) => {
                    (self.trouble, has_failed) = ((why, turn.now.plus(turn.times.retry())), true)
                }
                Some(_) => (confirmed, self.progress) = (at + 1, turn.now),
                None => {}
            }
        }
        self.window.drain(..confirmed);
        if has_failed {
            self.window.iter_mut().for_each(|it| it.1 = None);
        }
        Ok(())
    }

    /// Begins the next round, unless it is time to freeze.
    fn end_round(&mut self, turn: &Turn<'_>) -> bool {
        let (began, batches, before) = self.round;
        self.stalled += u32::from(batches > before - before / 4 - usize::from(before > 0));
        let is_short = batches <= WINDOW && turn.now < began.plus(turn.times.retry());
        let freezes = is_short || self.stalled >= STALLED;
        if !freezes {
            self.copier.take_changes(false);
            self.round = (turn.now, 0, batches);
        }
        freezes || self.copier.is_round_over()
    }

    fn send(&mut self, turn: &mut Turn<'_>, elapsed: u64) {
        while self.window.len() < WINDOW
            && self
                .last_round
                .map_or(!self.copier.is_round_over(), |it| !it.1)
        {
            let batch =
                self.copier
                    .next_batch(turn.calls.random(), elapsed, self.last_round.is_some());
            self.last_round
                .iter_mut()
                .for_each(|it| it.1 = self.copier.is_round_over());
            self.window.push_back((batch, None));
            self.round.1 += 1;
        }
        let unsent = self
            .window
            .iter_mut()
            .filter(|it| it.1.is_none() && self.trouble.1 <= turn.now);
        for (batch, ticket) in unsent {
            *ticket = Some(turn.calls.send(
                To::Shard(self.target),
                batch.clone(),
                turn.now,
                turn.times.0,
            ));
        }
    }
}

//! Signs of life (protocol.md, rule 21): numbers that only grow within a view, so that a recorded
//! packet is none.
//!
//! A primary numbers its messages by its own clock since it began to lead. A backup takes a number
//! for a sign of life only when it is higher than every one before, and echoes the highest. The
//! primary takes a backup for a follower only when the echo has grown. A message with an old number
//! is answered all the same, and starts no timer anew.

use crate::ids::{LifeSign, ReplicaId, Time, View};
use crate::message::{GetCheckpoint, GetState, Message, PrepareOk};
use crate::replica::Replica;
use crate::rules::{Rule, kept};
use crate::status::Status;

impl Replica<'_> {
    /// The number of the primary's next message: the time since it began to lead, and never the
    /// same twice.
    pub(in crate::replica) fn next_sign(&mut self) -> LifeSign {
        let since = self.now.0.saturating_sub(self.primary.numbers_since.0);
        let sign = LifeSign(since).max(self.primary.sign.next());
        self.primary.sign = sign;
        for peer in &mut self.peers {
            peer.unanswered.get_or_insert(self.now);
        }
        sign
    }

    /// The primary of the promised view sent a message with this number. If that is a sign of life,
    /// it starts timers anew. A primary that had resigned is in office again: its Resign had a lower
    /// number, and it has said nothing else since (rule 18).
    pub(in crate::replica) fn hear_primary(&mut self, view: View, sign: LifeSign) {
        if self.is_alive(view, sign) {
            if kept(Rule::HeardAgainInOffice) {
                self.view_change.resigned = None;
            }
            // The next commit number shows whether it has missed anything meanwhile.
            let (heard, away) = (self.view_change.heard_primary, self.config.timing.starved);
            if heard.is_some_and(|at| at.plus(away) <= self.now) && kept(Rule::LagIsReported) {
                self.backup.lag.fall_behind();
            }
            self.leadership.speed.writing_until = Time(0);
            self.heard_primary();
        }
    }

    /// Whether this number shows that the primary of `view` has lived since it was last heard, and
    /// not too long ago.
    pub(in crate::replica) fn is_alive(&mut self, view: View, sign: LifeSign) -> bool {
        (self.leadership.detector).on_heartbeat(view, sign, self.now, &self.config)
    }

    /// The highest number heard from the primary of this view, which a backup echoes.
    pub(in crate::replica) fn echo(&self, view: View) -> LifeSign {
        self.leadership.detector.echo(view)
    }

    /// A backup, or its kernel, says that it has heard this sign of the present view. The number is
    /// a time on this replica's own clock. The echo proves that the backup lived then, however late
    /// it comes.
    pub(in crate::replica) fn hear_echo(&mut self, from: ReplicaId, sign: LifeSign) {
        let (latest, given) = (self.primary.sign, self.primary.numbers_since.plus(sign.0));
        let peer = &mut self.peers[from.index()];
        if !kept(Rule::SignsCountOnce) {
            peer.unanswered = None;
        }
        if sign > peer.echo && sign <= latest {
            let silence = peer
                .unanswered
                .map(|first| self.now.0.saturating_sub(first.0));
            peer.echo = sign;
            let took = self.now.0.saturating_sub(given.0);
            (peer.round_trip).sample(took, self.config.timing.longest_resend);
            self.primary.excused = false;
            peer.unanswered = peer.unanswered.map(|first| first.max(given));
            peer.unanswered = peer.unanswered.filter(|_| sign < latest);
            (self.leadership.detector).learn_silence(
                silence.unwrap_or_default(),
                self.now,
                &self.config,
            );
        }
    }

    /// Forgets which signs were left unanswered, since this primary was silent on purpose.
    pub(in crate::replica) fn forgive_silence(&mut self) {
        for peer in &mut self.peers {
            peer.unanswered = None;
        }
    }

    /// As [`Replica::answers_within`], with the backup's round trip on top.
    pub(in crate::replica) fn follows(&self, backup: ReplicaId, timeout: u64) -> bool {
        let round_trip = self.peers[backup.index()].round_trip.nanoseconds();
        let round_trip = round_trip * u64::from(kept(Rule::TimeoutsAllowForDistance));
        self.answers_within(backup, timeout.saturating_add(round_trip))
    }

    /// Whether a backup has left no sign unanswered for as long as `patience`. A primary that was
    /// silent itself can't expect an answer, so only its signs count.
    pub(in crate::replica) fn answers_within(&self, backup: ReplicaId, patience: u64) -> bool {
        let unanswered = self.peers[backup.index()].unanswered;
        unanswered.is_none_or(|first| first.plus(patience) > self.now)
    }

    /// Takes the echo from a message of a backup of this primary's view.
    ///
    /// A replica that lost its state, or asks for a later view, is alive, but nothing can be
    /// decided with it here. So its messages have no echo and don't count. Otherwise this primary
    /// would deny every pre-vote to the replicas that could work without it.
    pub(in crate::replica) fn hear_follower(&mut self, from: ReplicaId, message: &Message) {
        let (Message::PrepareOk(PrepareOk { view, sign, .. })
        | Message::PrepareHeld(crate::message::PrepareHeld(PrepareOk { view, sign, .. }))
        | Message::GetState(GetState { view, sign, .. })
        | Message::GetCheckpoint(GetCheckpoint { view, sign, .. })) = message
        else {
            return;
        };
        if self.status == Status::Normal && self.is_primary() && *view == self.view {
            self.hear_echo(from, *sign);
        }
    }
}

//! When a request for state is repeated (protocol.md, rule 44).
//!
//! On a narrow or long link one message takes longer than a timeout. A request that is repeated meanwhile would only add to it.

use crate::ids::{ReplicaId, Time};
use crate::replica::Replica;
use crate::rules::{Rule, kept};

/// What a stream is bringing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Arriving {
    /// A Prepare.
    Prepare,
    /// A chunk of the log or of a checkpoint.
    State,
}

impl Replica<'_> {
    /// Bytes have come on the stream from another replica. This only postpones requests, so it has no effects.
    pub fn hear_stream(&mut self, now: Time, from: ReplicaId, what: Arriving) {
        if let Some(peer) = self.peers.get_mut(from.index())
            && kept(Rule::ArrivingBytesAreProgress)
        {
            peer.arriving = Some((what, now.plus(self.config.timing.retry)));
        }
    }

    /// Whether that replica's stream has lately brought bytes of this kind.
    pub(in crate::replica) fn is_arriving(&self, from: ReplicaId, what: Arriving) -> bool {
        let arriving = self.peers.get(from.index()).and_then(|it| it.arriving);
        arriving.is_some_and(|(kind, until)| kind == what && self.now < until)
    }

    /// The first answer of a transfer shows the round trip. Later ones may have been sent ahead.
    /// The answer to a repeated question may be late by a loss, so the next question is timed too.
    ///
    /// An answer that follows a repetition by less than the round trip is to the earlier question, so the timeout
    /// was too short. For example, a long answer takes a stream, which is slower than the datagram that was timed.
    pub(in crate::replica) fn time_answer(&mut self) {
        let Some(transfer) = &mut self.transfer else {
            return;
        };
        let (now, known) = (self.now, self.state_round_trip);
        let was_needless =
            (transfer.repeated_at.take()).is_some_and(|at| now < at.plus(known * 3 / 4));
        let next = (transfer.attempts > 0 && !was_needless).then_some(now);
        let sample = match core::mem::replace(&mut transfer.timed_since, next) {
            _ if was_needless => 2 * known,
            Some(asked) => now.0.saturating_sub(asked.0),
            None => return,
        };
        self.state_round_trip = sample.min(self.config.timing.view_change.saturating_mul(2));
    }

    /// After so many nanoseconds a request for state is repeated. Its source takes that for a loss, and sends less.
    pub(in crate::replica) fn request_timeout(&self) -> u64 {
        self.config.timing.retry.max(self.state_round_trip * 3 / 2)
    }

    /// Whether the next ops are on their way. A heartbeat overtakes them.
    pub(in crate::replica) fn next_ops_arrive(&self) -> bool {
        self.early.is_empty()
            && self.is_arriving(self.members.primary(self.view), Arriving::Prepare)
    }
}

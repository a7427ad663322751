//! Finds the replica with the shortest round trip: the first that replies when all are asked for the members.

use electrode_vr::{ClientId, ReplicaId, RequestNumber, Time};
use electrode_wire::{Envelope, Question};

use super::{MS, Session, Transmit};

/// How long the nearest replica is remembered, in nanoseconds.
const REMEMBERED: u64 = 30_000 * MS;

/// How long the primary gets the reads after that replica has failed one, or while none has replied.
const AVOIDED: u64 = 1000 * MS;

#[derive(Debug, Default)]
pub(super) struct Nearest {
    replica: Option<ReplicaId>,
    /// The number of the last probe, and when that was sent if no replica has replied to it.
    probe: u64,
    open: Option<Time>,
    is_due: bool,
    again_at: Time,
}

impl Nearest {
    /// A read has had no result from it.
    pub(super) fn avoid(&mut self, now: Time) {
        (self.replica, self.open, self.again_at) = (None, None, now.plus(AVOIDED));
    }

    /// A replica has replied to this request, if only with a challenge.
    pub(super) fn on_reply(&mut self, from: ReplicaId, request: RequestNumber) {
        if let Some(sent) = (self.open).take_if(|_| request.0 == RequestNumber::READS + self.probe)
        {
            (self.replica, self.again_at) = (Some(from), sent.plus(REMEMBERED));
        }
    }
}

impl Session {
    /// The nearest voter, if it is known. [`Session::transmit`] then measures again if that is due.
    pub fn nearest(&mut self, now: Time) -> Option<ReplicaId> {
        let nearest = &mut self.nearest;
        if nearest.again_at <= now {
            (nearest.probe, nearest.is_due) = (nearest.probe + 1, true);
            (nearest.open, nearest.again_at) = (Some(now), now.plus(AVOIDED));
        }
        nearest.replica.filter(|it| self.members.is_voter(*it))
    }

    pub(super) fn transmit_probe(
        &mut self,
        envelope: Envelope,
        send: &mut impl FnMut(Transmit<'_>),
    ) {
        if !std::mem::take(&mut self.nearest.is_due) {
            return;
        }
        let question = Question {
            client: ClientId::GROUP,
            token: self.token,
            request: RequestNumber(RequestNumber::READS + self.nearest.probe),
        };
        for to in self.members.voters() {
            send(Transmit::bare(to, envelope, question, &self.cookies));
        }
    }
}

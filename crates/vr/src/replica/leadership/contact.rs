//! Whether a backup's messages reach its primary (protocol.md, rule 45).
//!
//! Heartbeats prove only the other direction. So a backup sends a Hello now and then, which every release answers.

use alloc::string::String;

use crate::ids::{ReplicaId, Time};
use crate::replica::Replica;
use crate::replica::normal::round_trip::RoundTrip;
use crate::rules::{Rule, kept};
use crate::status::Status;

/// A backup is unheard after so many times `Timing::starved`: a primary may get no turn for one.
const SILENCE: u64 = 2;

/// A backup's probes of its primary.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(in crate::replica) struct Contact {
    next_at: Time,
    /// They are counted and not timed, since this process may be the one that stood still.
    unanswered: u64,
    /// When the first of them left.
    since: Time,
    /// A new primary assumes it for the backups that haven't answered yet.
    pub(in crate::replica) round_trip: RoundTrip,
}

impl Replica<'_> {
    /// The primary has answered, or a view has begun.
    pub(in crate::replica) fn renew_contact(&mut self) {
        self.contact = Contact {
            next_at: self.now.plus(self.config.timing.probe),
            unanswered: 0,
            ..self.contact
        };
    }

    /// A replica has answered a Hello.
    pub(in crate::replica) fn on_probe_answered(&mut self, from: ReplicaId) {
        if self.leads(from, self.view) && self.contact.unanswered > 0 {
            let took = self.now.0.saturating_sub(self.contact.since.0);
            (self.contact.round_trip).sample(took, self.config.timing.longest_resend);
            self.renew_contact();
        }
    }

    /// When the next probe is due.
    pub(in crate::replica) fn probe_deadline(&self) -> Option<Time> {
        let probes = self.config.timing.probe > 0 && self.config.terms.is_some();
        (probes && self.status == Status::Normal && !self.is_primary())
            .then_some(self.contact.next_at)
    }

    pub(in crate::replica) fn tick_contact(&mut self) {
        if self.probe_deadline().is_some_and(|at| at <= self.now) {
            self.contact.next_at = self.now.plus(self.config.timing.retry);
            if self.contact.unanswered == 0 {
                self.contact.since = self.now;
            }
            self.contact.unanswered += 1;
            let hello = self.hello();
            self.out.send(self.members.primary(self.view), hello);
        }
    }

    /// Whether the primary has answered no probe for long.
    pub(in crate::replica) fn is_unheard(&self) -> bool {
        let timing = &self.config.timing;
        self.contact.unanswered.saturating_mul(timing.retry)
            > timing.starved.saturating_mul(SILENCE)
            && kept(Rule::ContactInBothDirections)
    }

    pub(in crate::replica) fn unheard_reason(&self) -> String {
        alloc::format!(
            "the primary, replica {}, sends heartbeats but receives nothing from this replica; check the route and the \
             firewalls in that direction",
            self.members.primary(self.view)
        )
    }
}

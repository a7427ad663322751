//! Whether a backup's messages reach its primary (protocol.md, rule 45).
//!
//! Heartbeats prove only the other direction. So a backup sends a Hello now and then, which every release answers.

use alloc::string::String;

use crate::config::Timing;
use crate::ids::{ReplicaId, Time};
use crate::replica::Replica;
use crate::replica::normal::round_trip::RoundTrip;
use crate::rules::{Rule, kept};
use crate::status::Status;

/// A backup is unheard after so many times `Timing::starved`: a primary may get no turn for one.
const SILENCE: u64 = 2;

/// A backup's probes of its primary.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(super) struct Contact {
    next_at: Time,
    /// They are counted and not timed, since this process may be the one that stood still.
    unanswered: u64,
    /// When the first of them left.
    since: Time,
    /// A new primary assumes it for the backups that haven't answered yet.
    pub(super) round_trip: RoundTrip,
}

impl Contact {
    /// The primary has replied, or a view has begun.
    fn renew(&mut self, now: Time, timing: &Timing) {
        self.next_at = now.plus(timing.probe);
        self.unanswered = 0;
    }

    /// A probe leaves.
    fn on_probe(&mut self, now: Time, timing: &Timing) {
        self.next_at = now.plus(timing.retry);
        if self.unanswered == 0 {
            self.since = now;
        }
        self.unanswered += 1;
    }

    /// The primary has replied to a Hello.
    fn on_reply(&mut self, now: Time, timing: &Timing) {
        if self.unanswered > 0 {
            let took = now.0.saturating_sub(self.since.0);
            self.round_trip.sample(took, timing.longest_resend);
            self.renew(now, timing);
        }
    }

    /// Whether the primary has replied to no probe for long.
    fn is_lost(&self, timing: &Timing) -> bool {
        self.unanswered.saturating_mul(timing.retry) > timing.starved.saturating_mul(SILENCE)
            && kept(Rule::ContactInBothDirections)
    }
}

impl Replica<'_> {
    /// A view has begun.
    pub(in crate::replica) fn renew_contact(&mut self) {
        self.leadership.contact.renew(self.now, &self.config.timing);
    }

    /// A replica has answered a Hello.
    pub(in crate::replica) fn on_probe_answered(&mut self, from: ReplicaId) {
        if self.leads(from, self.view) {
            self.leadership
                .contact
                .on_reply(self.now, &self.config.timing);
        }
    }

    /// When the next probe is due.
    pub(in crate::replica) fn probe_deadline(&self) -> Option<Time> {
        let probes = self.config.timing.probe > 0 && self.config.terms.is_some();
        (probes && self.status == Status::Normal && !self.is_primary())
            .then_some(self.leadership.contact.next_at)
    }

    pub(in crate::replica) fn tick_contact(&mut self) {
        if self.probe_deadline().is_some_and(|at| at <= self.now) {
            self.leadership
                .contact
                .on_probe(self.now, &self.config.timing);
            let hello = self.hello();
            self.out.send(self.members().primary(self.view), hello);
        }
    }

    /// Whether the primary has answered no probe for long.
    pub(in crate::replica) fn is_unheard(&self) -> bool {
        self.leadership.contact.is_lost(&self.config.timing)
    }

    pub(in crate::replica) fn unheard_reason(&self) -> String {
        alloc::format!(
            "the primary, replica {}, sends heartbeats but receives nothing from this replica; check the route and the \
             firewalls in that direction",
            self.members().primary(self.view)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contact_is_lost_by_the_number_of_probes_and_back_with_one_reply() {
        let timing = Timing {
            retry: 50,
            starved: 100,
            probe: 500,
            ..Timing::default()
        };
        let mut contact = Contact::default();
        // The process stands still between its probes, which says nothing about the primary.
        for now in [0, 10_000, 20_000, 30_000] {
            contact.on_probe(Time(now), &timing);
            assert!(!contact.is_lost(&timing));
        }
        contact.on_probe(Time(30_050), &timing);
        assert!(contact.is_lost(&timing));
        contact.on_reply(Time(30_060), &timing);
        assert!(!contact.is_lost(&timing));
        assert_eq!(contact.next_at, Time(30_560));
    }
}

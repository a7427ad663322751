//! Client sessions, by which a request executes at most once (protocol.md, "Sessions and reads").

pub(super) mod by_client;
pub(super) mod client_table;
pub(super) mod registrations;

use super::normal::requests::Asker;
use super::view_change::sent_away::SentAway;
use crate::config::Timing;
use crate::ids::{OpNumber, Time};
use crate::message::{Entry, Reply};
use crate::registration::Registration;
use crate::rules::{Rule, kept};
use client_table::{Bounds, ClientTable};
use registrations::Registrations;

/// All that a replica knows about clients.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Sessions {
    /// The replicated part, at the commit number.
    pub(super) table: ClientTable,
    pub(super) registrations: Registrations,
    pub(super) sent_away: SentAway,
}

/// Why a request isn't taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Refusal {
    /// An earlier view registered its session, and this one hasn't executed that yet.
    NotYet,
    /// The session is unknown, or has another token.
    NoSession,
}

impl Sessions {
    /// Executes a registration.
    pub(super) fn register(
        &mut self,
        op: OpNumber,
        entry: &Entry,
        bounds: Bounds,
        now: Time,
        timing: &Timing,
    ) -> Reply {
        let Some(mut registration) = Registration::of(entry) else {
            return Reply::NoSession;
        };
        if !kept(Rule::EvictionByLog) {
            let Registration { token, class, .. } = registration;
            registration = self.registrations.registration(token, class, now, timing);
        }
        self.table.register(op, &registration, bounds)
    }

    /// Checks a request's session and token, and counts a refusal. A session's name is the op that registers it,
    /// and `is_unexecuted` says whether that op waits in the log.
    fn check(&mut self, asker: Asker, is_unexecuted: bool) -> Result<(), Refusal> {
        let refused = &mut self.registrations.refused;
        match self.table.token(asker.client) {
            Some(token) if token == asker.token || !kept(Rule::TokenChecked) => return Ok(()),
            Some(_) => refused.wrong_token += 1,
            None if !kept(Rule::SessionNeeded) => return Ok(()),
            None if is_unexecuted => return Err(Refusal::NotYet),
            None => refused.no_session += 1,
        }
        Err(Refusal::NoSession)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{ClientId, QuotaClass, RequestNumber, Token};

    #[test]
    fn a_request_needs_an_executed_registration_and_its_token() {
        let asker = |token| Asker {
            client: ClientId(7),
            token: Token(token),
            request: RequestNumber(1),
        };
        let mut sessions = Sessions::default();
        assert_eq!(sessions.check(asker(1), false), Err(Refusal::NoSession));
        assert_eq!(sessions.check(asker(1), true), Err(Refusal::NotYet));

        let timing = Timing::default();
        let bounds = Bounds {
            sessions: 1,
            replies: 1,
            reply_bytes: 1,
        };
        let registration =
            (sessions.registrations).registration(Token(1), QuotaClass(0), Time(0), &timing);
        let reply = sessions.register(OpNumber(7), &registration.entry(), bounds, Time(0), &timing);
        assert_eq!(reply, Reply::Registered(ClientId(7)));
        assert_eq!(sessions.check(asker(1), false), Ok(()));
        assert_eq!(sessions.check(asker(2), false), Err(Refusal::NoSession));
        let refused = sessions.registrations.refused;
        assert_eq!((refused.no_session, refused.wrong_token), (1, 1));
    }
}

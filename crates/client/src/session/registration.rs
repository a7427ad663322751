//! The beginning of a session. The registration is sent with the same token until it is answered,
//! so that it happens only once.

use electrode_vr::Time;
use electrode_wire::{Envelope, Question, ReplyRef, ReplyView};

use super::{Due, Failed, MS, Queued, Session, Transmit};
use crate::RequestError;

/// The longest time before a registration is sent again to a group without room for it, in
/// nanoseconds.
const FULL_RETRY_MOST: u64 = 1000 * MS;

/// A registration that isn't answered yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct Registration {
    pub(super) retries: u32,
    pub(super) retry_at: Time,
    pub(super) due: Due,
    /// Whether the group has no room for it, or gets too many.
    refused: bool,
    since: Time,
}

impl Registration {
    pub(super) fn new(now: Time) -> Registration {
        Registration {
            retries: 0,
            retry_at: now,
            due: Due::Primary,
            refused: false,
            since: now,
        }
    }
}

impl Session {
    /// The same, but a request in flight also gets twice the time that the last one or the registration took, up to
    /// twice its own timeout. On slow disks it would otherwise expire, which ends the session, and the next one
    /// would spend its time on a registration.
    #[must_use]
    pub fn allowing_for_latency(mut self) -> Session {
        self.latency_ns = Some(0);
        self
    }

    /// The time that the last request or the registration took; 0 unless this session allows for it.
    #[must_use]
    pub fn latency_ns(&self) -> u64 {
        self.latency_ns.unwrap_or(0)
    }

    pub(super) fn transmit_registration(
        &mut self,
        now: Time,
        envelope: Envelope,
        send: &mut impl FnMut(Transmit<'_>),
    ) {
        let Some(mut asked) = self.registration else {
            return;
        };
        let due = std::mem::replace(&mut asked.due, Due::Nobody);
        if due == Due::Nobody {
            return;
        }
        asked.retry_at = now.plus(self.wait_after(asked.retries));
        self.registration = Some(asked);
        let primary = self.members.primary(self.view);
        for to in self.members.voters() {
            if due.is_for(to, primary) {
                self.evidence.sent(to);
                let question = Question::registration(self.token);
                send(Transmit::bare(to, envelope, question, &self.cookies));
            }
        }
    }

    pub(super) fn on_registration_reply(&mut self, now: Time, reply: &ReplyView<'_>) {
        self.learn_view(reply.view);
        let Some(asked) = &mut self.registration else {
            return;
        };
        match reply.reply {
            ReplyRef::Registered(client) => {
                self.client = Some(client);
                if let Some(latency) = &mut self.latency_ns {
                    *latency = now.0.saturating_sub(asked.since.0).max(*latency);
                }
                self.registration = None;
                self.admit(now);
            }
            ReplyRef::Busy { retry_after_ms } => {
                let wait = (u64::from(retry_after_ms) * MS).clamp(MS, FULL_RETRY_MOST);
                (asked.retry_at, asked.retries, asked.refused) = (now.plus(wait), 0, true);
            }
            ReplyRef::Unavailable => {
                asked.retries = asked.retries.max(1);
                self.ask_all(reply.view);
            }
            ReplyRef::Forbidden => {
                self.registration = None;
                for Queued { token, .. } in std::mem::take(&mut self.queue) {
                    let error = RequestError::Forbidden;
                    self.failed.push_back(Failed { token, error });
                }
            }
            ReplyRef::NotPrimary
            | ReplyRef::NoSession
            | ReplyRef::Done(_)
            | ReplyRef::TooLarge { .. }
            | ReplyRef::ResultTooLarge { .. }
            | ReplyRef::Committed(_)
            | ReplyRef::NotRead => {}
        }
    }

    /// Sends the registration again when it is due, or drops it if no request waits for the
    /// session.
    pub(super) fn ask_again(&mut self, now: Time) {
        if self.queue.is_empty() {
            self.registration = None;
        }
        if let Some(asked) = self
            .registration
            .as_mut()
            .filter(|asked| asked.retry_at <= now)
        {
            asked.retries += 1;
            asked.due = if asked.retries > 1 {
                Due::All
            } else {
                Due::Primary
            };
        }
    }

    /// The error of a request that was never sent, because it had no session or no place in the
    /// window.
    pub(super) fn unsent(&self, waited_ms: u64) -> RequestError {
        match &self.registration {
            Some(asked) if asked.refused => RequestError::NoRoom { waited_ms },
            Some(_) => self.evidence.judge_unsent(self.group, waited_ms),
            None => RequestError::NotSent { waited_ms },
        }
    }
}

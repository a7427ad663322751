//! The clients that a primary's kernel may answer (fast-path.md, R13), and whether its replies arrive.
//!
//! Programs reply by XDP_TX, which some devices lose without a notice. The client then waits for its
//! timeout, and says in its retry that it got nothing. If that happens to most replies, user space answers
//! all requests for a while.

use electrode_fastpath::abi::delegation::{Admitted, client_index};
use electrode_fastpath::host::{Host, Memory};
use electrode_vr::{ClientId, RequestNumber, Time, Token};

use super::MS;
use super::backoff::Backoff;

/// How long a client stays admitted after a request that user space verified, in nanoseconds. Its next
/// request then passes the firewall again (R18).
const ADMITTED_FOR: u64 = 500 * MS;
/// Fewer replies that were lost are too few for a verdict.
const LEAST_LOST: u64 = 2;
/// So many replies without a verdict show that they arrive.
const ENOUGH: u64 = 64;
/// How long the kernel answers no client after a verdict, in nanoseconds; twice as long after each
/// further one, up to [`LONGEST`].
const FIRST: u64 = 8_000 * MS;
const LONGEST: u64 = 4_096_000 * MS;

/// The admitted clients; at most one for each entry of the kernel's table.
#[derive(Clone, Debug, Default)]
pub(super) struct AdmittedClients(Vec<(Admitted, Time)>);

impl AdmittedClients {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether this very client is admitted.
    pub(super) fn has(&self, client: &Admitted) -> bool {
        self.0.iter().any(|(known, _)| known == client)
    }

    /// Admits a client, in place of the one that has its entry.
    pub(super) fn admit(&mut self, client: Admitted, now: Time) {
        let index = client_index(client.client);
        self.0
            .retain(|(known, _)| client_index(known.client) != index);
        self.0.push((client, now.plus(ADMITTED_FOR)));
    }

    /// This client has missed a reply, which a firewall may have dropped.
    pub(super) fn revoke(&mut self, client: &Admitted) {
        if let Some((_, until)) = self.0.iter_mut().find(|(known, _)| known == client) {
            *until = Time(0);
        }
    }

    /// Their keys may have changed, or a firewall refuses replies.
    pub(super) fn revoke_all(&mut self) {
        self.0.iter_mut().for_each(|(_, until)| *until = Time(0));
    }

    /// Brings the kernel's table up to date, and forgets the clients that it no longer has. `next` gives
    /// a session's next request. Returns whether there are sessions, and whether there are readers.
    pub(super) fn publish<M: Memory>(
        &mut self,
        host: &mut Host<M>,
        now: Time,
        next: impl Fn(ClientId, Token) -> Option<RequestNumber>,
    ) -> (bool, bool) {
        let (mut sessions, mut readers) = (false, false);
        self.0.retain(|(client, until)| {
            let is_reader = client.client >= RequestNumber::READS;
            let next = match is_reader {
                true => Some(RequestNumber(0)),
                false => next(ClientId(client.client), Token(client.token)),
            };
            let entry = next.filter(|_| now < *until).map(|next| Admitted {
                next: next.0,
                ..*client
            });
            host.admit(client_index(client.client), &entry.unwrap_or_default());
            *(if is_reader {
                &mut readers
            } else {
                &mut sessions
            }) |= entry.is_some();
            entry.is_some()
        });
        (sessions, readers)
    }
}

/// The kernel's replies that clients have missed.
#[derive(Clone, Debug, Default)]
pub(super) struct Losses {
    /// How many replies the kernel had ever sent when the comparison began.
    since: u64,
    /// The retries since then.
    retries: u64,
    /// The kernel answers no client until then.
    pub(super) paused_until: Time,
    /// How long the next such pause is.
    pause: Backoff<FIRST, LONGEST>,
}

impl Losses {
    /// An admitted client has retried a request, when the kernel has ever sent so many replies. Returns
    /// whether a pause begins.
    pub(super) fn retried(&mut self, answered: u64, now: Time) -> bool {
        let sent = answered.wrapping_sub(self.since);
        if sent >= ENOUGH {
            *self = Losses {
                since: answered,
                ..Losses::default()
            };
            return false;
        }
        self.retries = sent.min(self.retries + 1);
        let lost = self.retries >= LEAST_LOST && 2 * self.retries > sent;
        if lost {
            (self.since, self.retries) = (answered, 0);
            self.paused_until = now.plus(self.pause.fail());
        }
        lost
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernel_pauses_when_most_of_its_replies_are_missed_and_longer_each_time() {
        let mut losses = Losses::default();
        let mut retried = |answered| {
            losses
                .retried(answered, Time(0))
                .then_some(losses.paused_until)
        };
        assert_eq!(
            [0, 0, 0].map(&mut retried),
            [None; 3],
            "it has sent nothing"
        );
        assert_eq!([1, 2].map(&mut retried), [None, Some(Time(FIRST))]);
        assert_eq!([3, 4].map(&mut retried), [None, Some(Time(2 * FIRST))]);
        assert_eq!(
            [14, 24, 34].map(&mut retried),
            [None; 3],
            "some are always lost"
        );
        assert_eq!(
            [1000, 1001, 1002].map(&mut retried),
            [None, None, Some(Time(FIRST))]
        );
    }
}

//! What a client does where kernels answer whole requests: it offers most requests to them, needs no
//! result of its puts, and at times reads one key again and again.

use electrode_vr::{OpNumber, RequestNumber};
use electrode_wire::{Envelope, FLAG_AGAIN, FLAG_KERNEL, FLAG_NUMBER};

use super::{Client, ENVELOPE, Known};
use crate::checks::delegation::Told;
use crate::history::{Action, Answer, Outcome, Step};
use crate::machine::{is_blind, key_of};
use crate::plan::{MS, Plan};
use crate::random::Random;

/// The front of every read that a kernel can cache: it has to be the same each time.
pub(super) const HOT: (u64, u64) = (RequestNumber::READS, 0);

/// All clients only read, in every third period of so many nanoseconds.
const PERIOD: u64 = 150 * MS;

pub(super) struct Offers {
    random: Random,
    /// Whether it tells the primary of a missing reply. Where replies are seldom lost, that would only
    /// make kernels pause.
    complains: bool,
}

impl Offers {
    pub(super) fn of(plan: &Plan, client: usize) -> Option<Offers> {
        plan.delegation.then(|| Offers {
            random: Random::new(plan.seed ^ 0x0ffe ^ client as u64),
            complains: plan.mute,
        })
    }

    /// The action that takes the place of this one, and whether it is a read.
    pub(super) fn instead(
        &mut self,
        now: u64,
        action: Action,
        reads: (bool, bool),
    ) -> (Action, bool) {
        let (may_read, is_read) = reads;
        if may_read && (now / PERIOD % 3 == 2 && self.random.chance(950) || is_read) {
            return (Action::Single(self.random.index(2), Step::Get), true);
        }
        match action {
            Action::Single(key, Step::Append(value) | Step::CompareAndSwap(_, value))
                if self.random.chance(700) =>
            {
                (Action::Single(key, Step::Put(value)), false)
            }
            other => (other, is_read),
        }
    }

    /// The envelope of a request that has been sent so many times.
    pub(super) fn envelope(&mut self, sent: u32) -> Envelope {
        let again = if self.complains && sent == 1 {
            FLAG_AGAIN
        } else {
            0
        };
        // Retries are offered too, though the shipped client never does that.
        let kernel = if again == 0 && self.random.chance(900) {
            FLAG_KERNEL
        } else {
            0
        };
        Envelope {
            flags: FLAG_NUMBER | again | kernel,
            ..ENVELOPE
        }
    }
}

impl Client {
    /// A kernel says that a request is committed.
    pub(super) fn on_committed(
        &mut self,
        request: RequestNumber,
        number: OpNumber,
        now: u64,
        known: &mut Known,
    ) -> Result<(), String> {
        let open = self.open.remove(&request).expect("it was just found");
        if !is_blind(&open.op) {
            let client = self.index;
            return Err(format!(
                "request {request} of client {client} needs its result, and gets none"
            ));
        }
        let key = key_of(&open.op);
        known.acknowledged.push(key);
        known.told.push(Told {
            key,
            number,
            by_kernel: true,
        });
        self.done += 1;
        self.used = (self.used.0.max(open.uses), true);
        let outcome = Outcome {
            succeeded: true,
            answers: vec![Answer::Stored],
        };
        let call = &mut self.history[open.call];
        self.workload.learn(&call.action, &outcome);
        call.returned = Some((now, outcome));
        Ok(())
    }
}

//! Lets an idle primary's kernel answer whole requests while the thread sleeps, and takes over what it
//! has done when the thread wakes (fast-path.md, "Whole requests").

use electrode_fastpath::abi::delegation::{Admitted, Grant, READ_WORDS, REPLY_WORDS};
use electrode_fastpath::host::Progress;
use electrode_parts::SMALL;
use electrode_vr::rules::{Rule, kept};
use electrode_vr::{FastPathEvent, Input, Note, OpNumber, Payload, ReplicaId, Reply, Time};
use electrode_wire::{ENTRY_HEADER_BYTES, HEADER_BYTES, Question, ReplyRef};

use super::admitted::{AdmittedClients, Losses};
use super::{Armed, Driver, MS};
use crate::door::Candidate;
use crate::{Received, Stopped, System, Wait, Waiting};

/// The longest op that the kernel orders, in bytes. Every path carries its Prepare.
const OP_BYTES: usize = (SMALL - HEADER_BYTES - ENTRY_HEADER_BYTES) / 8 * 8;
/// The most ops of one delegation.
const OPS: u64 = 4096;
/// The primary executes its kernel's ops at the latest this long after, in nanoseconds.
const EXECUTION_LAG: u64 = 5 * MS;
/// The longest time for which the kernel orders after its process should have woken, in nanoseconds. With
/// a client's admission that is less than a second, whatever the timeout factor (R18).
const OVERSLEPT: u64 = 400 * MS;
/// How often the ring is read before a recall, while the kernel goes on.
const READS_AHEAD: usize = 2;

/// The present delegation, and what the next one needs.
#[derive(Clone, Debug, Default)]
pub(super) struct Delegating {
    /// The log's last op and the time, when the present one began.
    open: Option<(OpNumber, Time)>,
    pub(super) admitted: AdmittedClients,
    losses: Losses,
    /// The backups that get no copy of the kernel's Prepares. User space sends them each op that it takes over.
    uncopied: Vec<ReplicaId>,
    /// The datagrams that the network stack had refused to send before the last delegation.
    refused_sends: u64,
    /// The read that the core is being given, if its result is to be cached, and its client.
    reading: Option<(Payload, Admitted)>,
    /// The version of cached results, and the state that it names: how often the kernel's part was
    /// armed, and the last op that changed anything.
    version: (u64, (u64, OpNumber)),
}

impl Driver<'_> {
    /// Whether the kernel answers no client at present, since its replies didn't arrive.
    #[must_use]
    pub fn replies_are_lost(&self) -> bool {
        self.now < self.delegation.losses.paused_until
    }

    /// Whether the kernel may have ordered ops that the core doesn't know.
    pub(super) fn is_delegating(&self) -> bool {
        self.delegation.open.is_some()
    }

    /// Gives the core a request that the kernel could have answered, and admits its client.
    pub(super) fn take_from<Y: System>(
        &mut self,
        system: &mut Y,
        candidate: Candidate,
        received: Received,
    ) -> Result<(), Y::Error> {
        let Candidate {
            entry,
            address,
            again,
        } = candidate;
        let requests = system.host().map(|host| host.requests());
        if let (Some(Armed::Primary), Some(requests)) = (self.armed, requests)
            && let Received::Request { question, op } = &received
            && !self.replies_are_lost()
        {
            let known = self.delegation.admitted.has(&entry);
            let wanted = match question.request.is_read() {
                true => {
                    requests.reads
                        && op.len() <= 8 * READ_WORDS
                        && self.core.machine().is_cacheable(op)
                }
                false => {
                    requests.writes
                        && self
                            .core
                            .next_request(question.client, question.token)
                            .is_some()
                }
            };
            if again && known {
                self.delegation.admitted.revoke(&entry);
                self.note_retry(system);
            } else if !again && wanted && system.may_answer(address) {
                match question.request.is_read() {
                    true => self.delegation.reading = Some((op.clone(), entry)),
                    false => self.delegation.admitted.admit(entry, self.now),
                }
            }
        }
        let taken = self.take(system, received);
        self.delegation.reading = None;
        taken
    }

    fn note_retry<Y: System>(&mut self, system: &mut Y) {
        let answered = system.answered().unwrap_or_default();
        if self.delegation.losses.retried(answered, self.now) {
            let text = "clients don't receive the kernel's replies, so user space answers them for a while";
            system.note(Note::Warning(text.to_owned()));
        }
    }

    /// Caches the result of a read that the core has answered at once, and so by its lease.
    pub(super) fn cache_if_wanted<Y: System>(
        &mut self,
        system: &mut Y,
        question: Question,
        reply: &Reply,
    ) {
        let (Some((read, entry)), Reply::Done(result)) = (self.delegation.reading.take(), reply)
        else {
            return;
        };
        let is_its_reader = entry.client == question.client.0 && entry.token == question.token.0;
        let version = self.version();
        let mut body = [0; 8 * REPLY_WORDS];
        if is_its_reader
            && let Some(body) = ReplyRef::Done(result).encode_into(&mut body)
            && system
                .host()
                .is_some_and(|host| host.cache(version, &read, body))
        {
            self.delegation.admitted.admit(entry, self.now);
        }
    }

    /// Names the present state. No other state has had this number, and it isn't 0.
    fn version(&mut self) -> u64 {
        let (version, named) = &mut self.delegation.version;
        let state = (self.arms, self.core.last_change());
        *version += u64::from(std::mem::replace(named, state) != state);
        *version
    }

    /// Opens a delegation if the kernel has anything to do. The thread wants to sleep until `until`;
    /// returns until when it may.
    pub(super) fn delegate<Y: System>(&mut self, system: &mut Y, now: Time, until: Time) -> Time {
        // A client that gives up before its first retry never reports a reply that an output rule dropped.
        let refused = system.refused_sends();
        if std::mem::replace(&mut self.delegation.refused_sends, refused) != refused {
            self.delegation.admitted.revoke_all();
        }
        let delegation = &self.delegation;
        let unwanted = delegation.admitted.is_empty() || self.replies_are_lost();
        if unwanted || delegation.open.is_some() || self.armed != Some(Armed::Primary) {
            return until;
        }
        let Some(allowed) = self.core.delegation(OP_BYTES) else {
            return until;
        };
        let (offset, version) = (system.boot_offset(), self.version());
        let on_kernel = |time: Time| time.0.saturating_sub_signed(offset);
        let carrier = self.carrier_for_kernel(system);
        let Some(host) = system.host() else {
            return until;
        };
        let next = |client, token| self.core.next_request(client, token);
        let (sessions, readers) = self.delegation.admitted.publish(host, now, next);
        let mut grant = Grant {
            last_op: self.core.op().0,
            lease_until: on_kernel(allowed.lease_until),
            version,
            epoch: self.core.epoch().number.into(),
            ..Grant::default()
        };
        let mut until = until;
        if let (true, Some(ordering), Some(carrier)) = (sessions, allowed.ordering, carrier) {
            // The kernel has no timer, so user space looks in time to send an op again (R5).
            let timing = &self.core.config().timing;
            until = until.min(now.plus(EXECUTION_LAG.min(timing.resend / 2)));
            grant = Grant {
                ops: ordering.credit.ops.min(OPS),
                op_bytes: OP_BYTES.min(self.core.config().limits.op_bytes) as u64,
                mask: ordering.credit.mask,
                pattern: ordering.credit.pattern,
                until: on_kernel(until.plus(timing.heartbeat.min(OVERSLEPT))),
                sign: ordering.sign.0,
                shift: ordering.shift,
                least_ms: ordering.clock.least.0,
                clock_ms: ordering.clock.time.0,
                clock_at: on_kernel(ordering.clock.at),
                carrier: carrier.0.into(),
                ..grant
            };
        }
        if grant.ops > 0 || readers && now < allowed.lease_until {
            host.delegate(&grant);
            self.delegation.open = Some((self.core.op(), now));
        }
        until
    }

    /// The backup to which the kernel can address a Prepare, if its copies reach a quorum.
    fn carrier_for_kernel<Y: System>(&mut self, system: &mut Y) -> Option<ReplicaId> {
        let copies =
            self.copies.by_kernel() && !self.copies.on_trial() && self.door.paths_are_full();
        if !copies
            || self
                .door
                .others()
                .iter()
                .any(|to| self.core.sends_plainly(*to))
        {
            return None;
        }
        let uncopied = &mut self.delegation.uncopied;
        uncopied.clear();
        let carrier = system.carrier(SMALL, uncopied)?;
        let host = system.host()?;
        host.has_quorum_without(uncopied).then_some(carrier)
    }

    /// Ends the delegation, if one is open, and gives the core the ops that the kernel ordered (R12).
    pub(super) fn recall<Y: System>(&mut self, system: &mut Y) -> Result<(), Y::Error> {
        let Some((base, since)) = self.delegation.open.take() else {
            return Ok(());
        };
        let progress = |system: &mut Y| system.host().expect("it was delegated to").progress();
        // Executing takes longer than a client takes to ask again, so the kernel goes on meanwhile.
        for _ in 0..READS_AHEAD {
            let progress = progress(system);
            let ordered = progress.confirmed;
            self.adopt(
                system,
                (base, since),
                Progress {
                    ordered,
                    ..progress
                },
            )?;
        }
        if let Some(host) = system.host().filter(|_| kept(Rule::RecalledBeforeStep)) {
            host.recall();
        }
        let mut waiting = Waiting::begin(Wait::Fence, system.now());
        let mut patient = true;
        loop {
            let progress = progress(system);
            let last_op = OpNumber(base.0 + progress.ordered);
            if !progress.busy || !kept(Rule::RecallWaitsForProgram) {
                self.adopt(system, (base, since), progress)?;
                if self.core.op() == last_op {
                    return Ok(());
                }
            }
            if !patient {
                let (last_op, op) = (
                    OpNumber(last_op.0 + u64::from(progress.busy)),
                    self.core.op(),
                );
                return Err(Stopped::FenceIncomplete { last_op, op }.into());
            }
            patient = waiting.pause(system);
        }
    }

    /// Gives the core those of these ops that it lacks, as far as the ring has them ready.
    fn adopt<Y: System>(
        &mut self,
        system: &mut Y,
        (base, since): (OpNumber, Time),
        progress: Progress,
    ) -> Result<(), Y::Error> {
        while self.core.op().0 < base.0 + progress.ordered
            && let Some(prepare) = self.take_stored(system)?
        {
            let confirmed = prepare.first.0 <= base.0 + progress.confirmed;
            let offset = system.boot_offset();
            let sent = match system.host().filter(|_| !confirmed) {
                Some(host) => Time(host.adopt_slot(prepare.first).saturating_add_signed(offset)),
                None => since,
            };
            self.commit = self.commit.max(prepare.commit);
            let uncopied = &self.delegation.uncopied;
            self.copies
                .expect(self.door.others().len() - 1 - uncopied.len());
            if !uncopied.is_empty() {
                system.send(&mut self.door, 0, &prepare.clone().into(), uncopied);
            }
            self.counts.requests += 1;
            let event = FastPathEvent::Ordered {
                prepare,
                sent,
                confirmed,
            };
            self.step(system, Input::FastPath(event))?;
        }
        Ok(())
    }
}

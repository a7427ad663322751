//! The sources of inputs: the ring, the socket, the disk, the quorum slots.

use std::mem;

use electrode_fastpath::host::Heard;
use electrode_vr::message::Syncing;
use electrode_vr::{Durability, FastPathEvent, Input, Message, Prepare, ReplicaId};

use super::{Armed, Driver};
use crate::{Happened, Received, System};

/// Records taken from the ring before the socket gets its turn.
const RECORDS: usize = 1024;

impl Driver<'_> {
    /// Gives the core the Prepares that the kernel stored; true when there may be more than one
    /// round's worth.
    pub(super) fn drain_ring<Y: System>(&mut self, system: &mut Y) -> Result<bool, Y::Error> {
        let begun = self.now;
        for _ in 0..RECORDS {
            // Behind a closed gate the kernel's part is fenced, and its ring drained.
            if self.gate.is_some() {
                return Ok(false);
            }
            let Some(prepare) = self.take_stored(system)? else {
                return Ok(false);
            };
            self.step(system, Input::FastPath(FastPathEvent::Stored(prepare)))?;
            // In disk mode the primary waits for this thread's acknowledgements.
            if self.core.config().durability == Durability::Memory
                || self.core.syncing() == Syncing::Deferred
            {
                system.make_way(begun, self.now);
            }
        }
        Ok(system.host().is_some())
    }

    pub(super) fn take_stored<Y: System>(
        &mut self,
        system: &mut Y,
    ) -> Result<Option<Prepare>, Y::Error> {
        let Some(prepare) = system.take_stored(&mut self.door)? else {
            return Ok(None);
        };
        self.counts.stored += 1;
        // The clock is read after the record: this replica is bound from now, not from a time
        // before it acknowledged (rule 15).
        self.now = system.now();
        self.last_stored = self.now;
        Ok(Some(prepare))
    }

    /// Gives the core the ring's records, and nothing else. Returns whether there were any. Their
    /// effects wait for their turn.
    pub(super) fn give_stored<Y: System>(&mut self, system: &mut Y) -> Result<bool, Y::Error> {
        let mut any = false;
        while let Some(prepare) = self.take_stored(system)? {
            any = true;
            self.give(system, Input::FastPath(FastPathEvent::Stored(prepare)));
        }
        Ok(any)
    }

    /// Tells the core on which streams bytes are arriving.
    pub(super) fn give_arriving<Y: System>(&mut self, system: &mut Y) {
        while let Some((source, what)) = system.take_arriving() {
            let mut members = (0..).zip(self.door.addresses());
            if let Some((from, _)) = members.find(|(_, address)| **address == source) {
                self.core.hear_stream(self.now, ReplicaId(from), what);
            }
        }
    }

    /// Gives the core the batch that was received last.
    pub(super) fn take_datagrams<Y: System>(
        &mut self,
        system: &mut Y,
        received: usize,
    ) -> Result<(), Y::Error> {
        for index in 0..received {
            let received = system.received(&mut self.door, index);
            let candidate = self.door.candidate.take();
            if mem::take(&mut self.door.began_to_encrypt) {
                self.begin_to_encrypt(system);
            }
            match received {
                Ok(Received::StatusRequest {
                    nonce,
                    source,
                    sees_all,
                }) => match system.answer_status(self, nonce, sees_all) {
                    Ok(answer) => system.answer(&mut self.door, source, answer),
                    Err(refusal) => system.refused(index, refusal),
                },
                Ok(Received::Unproven { source, message }) => {
                    self.counts.challenges += 1;
                    system.answer(&mut self.door, source, message);
                }
                Ok(Received::Part) => {}
                Ok(received) => {
                    let machine = self.core.machine();
                    match self.door.forbids(self.core.promised(), &received, machine) {
                        Some((source, message)) => {
                            system.answer(&mut self.door, source, message);
                        }
                        None => match candidate {
                            Some(candidate) => self.take_from(system, candidate, received)?,
                            None => self.take(system, received)?,
                        },
                    }
                }
                Err(refusal) => {
                    system.refused(index, refusal);
                    if let Some((source, message)) = self.door.rejection.take() {
                        system.answer(&mut self.door, source, message);
                    }
                }
            }
        }
        Ok(())
    }

    /// Gives the core an admitted datagram, or holds it while the gate is closed.
    pub(super) fn take<Y: System>(
        &mut self,
        system: &mut Y,
        received: Received,
    ) -> Result<(), Y::Error> {
        if let Some(gate) = self.gate {
            self.hold(system, gate, received);
            return Ok(());
        }
        let Some(received) = self.chunks.admit(received) else {
            return Ok(());
        };
        if !system.reaches(self, &received) {
            return Ok(());
        }
        match received {
            Received::Message { from, message } => {
                match &message {
                    Message::Prepare(it) if it.last() <= self.core.op() => {
                        self.answers.came_again()
                    }
                    Message::Prepare(_) => self.answers.came_past_kernel(),
                    Message::NewEpoch(news) if self.withholds(&news.epoch) => return Ok(()),
                    Message::HelloOk(reply) if self.take_probe_reply(system, from, reply.nonce) => {
                        return Ok(());
                    }
                    Message::SyncPolicy(policy) => self.look_at_receipts(system, policy.received),
                    _ => {}
                }
                self.step(system, Input::Message { from, message })
            }
            Received::Register { token, class } => {
                self.counts.requests += 1;
                self.step(system, Input::Register { token, class })
            }
            Received::Request { question, op } => {
                self.counts.requests += 1;
                let input = Input::Request {
                    client: question.client,
                    token: question.token,
                    request: question.request,
                    op,
                };
                self.step(system, input)
            }
            // Questions about status, and those without a cookie, were answered at once. A part is
            // no input.
            Received::StatusRequest { .. } | Received::Unproven { .. } | Received::Part => Ok(()),
        }
    }

    /// Tells the core how much of the log is on disk now. Ends this replica if the log can't be
    /// written any more.
    pub(super) fn take_persisted<Y: System>(&mut self, system: &mut Y) -> Result<(), Y::Error> {
        if let Some((view, op)) = system.persisted()? {
            self.step(system, Input::Persisted { view, op })?;
        }
        Ok(())
    }

    /// Tells the core when the disk of the log begins or ends to hang, and the disk what it needs of the core.
    pub(super) fn look_at_disk<Y: System>(&mut self, system: &mut Y) -> Result<(), Y::Error> {
        let hangs = system.disk_hangs(self.now);
        if hangs != self.disk_hangs && self.gate.is_none() {
            self.disk_hangs = hangs;
            self.step(system, Input::Disk { hangs })?;
        }
        let bounds = self.core.log_bounds();
        if std::mem::replace(&mut self.log_bounds, bounds) != bounds {
            system.bound_log(bounds);
        }
        let wants_checkpoint = self.gate.is_none() && system.wants_checkpoint(self.now);
        if self.core.config().is_adaptive() && (wants_checkpoint || system.wants_rewrite()) {
            self.step(system, Input::WriteDeferred)?;
        }
        // Behind a closed gate earlier writes still wait.
        if self.gate.is_none()
            && system.wants_rewrite()
            && self.effects.is_empty()
            && let Some((checkpoint, log)) = self.core.log_for_disk()
        {
            system.rewrite(checkpoint, log);
        }
        if wants_checkpoint && let Some(checkpoint) = self.core.checkpoint_for_disk() {
            system.write(electrode_vr::Write::Checkpoint(checkpoint), None)?;
        }
        Ok(())
    }

    /// Tells the core when the file of its outvoted state is durable.
    pub(super) fn look_at_outvoted<Y: System>(&mut self, system: &mut Y) -> Result<(), Y::Error> {
        if self.saves_outvoted && self.gate.is_none() && system.outvoted_saved() {
            self.saves_outvoted = false;
            self.step(system, Input::OutvotedSaved)?;
        }
        Ok(())
    }

    /// Gives the core the new acks in the quorum slots; true when there were any.
    pub(super) fn give_acks<Y: System>(&mut self, system: &mut Y) -> Result<bool, Y::Error> {
        if self.armed != Some(Armed::Primary) {
            return Ok(false);
        }
        self.read_slots(system);
        if self.slots.is_empty() {
            return Ok(false);
        }
        let arms = self.arms;
        let mut slots = mem::take(&mut self.slots);
        for (op, acks) in slots.drain(..) {
            // A step may end in another view, and then the remaining acknowledgements don't count
            // any more.
            if self.arms == arms && self.armed.is_some() {
                system.saw(self, Happened::Counted { op, acks });
                self.step(
                    system,
                    Input::FastPath(FastPathEvent::SlotAcks { op, acks }),
                )?;
            }
        }
        if self.slots.is_empty() {
            self.slots = slots;
        }
        Ok(true)
    }

    /// Collects new acks, and lets go of slots whose ops are committed.
    pub(super) fn read_slots<Y: System>(&mut self, system: &mut Y) {
        if let Some(host) = system.host() {
            host.acks(self.commit, &mut self.slots);
        }
    }

    /// Tells the core which backups the kernel heard (R9): signs of life and progress of backups
    /// whose acknowledgements it dropped.
    pub(super) fn give_heard<Y: System>(&mut self, system: &mut Y) -> Result<(), Y::Error> {
        let Some(host) = system.host() else {
            return Ok(());
        };
        if self.armed != Some(Armed::Primary) {
            return Ok(());
        }
        let mut heard = Vec::new();
        host.heard(&mut heard);
        for Heard { from, at, op, sign } in heard {
            let at = system.on_own_clock(at);
            let event = FastPathEvent::Heard { from, at, op, sign };
            self.step(system, Input::FastPath(event))?;
        }
        Ok(())
    }
}

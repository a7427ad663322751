//! Carries out the core's effects.

use std::sync::Arc;

use electrode_fastpath::abi::peers;
use electrode_vr::message::Commit;
use electrode_vr::rules::{Rule, kept};
use electrode_vr::{
    Effect, Epoch, FastPathCommand, FastPathEvent, Input, LogEnd, MarkerWrite, Message, Note,
    OpNumber, Prepare, Promise, Reply, SavedState, View, Write,
};
use electrode_wire::{
    ClientKeys, ENTRY_HEADER_BYTES, FLAG_BROADCAST, HEADER_BYTES, Keys, Question,
};

use super::{Armed, Driver};
use crate::clients::Known;
use crate::{Happened, NOWHERE, ReplyTo, Stopped, System, Wait, Waiting};

impl Driver<'_> {
    /// Carries out one effect.
    pub(super) fn execute<Y: System>(
        &mut self,
        system: &mut Y,
        effect: Effect,
    ) -> Result<(), Y::Error> {
        match effect {
            Effect::Persist(promise) => self.persist(system, promise)?,
            Effect::Write(write) => {
                let enters = matches!(write, Write::Enter { .. });
                if enters {
                    // As for a promise, the next effects wait for this write, and messages that are
                    // due already needn't.
                    system.flush(&mut self.door);
                }
                let committed = self.committed_with(&write);
                system.write(write, committed)?;
                if enters && kept(Rule::GateKept) {
                    self.close_gate(system, None)?;
                }
            }
            Effect::CopyTail(write) => {
                if !system.copy_tail(write) {
                    self.core.on_copy_failed();
                }
            }
            Effect::SaveOutvoted(checkpoint, tail) => {
                self.saves_outvoted = true;
                let tail = *tail;
                if self.core.has_unrecorded_loss() {
                    system.record_loss();
                }
                system.save_outvoted(self.door.group(), SavedState { checkpoint, tail });
            }
            Effect::Send { to, message } => {
                system.send(&mut self.door, 0, &message, &[to]);
            }
            Effect::Broadcast(message) => self.broadcast(system, &message),
            Effect::Reply {
                client,
                token,
                request,
                view,
                reply,
            } => {
                let question = Question {
                    client,
                    token,
                    request,
                };
                self.reply(system, question, view, &reply);
            }
            Effect::FastPath(FastPathCommand::Fence) => self.fence(system)?,
            Effect::FastPath(FastPathCommand::Arm {
                view,
                primary,
                last_op,
            }) => self.arm(system, view, primary, last_op),
            Effect::FastPath(FastPathCommand::Claim { after, last }) => {
                self.claim(system, after, last)?;
            }
            Effect::FastPath(FastPathCommand::OpenSlot { op, commit }) => {
                self.open_slot(system, op, commit);
            }
            Effect::Members(epoch) => self.set_members(system, &epoch),
            Effect::Removed { epoch } => return Err(Stopped::Removed { epoch }.into()),
            Effect::Note(note) => system.note(note),
            Effect::Unfit(why) => return Err(Stopped::Unfit(why).into()),
        }
        Ok(())
    }

    /// How much of the log that this write leaves is committed.
    fn committed_with(&self, write: &Write) -> Option<LogEnd> {
        let end = match write {
            Write::Append { after, entries, .. } => OpNumber(after.0 + entries.len() as u64),
            // No append follows the last ops before a pause. All of them are durable at a probe.
            Write::Marker(MarkerWrite::Probe) => self.core().op(),
            _ => return None,
        };
        let op = self.core().commit().min(end);
        let digest = self.core().log_digest_at(op)?;
        Some(LogEnd { op, digest })
    }

    /// Gives the core a fast path that has arrived since the last turn. Group, members and keys may
    /// have changed while it was loading. The gate is open, so the core's view is durable.
    pub(super) fn adopt_fast_path<Y: System>(&mut self, system: &mut Y) -> Result<(), Y::Error> {
        if self.core.has_fast_path() {
            return Ok(());
        }
        let Some(host) = system.host() else {
            return Ok(());
        };
        host.set_group(self.door.group().0);
        host.set_members(self.door.members(), peers(self.door.addresses()));
        self.set_keys(system, self.door.keys());
        system.reach(&self.door);
        self.step(system, Input::FastPath(FastPathEvent::Attached))
    }

    /// From now on these are the group's keys. There were or are two of them while the group goes over
    /// from one key to the next.
    pub fn set_keys<Y: System>(&mut self, system: &mut Y, keys: Keys) {
        self.door.set_keys(keys);
        let keys = self.door.signing_keys();
        if let Some(host) = system.host() {
            // A program must not sign with half of a key. The next turn takes what it has ordered.
            host.recall();
            host.set_keys(keys.own.0, keys.other.map(|key| key.0));
        }
    }

    /// A peer encrypts, and now this replica does too.
    pub(super) fn begin_to_encrypt<Y: System>(&mut self, system: &mut Y) {
        self.delegation.admitted.revoke_all();
        self.set_keys(system, self.door.keys());
        let text = "another replica encrypts, so this one does too. It takes cleartext until it starts with \
                    `encrypt` in its configuration";
        system.note(Note::Warning(text.to_owned()));
    }

    /// This replica's interface carries datagrams of at most so many bytes.
    pub fn set_interface(&mut self, bytes: usize) {
        self.door.set_interface(bytes);
    }

    /// From now on these are the keys of clients; `None`: clients have none.
    pub fn set_client_keys(&mut self, keys: Option<Arc<ClientKeys>>) {
        self.door.set_client_keys(keys);
        self.delegation.admitted.revoke_all();
    }

    /// The kernel's part is fenced, and the next promise comes right after this.
    fn set_members<Y: System>(&mut self, system: &mut Y, epoch: &Arc<Epoch>) {
        self.door.set_members(epoch);
        self.give_addresses();
        if let Some(host) = system.host() {
            host.set_members(self.door.members(), peers(self.door.addresses()));
        }
        system.reach(&self.door);
        system.remember(epoch);
    }

    fn persist<Y: System>(&mut self, system: &mut Y, promise: Promise) -> Result<(), Y::Error> {
        // The disk takes milliseconds, and messages that are due already needn't wait for it.
        system.flush(&mut self.door);
        system.store(promise)?;
        if !kept(Rule::GateKept) {
            return Ok(());
        }
        self.close_gate(system, Some(promise))
    }

    fn broadcast<Y: System>(&mut self, system: &mut Y, message: &Message) {
        let (commit, bytes) = match message {
            Message::Prepare(prepare) => (
                Some(prepare.commit),
                bytes_on_the_wire(prepare) + self.door.overhead(),
            ),
            Message::Commit(Commit { commit, .. }) => (Some(*commit), HEADER_BYTES),
            _ => (None, 0),
        };
        let said = match message {
            Message::Prepare(prepare) => (prepare.view, prepare.first, prepare.last()),
            _ => Default::default(),
        };
        self.commit = self.commit.max(commit.unwrap_or_default());
        self.plain.clear();
        let mut carrier = None;
        if self.armed == Some(Armed::Primary) && commit.is_some() && system.host().is_some() {
            if let Some(packets) = self.door.copied_packets(bytes, said) {
                if matches!(message, Message::Prepare(_))
                    && system.send_behind(&mut self.door, message)
                {
                    self.counts.broadcasts_plain += 1;
                    return;
                }
                carrier = self.carrier(system, packets);
            }
            if carrier.is_some() {
                self.add_bad_paths();
            }
            let count = if carrier.is_some() {
                &mut self.counts.broadcasts
            } else {
                &mut self.counts.broadcasts_plain
            };
            *count += 1;
        }
        if let Some(carrier) = carrier {
            system.send(&mut self.door, FLAG_BROADCAST, message, &[carrier]);
        } else {
            self.plain.clear();
            self.plain.extend(self.door.others());
        }
        if !self.plain.is_empty() {
            system.send(&mut self.door, 0, message, &self.plain);
        }
    }

    /// Backups that the kernel's copies may not reach get plain messages as well (protocol.md, rule
    /// 25).
    fn add_bad_paths(&mut self) {
        for to in self.door.others() {
            if self.core.sends_plainly(*to) && !self.plain.contains(to) {
                self.plain.push(*to);
            }
        }
    }

    fn reply<Y: System>(&mut self, system: &mut Y, question: Question, view: View, reply: &Reply) {
        // A client whose address isn't known, or not any more, asks again.
        let caller = (question.client, question.token);
        if let Some(Known {
            address,
            packs,
            numbers,
            ..
        }) = self.door.clients.known(caller)
        {
            self.counts.replies += 1;
            if address == NOWHERE && self.local.exists {
                return self.local.replies.push((question, view, reply.clone()));
            }
            self.cache_if_wanted(system, question, reply);
            let numbered =
                numbers && matches!(reply, Reply::Done(_)) && !question.request.is_read();
            let op = numbered.then(|| self.core.number_of(question.client, question.request));
            let reply = ReplyTo {
                question,
                view,
                reply,
                packs,
                op: op.flatten(),
            };
            system.reply(&mut self.door, address, reply);
        }
    }

    fn arm<Y: System>(&mut self, system: &mut Y, view: View, primary: bool, last_op: OpNumber) {
        self.armed = Some(if primary {
            Armed::Primary
        } else {
            Armed::Backup
        });
        self.arms += 1;
        self.last_stored = self.now;
        self.door.forget_slices();
        self.close_silent_paths(system);
        if let Some(host) = system.host() {
            host.set_receipts(
                self.core.gives_receipts() || primary && self.core.config().is_adaptive(),
            );
            host.arm(view, primary, last_op);
            system.saw(self, Happened::Armed { view, primary });
        }
    }

    fn open_slot<Y: System>(&mut self, system: &mut Y, op: OpNumber, commit: OpNumber) {
        // The slots up to the commit number are free, and this op may need one of them.
        self.commit = self.commit.max(commit);
        self.read_slots(system);
        if let Some(host) = system.host() {
            host.open_slot(op);
            system.saw(self, Happened::SlotOpened { op });
        }
    }

    /// Fences the kernel's part, and gives the core everything that it accepted before the answer.
    /// An empty ring isn't a drained one: a program on another CPU may have accepted an op whose
    /// record isn't submitted yet.
    fn fence<Y: System>(&mut self, system: &mut Y) -> Result<(), Y::Error> {
        let last_op = self.fence_and_drain(system)?;
        self.give(system, Input::FastPath(FastPathEvent::Fenced { last_op }));
        Ok(())
    }

    /// Returns the last op that the kernel accepted.
    pub(super) fn fence_and_drain<Y: System>(
        &mut self,
        system: &mut Y,
    ) -> Result<OpNumber, Y::Error> {
        self.slots.clear();
        let armed = self.armed.take();
        let Some(host) = system.host().filter(|_| armed.is_some()) else {
            // Nothing was running, so nothing was accepted beyond the log.
            return Ok(self.core.op());
        };
        let last_op = host.fence();
        system.saw(self, Happened::Fenced { last_op });
        let mut waiting = Waiting::begin(Wait::Fence, system.now());
        let mut patient = true;
        loop {
            self.give_stored(system)?;
            let op = self.core.op();
            if op >= last_op {
                break;
            }
            if !patient {
                return Err(Stopped::FenceIncomplete { last_op, op }.into());
            }
            // This process itself may have stood still for that long. So the ring is looked at once
            // more when the time is over.
            patient = waiting.pause(system);
        }
        Ok(last_op)
    }

    fn claim<Y: System>(
        &mut self,
        system: &mut Y,
        after: OpNumber,
        last: OpNumber,
    ) -> Result<(), Y::Error> {
        if system.host().is_none_or(|host| host.claim(after, last)) {
            system.saw(self, Happened::Claimed { after, last });
            self.give(system, Input::FastPath(FastPathEvent::Claimed));
            return Ok(());
        }
        let mut waiting = Waiting::begin(Wait::Claim, system.now());
        while !self.give_stored(system)? && waiting.pause(system) {}
        self.give(system, Input::FastPath(FastPathEvent::Lost));
        Ok(())
    }
}

/// How long the message will be, before it is encoded. That decides in how many packets it goes.
fn bytes_on_the_wire(prepare: &Prepare) -> usize {
    let entries = prepare.entries.iter();
    HEADER_BYTES
        + entries
            .map(|entry| ENTRY_HEADER_BYTES + entry.op.len().next_multiple_of(8))
            .sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::*;
    use electrode_vr::{ClientId, Entry, GroupId, LifeSign, RequestNumber, UnixTime};
    use electrode_wire::{Envelope, Key, encode_message};

    #[test]
    fn the_length_is_known_before_encoding() {
        let entry = |length: usize| Entry {
            client: ClientId(1),
            request: RequestNumber(1),
            time: UnixTime::default(),
            op: vec![7; length].into(),
        };
        for lengths in [vec![0], vec![1, 8, 9], vec![1300, 3]] {
            let entries = lengths.into_iter().map(entry).collect();
            let prepare = Prepare {
                sign: LifeSign(0),
                view: View(1),
                first: OpNumber(3),
                commit: OpNumber(2),
                entries,
            };
            let expected = bytes_on_the_wire(&prepare);
            let envelope = Envelope {
                group: GroupId(1),
                epoch: 0,
                sender: 0,
                flags: 0,
            };
            let mut out = Vec::new();
            encode_message(
                &envelope,
                &Key::UNKEYED,
                &Message::Prepare(prepare),
                &mut out,
            );
            assert_eq!(out.len(), expected);
        }
    }
}

//! A simulated machine as the driver sees it, and as checks and trace see it.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;

use electrode_driver::{
    BATCH, Clock, Door, Driver, Fallible, Happened, Kernel, Network, Observer, Received, ReplyTo,
    Storage, Taken, Wait, Waiting,
};
use electrode_fastpath::abi::MESSAGE_BYTES;
use electrode_fastpath::host::Host as FastPath;
use electrode_vr::{
    Effect, Epoch, FastPathCommand, GroupId, Input, LogEnd, Message, Nonce, Note, OpNumber,
    Prepare, Promise, ReplicaId, SavedState, TailWrite, Time, UnixTime, View, Write,
};
use electrode_wire::admission::Refusal;
use electrode_wire::pack::{datagrams, join, may_join, unpack};

use super::{End, Equipment, Journal, Seen, Surroundings, disk_failed};
use crate::card::CardMemory;
use crate::checks::Checks;
use crate::disk::Disk;
use crate::frame::Host;
use crate::trace::Trace;
use crate::world::PACKETS;

/// How often the driver looks for a record that a program owes. Programs go on each time. A replica
/// on Linux waits a second; a program that is stopped for longer than that stops the process there,
/// too.
const FENCE_LOOKS: usize = 100_000;
/// The same after a lost claim, where the core asks again anyway.
const CLAIM_LOOKS: usize = 64;

/// Datagrams that leave at the next flush, the oldest first.
#[derive(Default)]
pub(super) struct Outbox {
    pub(super) composed: Vec<u8>,
    pub(super) waiting: VecDeque<(SocketAddr, Vec<u8>)>,
}

/// A process's part of its machine, and its surroundings.
pub(super) struct Simulated<'a, 'w> {
    pub(super) around: &'a mut Surroundings<'w>,
    pub(super) equipment: &'a mut Equipment,
}

/// Everything that checks and trace look at.
struct Watching<'a> {
    at: u64,
    trace: &'a mut Trace,
    checks: &'a mut Checks,
    disk: &'a Disk,
    /// The replica as it is just now.
    seen: Seen<'a>,
}

impl Simulated<'_, '_> {
    /// What a program counted under this name.
    fn counted(&self, name: &str) -> Option<u64> {
        let mut counters = self.equipment.card.counters().into_iter();
        let counter = counters.find(|(known, _)| known == name);
        counter.map(|(_, count)| count)
    }

    fn watching<'a>(&'a mut self, driver: &'a Driver<'_>) -> Watching<'a> {
        let equipment = &*self.equipment;
        Watching {
            at: self.around.at,
            trace: self.around.trace,
            checks: self.around.checks,
            disk: self.around.disk,
            seen: Seen { driver, equipment },
        }
    }

    /// Checks the card's events since the last look, by the state that the replica had then.
    pub(super) fn watch(&mut self, driver: &Driver<'_>) {
        let Watching {
            at,
            trace,
            checks,
            disk,
            seen,
        } = self.watching(driver);
        for event in seen.card().take_events() {
            trace.card(at, seen.id(), &event);
            checks.card_event(seen, disk, event);
        }
    }

    /// The longest message that fits one packet.
    fn payload(&self) -> usize {
        if self.equipment.layout.ipv6 {
            MESSAGE_BYTES - 20
        } else {
            MESSAGE_BYTES
        }
    }

    /// Puts the composed datagram into the outbox.
    pub(super) fn post(&mut self, door: &mut Door, to: SocketAddr) {
        let Outbox { composed, waiting } = &mut self.equipment.outbox;
        let part = |to, bytes: &[u8]| waiting.push_back((to, bytes.to_vec()));
        if !door.goes_whole(to, composed, part) {
            return;
        }
        let last = waiting.iter_mut().rfind(|(known, _)| *known == to);
        if !(may_join(composed) && last.is_some_and(|(_, datagram)| join(datagram, composed))) {
            waiting.push_back((to, composed.clone()));
        }
    }
}

impl Fallible for Simulated<'_, '_> {
    type Error = End;
}

impl Clock for Simulated<'_, '_> {
    fn now(&mut self) -> Time {
        self.around.now
    }

    fn wall(&mut self) -> UnixTime {
        self.around.wall
    }

    fn entropy(&mut self) -> Nonce {
        Nonce(self.around.random.next())
    }

    /// Programs and user space read one clock.
    fn programs_clock(&mut self) -> Time {
        self.around.now
    }

    fn on_own_clock(&mut self, at: Time) -> Time {
        at
    }
}

impl Network for Simulated<'_, '_> {
    fn receive(&mut self) -> Result<usize, End> {
        let Equipment {
            card,
            received,
            victim,
            ..
        } = &mut *self.equipment;
        received.clear();
        for (datagram, source) in card.receive(BATCH) {
            if source == victim.0 {
                victim.1 += datagram.len();
            }
            unpack(&datagram, |message| {
                received.push((message.to_vec(), source))
            });
        }
        Ok(self.join_batch())
    }

    fn received(&mut self, door: &mut Door, index: usize) -> Result<Received, Refusal> {
        self.admit(door, index)
    }

    fn refused(&mut self, index: usize, refusal: Refusal) {
        if let Refusal::Undecodable(_) = refusal {
            self.distrust(index);
        }
    }

    fn send(&mut self, door: &mut Door, flags: u8, message: &Message, to: &[ReplicaId]) {
        self.send_by_paths(door, (flags, message), to, self.payload());
    }

    fn send_behind(&mut self, door: &mut Door, message: &Message) -> bool {
        let follows = self.is_stream_leading();
        if follows {
            let others = door.others().to_vec();
            self.send_by_paths(door, (0, message), &others, usize::MAX);
        }
        follows
    }

    fn take_arriving(&mut self) -> Option<(SocketAddr, electrode_vr::Arriving)> {
        self.equipment.streaming.as_mut()?.streams.take_arriving()
    }

    fn reply(&mut self, door: &mut Door, to: SocketAddr, reply: ReplyTo<'_>) {
        door.encode_reply(reply, &mut self.equipment.outbox.composed);
        if !self.streams_reply(to, self.payload()) {
            self.post(door, to);
        }
    }

    fn flush(&mut self, door: &mut Door) -> usize {
        let equipment = &mut *self.equipment;
        let waiting = &mut equipment.outbox.waiting;
        door.give_parts(|to, part| waiting.push_back((to, part.to_vec())));
        let count = equipment.outbox.waiting.len();
        let batches = std::mem::take(&mut equipment.outbox.waiting);
        let split = batches
            .iter()
            .flat_map(|(to, batch)| datagrams(batch).map(|it| (*to, it)));
        for (to, payload) in split {
            if to == equipment.victim.0 {
                equipment.victim.2 += payload.len();
                let (_, asked, answered) = equipment.victim;
                self.around
                    .checks
                    .unproven(equipment.index, asked, answered);
            }
            equipment.packets = equipment.packets.wrapping_add(1);
            let from = Host::Replica(equipment.index);
            match equipment.layout.frame(from, to, payload, equipment.packets) {
                Ok(frame) => self.around.sent.extend(equipment.card.egress(frame)),
                Err(error) => {
                    let text = format!("replica {}: {error}", equipment.index);
                    self.around.checks.require(PACKETS, Err(text));
                }
            }
        }
        self.flush_streams();
        count
    }

    fn answer_status(&mut self, _: &Driver<'_>, _: Nonce, _: bool) -> Result<Vec<u8>, Refusal> {
        // No host asks for status here. Only a damaged frame can look like such a question.
        Err(Refusal::TooOften)
    }

    fn answer(&mut self, door: &mut Door, to: SocketAddr, message: Vec<u8>) {
        self.equipment.outbox.composed = message;
        self.post(door, to);
    }
}

/// Nanoseconds that the file of an outvoted state takes: longer than most repairs.
const SAVING_OUTVOTED: u64 = 20 * crate::plan::MS;

impl Storage for Simulated<'_, '_> {
    fn store(&mut self, promise: Promise) -> Result<(), End> {
        let Surroundings {
            at,
            disk,
            random,
            checks,
            ..
        } = &mut *self.around;
        checks.persisted(self.equipment.index, disk.promise, promise);
        self.equipment.keeper.store(promise, *at, random);
        self.equipment.promising = true;
        Ok(())
    }

    fn remember(&mut self, epoch: &Arc<Epoch>) {
        self.equipment.keeper.remember(Arc::clone(epoch));
    }

    fn write(&mut self, write: Write, committed: Option<LogEnd>) -> Result<(), End> {
        let Surroundings {
            at, random, checks, ..
        } = &mut *self.around;
        checks.written(self.equipment.index, &write);
        if let Write::Enter { .. } = write {
            self.equipment.promising = false;
        }
        let journal = self.equipment.journal.as_mut();
        journal
            .expect("the core writes in disk mode only")
            .write((write, committed), *at, random)
            .map_err(disk_failed)
    }

    fn copy_tail(&mut self, write: TailWrite) -> bool {
        let around = &mut *self.around;
        // Now and then the shared memory is full.
        let is_full =
            matches!(write, TailWrite::Append(..)) && around.may_die && around.random.rarely(500);
        let journal = self.equipment.journal.as_mut();
        journal.is_some_and(|journal| journal.copy_tail(write, around.disk, around.at, is_full))
    }

    fn settled(&mut self) -> Result<bool, End> {
        let equipment = &mut *self.equipment;
        let journal = equipment.journal.as_mut().map(Journal::settled).transpose();
        let log = journal.map_err(disk_failed)?.unwrap_or(true);
        if !equipment.promising {
            return Ok(log);
        }
        let made = equipment.keeper.settled();
        let around = &mut *self.around;
        if made && around.may_die && around.random.chance(around.promise_death) {
            return Err(End::Killed);
        }
        Ok(made)
    }

    fn save_outvoted(&mut self, _: GroupId, state: SavedState) {
        let index = self.equipment.index;
        self.around.checks.saves_outvoted(index, state.op());
        self.equipment.outvoted_saved_at = self.around.at + SAVING_OUTVOTED;
    }

    fn outvoted_saved(&mut self) -> bool {
        let saved = self.around.at >= self.equipment.outvoted_saved_at;
        if saved {
            self.around.checks.outvoted_saved(self.equipment.index);
        }
        saved
    }

    fn persisted(&mut self) -> Result<Option<(View, OpNumber)>, End> {
        match &mut self.equipment.journal {
            Some(journal) => journal.persisted().map_err(disk_failed),
            None => Ok(None),
        }
    }

    fn disk_hangs(&mut self, _now: Time) -> bool {
        let journal = self.equipment.journal.as_ref();
        journal.is_some_and(|journal| journal.hangs(self.around.at))
    }

    fn bound_log(&mut self, bounds: electrode_vr::LogBounds) {
        if let Some(journal) = &mut self.equipment.journal {
            journal.set_bounds(bounds);
        }
    }

    fn wants_checkpoint(&mut self, _now: Time) -> bool {
        let journal = self.equipment.journal.as_mut();
        journal.is_some_and(|journal| journal.wants_checkpoint(self.around.at))
    }

    fn wants_rewrite(&self) -> bool {
        (self.equipment.journal.as_ref()).is_some_and(Journal::wants_rewrite)
    }

    fn rewrite(&mut self, checkpoint: Option<electrode_vr::StoredCheckpoint>, log: Write) {
        if let Some(journal) = &mut self.equipment.journal {
            journal.rewrite((checkpoint, log), self.around.at);
        }
    }

    fn disk_is_low(&self) -> bool {
        self.equipment.journal.as_ref().is_some_and(Journal::is_low)
    }

    fn disk_is_full(&self) -> bool {
        self.equipment
            .journal
            .as_ref()
            .is_some_and(Journal::waits_for_room)
    }
}

impl Kernel for Simulated<'_, '_> {
    type Memory = CardMemory;

    fn host(&mut self) -> Option<&mut FastPath<CardMemory>> {
        self.equipment.host.as_mut()
    }

    fn take_stored(&mut self, door: &mut Door) -> Result<Option<Prepare>, End> {
        let Some(host) = &self.equipment.host else {
            return Ok(None);
        };
        while let Some(record) = self.equipment.card.take_record() {
            if let Some(message) = host.message(&record)
                && let Some(prepare) = door.stored(message)?
            {
                return Ok(Some(prepare));
            }
        }
        Ok(None)
    }

    /// Every neighbour is known here, so only a closed path makes a backup need plain messages.
    fn carrier(&mut self, bytes: usize, plain: &mut Vec<ReplicaId>) -> Option<ReplicaId> {
        let copied = self.equipment.broadcasts && bytes <= self.payload();
        let host = self.equipment.host.as_ref().filter(|_| copied)?;
        host.carrier(self.equipment.others.iter().copied(), |_| true, plain)
    }

    fn reach(&mut self, door: &Door) {
        self.equipment.others = door.others().to_vec();
        self.equipment.card.reach(door.addresses());
    }

    fn refused_sends(&mut self) -> u64 {
        self.equipment.card.refused_sends()
    }

    fn copies(&mut self) -> Option<u64> {
        self.counted("broadcast cloned")
    }

    fn taken(&mut self) -> Option<Taken> {
        let (stored, again) = ("prepare stored", "prepare duplicate");
        Some(Taken {
            stored: self.counted(stored)?,
            again: self.counted(again)?,
        })
    }

    fn answered(&mut self) -> Option<u64> {
        Some(self.counted("confirm answered")? + self.counted("lookup answered")?)
    }

    fn answers_lost(&mut self) {
        self.equipment.answers_lost = true;
    }

    fn answers_arrive(&mut self) {
        self.equipment.answers_lost = false;
    }

    fn bypassed(&mut self, _wanted: u64, _made: u64) {
        self.equipment.bypassed = true;
    }

    fn copies_again(&mut self) {
        self.equipment.bypassed = false;
    }

    fn pause(&mut self, waiting: &Waiting) -> bool {
        let most = match waiting.wait {
            Wait::Fence => FENCE_LOOKS,
            Wait::Claim => CLAIM_LOOKS,
        };
        let patient = waiting.looks <= most;
        if patient {
            self.equipment.card.run_held();
        }
        patient
    }
}

impl Observer for Simulated<'_, '_> {
    fn note(&mut self, note: Note) {
        if let Note::Warning(text) = note {
            let Surroundings { at, trace, .. } = &mut *self.around;
            trace.warning(*at, self.equipment.index, &text);
        }
    }

    fn before(&mut self, driver: &Driver<'_>, effect: &Effect) -> Result<(), End> {
        if self.around.may_die && self.around.random.rarely(self.around.sudden_death) {
            return Err(End::Killed);
        }
        if let Effect::Persist(_) = effect {
            self.watch(driver);
        }
        let Watching {
            at,
            trace,
            checks,
            disk,
            seen,
        } = self.watching(driver);
        trace.effect(at, seen.id(), effect);
        match effect {
            Effect::Send { message, .. } | Effect::Broadcast(message) => {
                checks.sent(seen, disk, message);
            }
            Effect::Reply {
                client,
                token,
                request,
                reply,
                ..
            } => checks.replied(seen, disk, (*client, *token), *request, reply),
            Effect::FastPath(FastPathCommand::Arm { view, .. }) => {
                checks.arming(seen, *view, disk.promise);
            }
            Effect::Persist(_)
            | Effect::Write(_)
            | Effect::FastPath(_)
            | Effect::Note(_)
            | Effect::Members(_)
            | Effect::Removed { .. }
            | Effect::SaveOutvoted(..)
            | Effect::CopyTail(_)
            | Effect::Unfit(_) => {}
        }
        Ok(())
    }

    fn saw(&mut self, driver: &Driver<'_>, what: Happened<'_>) {
        if let Happened::Given(_) | Happened::Fenced { .. } = what {
            self.watch(driver);
        }
        let Watching {
            at,
            trace,
            checks,
            disk,
            seen,
        } = self.watching(driver);
        let generation = seen.equipment.host.as_ref().map_or(0, FastPath::generation);
        if let Happened::Given(input) = what {
            checks.given(seen, input);
        }
        match what {
            Happened::Given(Input::Message { from, message }) => {
                trace.received(at, seen.id(), from.index(), message);
            }
            Happened::Given(input) => trace.input(at, seen.id(), input),
            Happened::Stepped => checks.stepped(seen, disk),
            Happened::Counted { op, acks } => checks.counted(seen, op, acks),
            Happened::Armed { view, primary } => {
                checks.armed(seen.id(), generation, view, primary);
            }
            Happened::Fenced { last_op } => checks.fenced(seen.id(), last_op),
            Happened::Claimed { after, last } => {
                let (claims, ops) = &mut checks.claims;
                (*claims, *ops) = (*claims + 1, *ops + last.0 - after.0);
            }
            Happened::SlotOpened { op } => checks.slot_opened(seen, generation, op),
            Happened::Joined => {}
        }
    }
}

impl From<electrode_driver::Stopped> for End {
    fn from(stopped: electrode_driver::Stopped) -> End {
        match stopped {
            electrode_driver::Stopped::Unfit(why) => End::Unfit(why.to_string()),
            electrode_driver::Stopped::Removed { .. } => End::Removed,
            other => End::Stopped(other.to_string()),
        }
    }
}

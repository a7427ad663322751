//! The gate (protocol.md, rule 4): effects that follow a promise, or the log that a view begins
//! with, wait until that is on disk.
//!
//! While the gate is closed, the core's effects wait in their order, and the core gets no input
//! that could add to them. Datagrams are held for a moment, since a disk usually takes less than a
//! client's round trip; after that they are lost. No timer goes off. Questions about this replica's
//! status are answered, and so are pre-votes for the view of a slow promise.
//! The kernel's part was fenced before.

use std::mem;

use electrode_vr::message::{PreVote, PreVoteOk};
use electrode_vr::{Message, Promise, Time};

use super::{Driver, MS, Ready};
use crate::{Happened, Received, System};

/// How many datagrams are held while the gate is closed; more are lost.
pub const HELD: usize = 256;
/// How many bytes of messages are held; more are lost.
pub const HELD_BYTES: usize = 16 << 20;
/// For how long datagrams are held, in nanoseconds. Older ones are lost: their senders have asked
/// again, or have asked other replicas.
pub const HELD_FOR: u64 = 250 * MS;

/// The write that the effects behind the gate wait for.
#[derive(Clone, Copy, Debug)]
pub struct Gate {
    /// A promise; `None` for the log that a view begins with.
    pub promise: Option<Promise>,
    /// When the gate was closed.
    pub since: Time,
}

impl Driver<'_> {
    /// Closes the gate, unless the write that it waits for is durable already.
    pub(super) fn close_gate<Y: System>(
        &mut self,
        system: &mut Y,
        promise: Option<Promise>,
    ) -> Result<(), Y::Error> {
        self.gate = Some(Gate {
            promise,
            since: self.now,
        });
        self.try_gate(system).map(|_| ())
    }

    /// Opens the gate if the write that it waits for is durable. Returns whether it is open.
    fn try_gate<Y: System>(&mut self, system: &mut Y) -> Result<bool, Y::Error> {
        let Some(gate) = self.gate else {
            return Ok(true);
        };
        if !system.settled()? {
            return Ok(false);
        }
        self.gate = None;
        self.core.waited_for_disk(gate.since, self.now);
        if let Some(promise) = gate.promise
            && promise.group != self.door.group()
        {
            self.door.join(promise.group);
            system.saw(self, Happened::Joined);
            if let Some(host) = system.host() {
                host.set_group(promise.group.0);
            }
        }
        Ok(true)
    }

    /// Takes a turn while the gate was closed. Returns true when it is open now, and the waiting
    /// effects have taken place.
    pub(super) fn pass_gate<Y: System>(
        &mut self,
        system: &mut Y,
        ready: Ready,
    ) -> Result<bool, Y::Error> {
        self.now = system.now();
        let gate = self.gate;
        if self.try_gate(system)? {
            if gate.is_some_and(|gate| self.is_old(gate)) {
                self.counts.held_lost += self.held.len() as u64;
                self.held.clear();
            }
            self.carry_out(system)?;
            let mut held = mem::take(&mut self.held);
            while let Some(received) = held.pop_front() {
                self.take(system, received)?;
            }
        }
        if self.gate.is_none() {
            return Ok(true);
        }
        let received = if ready.socket { system.receive()? } else { 0 };
        self.now = system.now();
        self.take_datagrams(system, received)?;
        system.flush(&mut self.door);
        Ok(false)
    }

    /// Keeps a datagram that came while the gate is closed, within bounds.
    pub(super) fn hold<Y: System>(&mut self, system: &mut Y, gate: Gate, received: Received) {
        // With this support the others write their promises now, and not after this one.
        if let Received::Message {
            from,
            message: Message::PreVote(PreVote { view }),
        } = received
            && gate.promise.is_some_and(|promise| promise.view == view)
            && self.is_old(gate)
        {
            return system.send(&mut self.door, 0, &PreVoteOk { view }.into(), &[from]);
        }
        let bytes: usize = self.held.iter().map(Received::bytes).sum();
        let room = self.held.len() < HELD && bytes + received.bytes() <= HELD_BYTES;
        if room && !self.is_old(gate) {
            self.held.push_back(received);
        } else {
            self.counts.held_lost += 1;
        }
    }

    fn is_old(&self, gate: Gate) -> bool {
        self.now >= gate.since.plus(HELD_FOR)
    }
}

impl Driver<'_> {
    /// The gate, while it is closed. Until its write is on disk no message leaves, except answers
    /// about status and to pre-votes, and the core gets no input.
    #[must_use]
    pub fn gate(&self) -> Option<Gate> {
        self.gate
    }
}

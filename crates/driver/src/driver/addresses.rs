//! Keeps the core and the fast path up to date with the addresses in use, and replies to replicas
//! that aren't members at theirs (protocol.md, rules 34 and 35).

use std::net::SocketAddr;

use electrode_fastpath::abi::peers;
use electrode_vr::Epoch;

use super::{Driver, MS};
use crate::System;

/// The least time between two replies to outsiders, in nanoseconds. Their addresses aren't
/// validated.
const OUTSIDERS_EVERY: u64 = 100 * MS;

/// The news that this replica was replaced, which its system may want to check first.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Replacement {
    /// Whether the core doesn't get such news for now.
    is_withheld: bool,
    /// The successor's address in the latest message that was withheld.
    successor: Option<SocketAddr>,
}

impl Driver<'_> {
    /// Sets whether messages that would stop this replica as replaced are dropped. That is safe, since
    /// the network may drop them too.
    pub fn withhold_replacement(&mut self, withholds: bool) {
        self.replacement.is_withheld = withholds;
    }

    /// The address of this replica's successor, according to the latest message that was withheld.
    #[must_use]
    pub fn successor(&self) -> Option<SocketAddr> {
        self.replacement.successor
    }

    /// Whether the message with this epoch is dropped.
    pub(super) fn withholds(&mut self, epoch: &Epoch) -> bool {
        let successor = self.core.successor_in(epoch);
        let address = successor.and_then(|member| member.address.parse().ok());
        let withholds = self.replacement.is_withheld && address.is_some();
        if withholds {
            self.replacement.successor = address;
        }
        withholds
    }

    /// The configuration's names resolve to these addresses now.
    pub fn configure(&mut self, addresses: &[SocketAddr]) {
        self.door.configure(addresses);
    }

    pub(super) fn look_at_addresses<Y: System>(&mut self, system: &mut Y) {
        if self.door.has_choices() {
            let works = self.core.is_in_working_group();
            if self.door.choose_addresses(self.now, works) {
                if let Some(host) = system.host() {
                    host.set_peers(peers(self.door.addresses()));
                }
                system.reach(&self.door);
                self.give_addresses();
            }
        }
        let Some(outsider) = self.door.take_outsider() else {
            return;
        };
        let envelope = outsider.envelope;
        self.core.note_outsider(envelope.group, envelope.epoch);
        // Behind a closed gate the core's epoch may not be durable.
        if self.gate.is_some() || self.now < self.next_outsider {
            return;
        }
        if let Some(reply) = self.core.reply_to_outsider(envelope.group, envelope.epoch) {
            self.next_outsider = self.now.plus(OUTSIDERS_EVERY);
            let bytes = self.door.encode_for(&outsider, &reply);
            system.answer(&mut self.door, outsider.source, bytes);
        }
    }

    pub(super) fn give_addresses(&mut self) {
        let used = || {
            self.door
                .addresses()
                .iter()
                .map(ToString::to_string)
                .collect()
        };
        self.core
            .set_addresses((!self.door.is_as_listed()).then(used));
    }
}

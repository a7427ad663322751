//! Keeps the core and the fast path up to date with the addresses in use, and replies to replicas
//! that aren't members at theirs (protocol.md, rules 34 and 35).

use std::net::SocketAddr;

use electrode_fastpath::abi::peers;

use super::{Driver, MS};
use crate::System;

/// The least time between two replies to outsiders, in nanoseconds. Their addresses aren't
/// validated.
const OUTSIDERS_EVERY: u64 = 100 * MS;

impl Driver<'_> {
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
        let Some((source, envelope)) = self.door.take_outsider() else {
            return;
        };
        self.core.note_outsider(envelope.group, envelope.epoch);
        // Behind a closed gate the core's epoch may not be durable.
        if self.gate.is_some() || self.now < self.next_outsider {
            return;
        }
        if let Some(reply) = self.core.reply_to_outsider(envelope.group, envelope.epoch) {
            self.next_outsider = self.now.plus(OUTSIDERS_EVERY);
            let mut bytes = Vec::new();
            self.door.encode_message(0, &reply, &mut bytes);
            system.answer(&mut self.door, source, bytes);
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

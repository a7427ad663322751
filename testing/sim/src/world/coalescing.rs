//! Coalesced datagrams between clients and replicas (docs/internals/transport.md). Every second client
//! coalesces its requests, and the others are of a release that can't.

use std::net::SocketAddr;

use electrode_wire::pack::{datagrams, join, unpack};
use electrode_wire::{FLAG_PACKS, Key, Packet, decode, encode};

use super::World;
use crate::checks::Rule;

const NEGOTIATED: Rule = Rule {
    name: "only a client that coalesces requests receives coalesced replies",
    source: "docs/internals/transport.md",
};

/// Datagrams that wait to be sent, with their receivers.
type Outbox = Vec<(SocketAddr, Vec<u8>)>;

impl World {
    /// Whether this host coalesces. The attackers after the clients do, to try amplification.
    fn coalesces(&self, host: usize) -> bool {
        let attackers = self.clients.len()..self.clients.len() + 2;
        let client = host < attackers.start && host.is_multiple_of(2);
        self.plan.coalescing && (client || attackers.contains(&host))
    }

    /// The datagrams that a client's host makes of these messages.
    pub(super) fn coalesce(&self, host: usize, mut messages: Outbox) -> Outbox {
        if !self.coalesces(host) {
            return messages;
        }
        if host == self.clients.len() + 1 {
            // Copies in the victim's name cost the attacker only short headers.
            messages = [&messages[..]; 4].concat();
        }
        let mut waiting = Outbox::new();
        for (to, mut message) in messages {
            if let Ok((mut envelope, request @ Packet::Request { .. })) =
                decode(&message, &Key::UNKEYED)
            {
                envelope.flags |= FLAG_PACKS;
                encode(&envelope, &Key::UNKEYED, &request, &mut message);
            }
            let last = waiting.iter_mut().rfind(|(known, _)| *known == to);
            if !last.is_some_and(|(_, datagram)| join(datagram, &message)) {
                waiting.push((to, message));
            }
        }
        let split = waiting
            .iter()
            .flat_map(|(to, batch)| datagrams(batch).map(|it| (*to, it.to_vec())));
        split.collect()
    }

    /// Gives a client's host each message of a datagram.
    pub(super) fn receive_at_client(&mut self, host: usize, from: SocketAddr, datagram: &[u8]) {
        let mut valid = 0;
        unpack(datagram, |message| {
            valid += u64::from(decode(message, &Key::UNKEYED).is_ok());
            self.client_heard(host, from, message);
        });
        if valid > 1 {
            self.counts.coalesced += valid;
            // A corrupt source address can send one client's replies to another.
            if !self.plan.coalescing || self.plan.corruption == 0 && !self.coalesces(host) {
                let text = format!("client {host} receives {valid} messages in one datagram");
                self.checks.require(NEGOTIATED, Err(text));
            }
        }
    }
}

//! Tells a client that its group is gone, and that another one has these addresses: a shard was removed and added
//! again, or a group was restored. Clients of every release take a reply of another group as that message.

use std::net::SocketAddr;

use electrode_vr::{ClientId, Reply, View};
use electrode_wire::{Key, Packet, encode_reply_of, write_reply};

use super::{Door, Received};

impl Door {
    /// Prepares the reply to a packet that was meant for another group. `key` is the number of its sender's key.
    pub(super) fn reject(
        &mut self,
        packet: &Packet,
        (source, packs): (SocketAddr, u8),
        (key, is_encrypted): (u32, bool),
    ) {
        let Packet::Request {
            question, cookie, ..
        } = *packet
        else {
            return;
        };
        // An operator's command adopts the group that replies, and would repeat its request there.
        if question.client == ClientId::GROUP {
            return;
        }
        if !self.is_proven(source, cookie) {
            if let Received::Unproven { message, .. } = self.challenge(question, source, packs) {
                self.rejection = Some((source, message));
            }
            return;
        }
        let (envelope, mut message) = (self.envelope(packs), Vec::new());
        let reply = (&Reply::Unavailable, None);
        if let Some(cipher) = self.cipher_of(key).filter(|_| is_encrypted) {
            write_reply(&envelope, View(0), question, reply, &mut message);
            cipher.encrypt(&mut message);
        } else {
            let key = self.key_of(key).unwrap_or(&Key::UNKEYED);
            encode_reply_of(&envelope, key, View(0), question, reply, &mut message);
        }
        self.rejection = Some((source, message));
    }
}

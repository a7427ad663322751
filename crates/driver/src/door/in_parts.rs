//! Messages that are longer than a packet leave and come in parts (`electrode-parts`), or in slices
//! that the kernel stores (`electrode_wire::slice`). The core never sees either.

use std::net::SocketAddr;
use std::sync::Arc;

use electrode_parts::{Bounds, Counts, Parts, Refused, full_packet};
use electrode_vr::{Nonce, OpNumber, ReplicaId, Time, View};
use electrode_wire::admission::{Refusal, admit_part};
use electrode_wire::part::{PartPacket, decode_part};
use electrode_wire::slice::{self, decode_slice};
use electrode_wire::{FLAG_BROADCAST, HEADER_BYTES, Packet, peek};

use super::{Door, Received};

/// The packets of one message that the kernel copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Packets {
    pub(crate) count: usize,
    /// The longest one's bytes.
    pub(crate) bytes: usize,
}

/// Whether the kernel copies the message to all backups.
fn is_copied(message: &[u8]) -> bool {
    peek(message).is_ok_and(|header| header.flags & FLAG_BROADCAST != 0)
}

impl Door {
    /// To be called before anything is sent. The ids of messages in parts are made from `entropy`.
    pub(crate) fn begin(&mut self, now: Time, entropy: Nonce) {
        self.now = now;
        self.entropy = [
            entropy.0,
            electrode_wire::check(&self.keys().own, &entropy.0.to_le_bytes()),
        ];
    }

    /// This replica's interface carries datagrams of at most so many bytes.
    pub(crate) fn set_interface(&mut self, bytes: usize) {
        self.parts().set_interface(bytes);
    }

    /// Sets the present time.
    pub(crate) fn set_now(&mut self, now: Time) {
        self.now = now;
    }

    /// Whether an encoded message can go to `to` as it is. If not, it goes in parts, and `send`
    /// gets those that are due.
    pub fn goes_whole(
        &mut self,
        to: SocketAddr,
        message: &[u8],
        send: impl FnMut(SocketAddr, &[u8]),
    ) -> bool {
        if message.len() <= electrode_parts::SMALL && self.parts.is_none() {
            return true;
        }
        if is_copied(message) {
            // `copied_packets` has judged all paths. Fragments would reach this replica alone.
            if message.len() <= full_packet(to) {
                return true;
            }
            let mut send = send;
            let key = self.signing_keys().own;
            slice::cut(message, &key, &mut self.packet, |packet| send(to, packet));
            return false;
        }
        let now = self.now;
        let parts = self.parts();
        if parts.fits(now, to, message) {
            return true;
        }
        parts.send(now, to, message);
        parts.poll(now, send);
        false
    }

    /// The packets in which a Prepare, or a Commit, of `bytes` bytes can go to all other replicas if
    /// the kernel copies each: one, or slices if it has one op and leaves for the first time.
    /// `None`: it goes to each of them in parts.
    pub(crate) fn copied_packets(
        &mut self,
        bytes: usize,
        said: (View, OpNumber, OpNumber),
    ) -> Option<Packets> {
        let whole = Packets { count: 1, bytes };
        if bytes <= electrode_parts::SMALL && self.parts.is_none() {
            return Some(whole);
        }
        let now = self.now;
        let reached = Arc::clone(&self.reached);
        let (view, first, last) = said;
        // Each encryption has other bytes, and a backup's kernel would acknowledge a mix of two.
        let may_slice = self.keyring.sending().is_none() || (view, last) > self.sliced;
        let said = (view.0, first.0, last.0);
        let parts = self.parts();
        if parts.fits_all(now, &reached, 0, bytes, said) {
            return Some(whole);
        }
        let is_long = reached.iter().all(|to| bytes > full_packet(*to));
        let sliced = is_long
            && may_slice
            && bytes <= slice::LONGEST
            && first == last
            && parts.in_slices(now, &reached, 0, said);
        if sliced {
            self.sliced = self.sliced.max((view, last));
        }
        sliced.then(|| Packets {
            count: slice::count(bytes),
            bytes: HEADER_BYTES + slice::SLICE_BYTES,
        })
    }

    /// Whether no path is known to carry less than a full packet.
    pub(crate) fn paths_are_full(&self) -> bool {
        self.parts.as_ref().is_none_or(|parts| parts.all_full())
    }

    /// The system refused a datagram for `to` as too long, so it goes in parts, and `send` gets
    /// those that are due. Returns false if it can't be any shorter.
    pub fn too_long(
        &mut self,
        to: SocketAddr,
        datagram: &[u8],
        send: impl FnMut(SocketAddr, &[u8]),
    ) -> bool {
        let now = self.now;
        let parts = self.parts();
        let shorter = parts.too_long(now, to, datagram);
        parts.poll(now, send);
        shorter
    }

    /// Gives `send` the packets that are due: questions for missing parts, and parts that wait.
    pub fn give_parts(&mut self, send: impl FnMut(SocketAddr, &[u8])) {
        let now = self.now;
        if let Some(parts) = &mut self.parts {
            parts.poll(now, send);
        }
    }

    /// When the next such packet will be due.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.parts.as_ref().and_then(|parts| parts.deadline())
    }

    /// How much of messages in parts is kept, and how much may be.
    #[must_use]
    pub fn part_bounds(&self) -> Option<Bounds> {
        self.parts.as_ref().map(|parts| parts.bounds())
    }

    /// Counts of messages in parts.
    #[must_use]
    pub fn part_counts(&self) -> Counts {
        self.parts
            .as_ref()
            .map_or_else(Counts::default, |parts| *parts.counts())
    }

    fn parts(&mut self) -> &mut Parts {
        let (index, key, entropy) = (self.index.0, self.signing_keys().own, self.entropy);
        self.parts
            .get_or_insert_with(|| Box::new(Parts::new(index, key, entropy)))
    }

    /// Takes a slice of a Prepare that the kernel passed up. If the Prepare is whole now, it is
    /// admitted like any other message.
    pub(super) fn open_slice(
        &mut self,
        bytes: &[u8],
        source: SocketAddr,
    ) -> Result<Received, Refusal> {
        let (slice, encrypts) = self.keyring.verify(|key| decode_slice(bytes, key))?;
        let from = slice.envelope();
        admit_part(&from, source, self.index, self.group, self.addresses())?;
        if encrypts {
            self.follow_encrypting_peer();
        }
        let whole = self.passed.take(&slice);
        match whole.map(|it| self.keyring.read_verified(it)).transpose() {
            Ok(Some((_, Packet::Message(message)))) => Ok(Received::Message {
                from: ReplicaId(from.sender),
                message,
            }),
            Ok(_) => Ok(Received::Part),
            Err(error) => Err(Refusal::Undecodable(error)),
        }
    }

    /// Takes a part of a message, or a question for missing parts. If the message is whole now, it
    /// is admitted like any other.
    pub(super) fn open_part(
        &mut self,
        bytes: &[u8],
        source: SocketAddr,
    ) -> Result<Received, Refusal> {
        let (packet, _) = self.keyring.verify(|key| decode_part(bytes, key))?;
        let (PartPacket::Part(electrode_wire::part::Part { envelope, .. })
        | PartPacket::Missing(electrode_wire::part::Missing { envelope, .. })) = &packet;
        admit_part(envelope, source, self.index, self.group, self.addresses())?;
        let now = self.now;
        self.parts();
        // Taken out of the door, since a whole message is read where it lies.
        let Some(mut parts) = self.parts.take() else {
            return Ok(Received::Part);
        };
        let received = match packet {
            PartPacket::Missing(missing) => {
                parts.repair(now, source, &missing);
                Ok(Received::Part)
            }
            PartPacket::Part(part) => match parts.take(now, source, &part) {
                Ok(None) => Ok(Received::Part),
                Ok(Some(whole)) => {
                    let received = self.open_whole(parts.bytes(whole), source);
                    if received.is_err() {
                        parts.forget(whole);
                    }
                    received
                }
                Err(Refused::Contradicts) => Err(Refusal::PartsContradict),
                Err(Refused::TooManyPieces) => Err(Refusal::TooManyPieces),
            },
        };
        self.parts = Some(parts);
        received
    }
}

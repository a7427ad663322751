//! Admission of other replicas: who they are, and where.

use std::net::SocketAddr;

use electrode_vr::{Epoch, GroupId, Members, Message, ReplicaId, Time};
use electrode_wire::admission::{Refusal, admit};
use electrode_wire::{Envelope, Packet};

use super::roster::is_same;
use super::{Door, Encryption};

/// The sender of an authentic message, which isn't a member at its address.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Outsider {
    pub(crate) source: SocketAddr,
    pub(crate) envelope: Envelope,
    encrypts: bool,
}

impl Door {
    /// The group has other members from now on.
    pub(crate) fn set_members(&mut self, epoch: &Epoch) {
        (self.epoch, self.members) = (epoch.number, Members::of(epoch, self.index));
        self.others = self.members.others().collect();
        self.roster.set_listed(epoch);
        self.list_reached();
    }

    /// Takes the addresses that the operator configured, by index. At the first call this replica's
    /// own is the one that it has bound.
    pub fn configure(&mut self, addresses: &[SocketAddr]) {
        self.roster.set_configured(addresses);
        self.list_reached();
    }

    fn list_reached(&mut self) {
        let reached = [self.index].into_iter().chain(self.members.others());
        self.reached = reached.map(|it| self.addresses()[it.index()]).collect();
    }

    /// Whether some replica has two addresses, so that [`Door::choose_addresses`] has work to do.
    pub(crate) fn has_choices(&self) -> bool {
        self.roster.has_choices()
    }

    /// Reconsiders the addresses in use. Returns whether any has changed since the last call.
    pub(crate) fn choose_addresses(&mut self, now: Time, works: bool) -> bool {
        self.roster.look(now, works);
        let changed = self.roster.take_changed();
        if changed {
            self.list_reached();
        }
        changed
    }

    /// Whether every address in use is the listed one.
    pub(crate) fn is_as_listed(&self) -> bool {
        self.roster.is_as_listed()
    }

    /// The sender of the latest authentic message that was refused for its source.
    pub(crate) fn take_outsider(&mut self) -> Option<Outsider> {
        self.outsider.take()
    }

    /// Encodes a reply to it. One that encrypts may take no cleartext, and unlike a member it doesn't make the group encrypt.
    pub(crate) fn encode_for(&self, outsider: &Outsider, reply: &Message) -> Vec<u8> {
        let mut bytes = Vec::new();
        let encrypts = outsider.encrypts || self.encryption() != Encryption::Off;
        (self.keyring).encode(&self.envelope(0), reply, encrypts, &mut bytes);
        bytes
    }

    /// Whether an authentic packet may reach the core.
    pub(super) fn admit(
        &mut self,
        envelope: &Envelope,
        packet: &Packet,
        source: SocketAddr,
        encrypts: bool,
    ) -> Result<(), Refusal> {
        let admit = |door: &Door| {
            admit(
                envelope,
                packet,
                source,
                door.index,
                door.group,
                door.addresses(),
            )
        };
        let Packet::Message(message) = packet else {
            return admit(self);
        };
        let sender = envelope.sender;
        if !self.roster.hear(envelope, self.group, source, self.now) {
            return Err(Refusal::WrongSource { sender });
        }
        let admitted = admit(self);
        if admitted == Err(Refusal::WrongSource { sender }) {
            if self.is_invitation(message, ReplicaId(sender), source) {
                return Ok(());
            }
            self.outsider = Some(Outsider {
                source,
                envelope: *envelope,
                encrypts,
            });
        }
        admitted
    }

    /// Whether this replica is new, and the message has a member list with both it and the sender at
    /// their addresses. Its configuration may be from before the sender was added.
    fn is_invitation(&self, message: &Message, sender: ReplicaId, source: SocketAddr) -> bool {
        let Message::NewEpoch(message) = message else {
            return false;
        };
        let lists = |replica, address| {
            let member = message.epoch.member(replica);
            member.is_some_and(|it| it.address.parse().is_ok_and(|it| is_same(it, address)))
        };
        self.group == GroupId(0)
            && sender != self.index
            && lists(sender, source)
            && lists(self.index, self.addresses()[self.index.index()])
    }
}

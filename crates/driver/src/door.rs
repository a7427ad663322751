//! The door between bytes and messages: it knows which replica this is, admits packets, and signs
//! the replica's own.

mod admins;
mod candidates;
mod claims;
mod cookies;
mod encryption;
mod in_parts;
mod keyring;
mod members;
mod moves;
mod other_group;
mod roster;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use electrode_parts::Parts;
use electrode_vr::rules::{Rule, kept};
use electrode_vr::{
    AnyMachine, ClientId, Entry, Epoch, GroupId, Members, Message, Nonce, OpNumber, Payload,
    Prepare, QuotaClass, ReplicaId, Reply, RequestNumber, Start, Time, Token, View,
};
use electrode_wire::admission::Refusal;
use electrode_wire::part::is_part;
use electrode_wire::slice::{Joined, is_slice, read_slice};
use electrode_wire::{
    Cipher, ClientKeys, Cookie, DecodeError, Envelope, FLAG_AGAIN, FLAG_KERNEL, FLAG_NUMBER,
    FLAG_PACKS, Key, Keys, Kind, Packet, Question, Rights, Salts, check, encode_reply_of, peek,
    proof, read_verified, write_reply,
};

use crate::clients::{Caller, Clients, Known};
use crate::{ReplyTo, Stopped};
pub(crate) use candidates::Candidate;
pub use cookies::Secret;
pub(crate) use in_parts::Packets;
pub use keyring::Encryption;
use keyring::Keyring;
use roster::Roster;

/// The address of a replica that doesn't exist. Nothing comes from there.
pub const NOWHERE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// Decodes and admits packets, and encodes the replica's own. Every system that has bytes passes
/// them through here.
#[derive(Clone, Debug)]
pub struct Door {
    index: ReplicaId,
    keyring: Keyring,
    /// Whether it has begun to encrypt, and the programs have yet to get those keys.
    pub(crate) began_to_encrypt: bool,
    clients_must_encrypt: bool,
    /// Of the clients' keys that have encrypted, by their numbers.
    client_ciphers: BTreeMap<u32, Cipher>,
    /// The last Prepare that left in slices.
    sliced: (View, OpNumber),
    secret: Secret,
    /// The address and cookie that were last found right, and the slot of that time.
    proven: Option<(SocketAddr, Cookie, u64)>,
    group: GroupId,
    epoch: u32,
    members: Members,
    /// The keys of clients, if they need some.
    client_keys: Option<Arc<ClientKeys>>,
    admins: admins::Admins,
    roster: Roster,
    /// Whether a request to list a member at an address has to come from that address's host.
    checks_moves: bool,
    /// The latest authentic message that was refused for its source.
    outsider: Option<members::Outsider>,
    /// The encoded reply to the latest request that was meant for another group, and its address.
    pub(crate) rejection: Option<(SocketAddr, Vec<u8>)>,
    /// The replicas that get what goes to all.
    others: Vec<ReplicaId>,
    /// This replica's address, and then theirs.
    reached: Arc<[SocketAddr]>,
    pub(crate) clients: Clients,
    /// The client of the last request that was admitted, if the kernel could have answered that.
    pub(crate) candidate: Option<Candidate>,
    now: Time,
    entropy: [u64; 2],
    /// Messages in parts, once there is one.
    parts: Option<Box<Parts>>,
    /// The slices that the kernel passed up.
    passed: Joined,
    /// The slices in records of the ring. Nothing from the network can come between them.
    stored: Joined,
    /// Buffer for a slice that leaves.
    packet: Vec<u8>,
}

/// A datagram that was admitted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Received {
    /// Another replica's.
    Message {
        /// The sender.
        from: ReplicaId,
        /// The message.
        message: Message,
    },
    /// A client asks for a session.
    Register {
        /// The client's token.
        token: Token,
        /// The client's network.
        class: QuotaClass,
    },
    /// A client's request.
    Request {
        /// The session, its token, and the request's number.
        question: Question,
        /// The operation.
        op: Payload,
    },
    /// A part of a message that isn't whole yet, or a question for parts: nothing for the core.
    Part,
    /// A question from an address that hasn't shown that it receives: nothing for the core.
    Unproven {
        /// The address that the question says it comes from.
        source: SocketAddr,
        /// The encoded Challenge to that address.
        message: Vec<u8>,
    },

    /// A question about this replica's status.
    StatusRequest {
        /// Comes back in the answer.
        nonce: Nonce,
        /// Where the answer goes.
        source: SocketAddr,
        /// Whether the sender may see all of it. In a group that encrypts, that takes a key.
        sees_all: bool,
    },
}

impl Received {
    /// About how many bytes it keeps in memory.
    pub(crate) fn bytes(&self) -> usize {
        let all = |entries: &[Entry]| entries.iter().map(|entry| entry.op.len()).sum();
        match self {
            Received::Message { message, .. } => match message {
                Message::Prepare(prepare) => all(&prepare.entries),
                Message::NewState(state) => all(&state.entries),
                Message::CheckpointChunk(chunk) => chunk.bytes.len(),
                _ => 0,
            },
            Received::Request { op, .. } => op.len(),
            _ => 0,
        }
    }
}

impl Door {
    /// The door of replica `index` in this epoch of its group. The group's id comes from `start`, as
    /// far as it is known. The secret is random, and belongs to this process alone.
    #[must_use]
    pub fn new(
        index: ReplicaId,
        keys: impl Into<Keys>,
        secret: Secret,
        epoch: &Epoch,
        start: Start,
    ) -> Door {
        let group = match start {
            Start::Recover(promise) => promise.group,
            Start::New | Start::Bootstrap(_) => GroupId(0),
        };
        let keyring = Keyring::new(keys.into(), Salts::new(secret.0));
        let mut door = Door {
            index,
            admins: admins::Admins::of(&keyring),
            keyring,
            began_to_encrypt: false,
            clients_must_encrypt: false,
            client_ciphers: BTreeMap::new(),
            sliced: Default::default(),
            secret,
            proven: None,
            group,
            epoch: 0,
            members: Members::of(epoch, index),
            client_keys: None,
            roster: Roster::new(index),
            checks_moves: false,
            outsider: None,
            rejection: None,
            others: Vec::new(),
            reached: [].into(),
            clients: Clients::new(secret.seed()),
            candidate: None,
            now: Time(0),
            entropy: [0; 2],
            parts: None,
            passed: Joined::default(),
            stored: Joined::default(),
            packet: Vec::new(),
        };
        door.set_members(epoch);
        door
    }

    /// This replica.
    #[must_use]
    pub fn index(&self) -> ReplicaId {
        self.index
    }

    /// The group's keys.
    #[must_use]
    pub fn keys(&self) -> Keys {
        self.keyring.keys()
    }

    /// The keys of clients, if they need some.
    pub(crate) fn client_keys(&self) -> Option<&ClientKeys> {
        self.client_keys.as_deref()
    }

    /// The group's key as a client's, if it has one.
    pub(crate) fn admin_key(&self) -> Option<&electrode_wire::ClientKey> {
        self.admins.own()
    }

    /// The key with this number: the group's, or a client's.
    fn key_of(&self, id: u32) -> Option<&Key> {
        let of_client = || Some(self.client_keys.as_ref()?.client(id)?.0);
        self.admins.key(id).or_else(of_client)
    }

    /// From now on these are the keys of clients.
    pub fn set_client_keys(&mut self, keys: Option<Arc<ClientKeys>>) {
        self.client_keys = keys;
        // Requests that wait for their commit keep their ciphers.
        let mut ciphers = std::mem::take(&mut self.client_ciphers);
        ciphers.retain(|id, cipher| self.key_of(*id) == Some(&cipher.secret()));
        self.client_ciphers = ciphers;
    }

    /// From now on these are the group's keys.
    pub(crate) fn set_keys(&mut self, keys: Keys) {
        self.keyring.set_keys(keys);
        self.admins = admins::Admins::of(&self.keyring);
        if let Some(parts) = &mut self.parts {
            parts.set_key(self.keyring.signing().own);
        }
    }

    /// The group's id; 0 before it is known.
    #[must_use]
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// The group's members, as this replica sees them.
    #[must_use]
    pub fn members(&self) -> Members {
        self.members
    }

    /// Each replica's address, by index; [`NOWHERE`] where there is none.
    #[must_use]
    pub fn addresses(&self) -> &[SocketAddr] {
        self.roster.used()
    }

    /// The other replicas that follow, which get what goes to all.
    #[must_use]
    pub fn others(&self) -> &[ReplicaId] {
        &self.others
    }

    pub(crate) fn join(&mut self, group: GroupId) {
        self.group = group;
    }

    /// Decodes a datagram and admits it. Replies to an admitted client go to `source`.
    ///
    /// # Errors
    /// The reason for which the datagram is refused.
    pub fn open(&mut self, bytes: &[u8], source: Option<SocketAddr>) -> Result<Received, Refusal> {
        let source = source.ok_or(Refusal::NoSource)?;
        if is_part(bytes) {
            return self.open_part(bytes, source);
        }
        self.open_whole(bytes, source)
    }

    fn open_whole(&mut self, bytes: &[u8], source: SocketAddr) -> Result<Received, Refusal> {
        if is_slice(bytes) {
            return self.open_slice(bytes, source);
        }
        let (((envelope, packet), encrypts), client) = match self.open_encrypted_request(bytes)? {
            Some((decoded, client)) => ((decoded, true), client),
            None => match self.client_of(bytes)? {
                0 => (self.keyring.open(bytes)?, 0),
                client => (
                    (read_verified(bytes).map_err(Refusal::Undecodable)?, false),
                    client,
                ),
            },
        };
        let packs = envelope.flags & FLAG_PACKS;
        // A request without a key passes with any of the group's.
        let is_encrypted = encrypts && client != 0;
        if let Err(refusal) = self.admit(&envelope, &packet, source, encrypts) {
            if matches!(refusal, Refusal::WrongGroup { .. }) {
                self.reject(&packet, (source, packs), (client, is_encrypted));
            }
            return Err(refusal);
        }
        match packet {
            Packet::Message(message) => {
                if encrypts {
                    self.follow_encrypting_peer();
                }
                let from = ReplicaId(envelope.sender);
                Ok(Received::Message { from, message })
            }
            Packet::Request { question, .. }
                if !is_encrypted && !self.allows_cleartext(question) =>
            {
                Err(Refusal::Cleartext)
            }
            Packet::Request {
                question, cookie, ..
            } if !self.is_proven(source, cookie) => Ok(self.challenge(question, source, packs)),
            Packet::Request {
                question,
                cookie,
                op,
            } => {
                // The programs neither encrypt nor decrypt.
                let is_clear = !is_encrypted && self.encryption() == Encryption::Off;
                if is_clear && envelope.flags & (FLAG_KERNEL | FLAG_AGAIN) != 0 {
                    self.note_candidate(&envelope, question, cookie, source, client);
                }
                let source = Known {
                    address: source,
                    key: client,
                    encrypts: is_encrypted,
                    packs: packs != 0 || !kept(Rule::CoalescedOnRequest),
                    numbers: envelope.flags & FLAG_NUMBER != 0,
                };
                self.asked(question, op, source)
            }
            Packet::StatusRequest { nonce, cookie } if !self.is_proven(source, cookie) => {
                let question = Question {
                    client: ClientId(nonce.0),
                    ..Question::default()
                };
                Ok(self.challenge(question, source, packs))
            }
            Packet::StatusRequest { nonce, .. } => Ok(Received::StatusRequest {
                nonce,
                source,
                sees_all: !self.clients_must_encrypt
                    || electrode_wire::proves_key(bytes, |id| self.key_of(id)),
            }),
            Packet::Reply { .. } | Packet::Challenge { .. } | Packet::StatusReply { .. } => {
                Err(Refusal::NotForReplicas)
            }
        }
    }

    /// The number of the key that a client's message is signed with, and that fits; 0: none. In a group
    /// whose clients have keys, only status, and an operator's requests, need none.
    fn client_of(&self, bytes: &[u8]) -> Result<u32, Refusal> {
        if self.client_keys.is_none() && self.admins.is_empty() {
            return Ok(0);
        }
        let header = peek(bytes).map_err(Refusal::Undecodable)?;
        if header.kind != Kind::Request as u8 {
            return Ok(0);
        }
        let id = header.epoch.get();
        let needs_none = match &self.client_keys {
            Some(keys) => id == 0 && (keys.anyone || header.client.get() == ClientId::GROUP.0),
            None => self.admins.key(id).is_none(),
        };
        if needs_none {
            return Ok(0);
        }
        let key = self.key_of(id).ok_or(Refusal::NoClientKey)?;
        if check(key, bytes) != header.check.get() {
            return Err(Refusal::Undecodable(DecodeError::WrongCheck));
        }
        Ok(id)
    }

    /// What this client may do; `None`: everything.
    fn rights(&self, caller: Caller) -> Option<&Rights> {
        let keys = self.client_keys.as_ref()?;
        let known = self.clients.known(caller)?;
        keys.client(known.key).map(|(_, rights)| rights)
    }

    /// The client's address and the encoded answer to a request that its key doesn't allow; `None`: it does.
    pub(crate) fn forbids(
        &self,
        view: View,
        received: &Received,
        machine: &AnyMachine<'_>,
    ) -> Option<(SocketAddr, Vec<u8>)> {
        let (question, op) = match received {
            Received::Register { token, .. } => (Question::registration(*token), None),
            Received::Request { question, op } if question.client == ClientId::GROUP => {
                return self.refuses_move(view, *question, op);
            }
            Received::Request { question, op } if question.request != RequestNumber::CLOSE => {
                (*question, Some(op))
            }
            _ => return None,
        };
        let caller = (question.client, question.token);
        let exceeds = |rights: &Rights| {
            let writes = rights.read_only && !(op.is_some() && question.request.is_read());
            let is_sync = question.request.is_read()
                && op.is_some_and(|op| electrode_vr::SyncRequest::decode(op).is_some());
            let prefix = rights.prefix.as_ref().zip(op).filter(|_| !is_sync);
            writes || prefix.is_some_and(|(prefix, op)| !machine.is_within(op, prefix))
        };
        let is_admin = |known: Known| self.admins.admit(known.key);
        let lacks_group_key = !self.admins.is_empty()
            && op.is_some_and(|op| machine.classify(op).is_admin)
            && !self.clients.known(caller).is_some_and(is_admin);
        if !lacks_group_key && !self.rights(caller).is_some_and(exceeds) {
            return None;
        }
        self.refuse(view, question, &Reply::Forbidden)
    }

    /// The address of a request's client, and this reply, which the core never sees, in its encoding.
    fn refuse(
        &self,
        view: View,
        question: Question,
        reply: &Reply,
    ) -> Option<(SocketAddr, Vec<u8>)> {
        let mut message = Vec::new();
        let known = self.clients.known((question.client, question.token))?;
        let reply = ReplyTo {
            question,
            view,
            reply,
            packs: known.packs,
            op: None,
        };
        self.encode_reply(reply, &mut message);
        Some((known.address, message))
    }

    /// Takes a client's question from the network. A wish for other members needs the group's key.
    fn asked(
        &mut self,
        question: Question,
        op: Payload,
        source: Known,
    ) -> Result<Received, Refusal> {
        if question.client == ClientId::GROUP && !question.request.is_read() {
            let Keys { own, other } = self.keys();
            let mut keys = [Some(own), other].into_iter().flatten();
            if !keys.any(|key| question.token == proof(&key, self.group, question.request, &op)) {
                return Err(Refusal::NoKey);
            }
        }
        Ok(self.take_request(question, op, source))
    }

    /// Takes an admitted question. The client's address is remembered together with the token. So a
    /// client that doesn't know a session's token gets an answer of its own, and not the session's.
    #[inline]
    pub(crate) fn take_request(
        &mut self,
        mut question: Question,
        op: Payload,
        source: Known,
    ) -> Received {
        if question.client == ClientId::NOBODY {
            let token = Token(question.request.0);
            self.clients.heard((question.client, token), source);
            let class = QuotaClass::of(source.address.ip());
            return Received::Register { token, class };
        }
        if question.request.is_read() && question.client != ClientId::GROUP {
            question.token = Token(0);
        }
        self.clients
            .heard((question.client, question.token), source);
        Received::Request { question, op }
    }

    /// Decodes a record of the ring: a Prepare, or a slice of one. `None`: more slices are to come.
    /// The kernel checked and acknowledged it, so a replica that can't read it has to stop.
    ///
    /// # Errors
    /// The record is neither, or the last slice of a Prepare without the others.
    pub fn stored(&mut self, record: &[u8]) -> Result<Option<Prepare>, Stopped> {
        let bad = |error: &dyn ToString| Stopped::BadRecord(error.to_string());
        let whole = if is_slice(record) {
            let slice = read_slice(record).map_err(|error| bad(&error))?;
            match self.stored.take(&slice) {
                Some(whole) => whole,
                None if slice.is_last() => {
                    return Err(bad(&"segments are missing before the last"));
                }
                None => return Ok(None),
            }
        } else {
            record
        };
        match self.keyring.read_verified(whole) {
            Ok((_, Packet::Message(Message::Prepare(prepare)))) => Ok(Some(prepare)),
            Ok(_) => Err(bad(&"another kind of message")),
            Err(error) => Err(bad(&error)),
        }
    }

    /// The kernel is armed: slices from before mean nothing any more.
    pub(crate) fn forget_slices(&mut self) {
        self.stored = Joined::default();
    }

    /// The slices in records of the ring that were taken, up to the last one.
    #[must_use]
    pub fn stored_slices(&self) -> &Joined {
        &self.stored
    }

    /// Encodes a message for other replicas, in place of what is in `out`.
    pub fn encode_message(&self, flags: u8, message: &Message, out: &mut Vec<u8>) {
        let encrypts = self.encryption() != Encryption::Off;
        (self.keyring).encode(&self.envelope(flags), message, encrypts, out);
    }

    /// The same in segments that share its ops. `None`: it has to be in one buffer, as for a key.
    #[must_use]
    pub fn encode_in_segments(&self, flags: u8, message: &Message) -> Option<Vec<Payload>> {
        match message {
            Message::Prepare(prepare) if self.keys().own == electrode_wire::Key::UNKEYED => Some(
                electrode_wire::encode_in_segments(&self.envelope(flags), prepare),
            ),
            _ => None,
        }
    }

    /// Whether long messages are signed in cleartext, for which GMAC is faster than SipHash.
    #[must_use]
    pub fn gains_by_gmac(&self) -> bool {
        let is_keyed = self.keys().own != electrode_wire::Key::UNKEYED;
        electrode_wire::cipher::IS_BUILT && is_keyed && self.encryption() == Encryption::Off
    }

    /// Encodes a reply to a client, in place of what is in `out`.
    pub fn encode_reply(&self, reply: ReplyTo<'_>, out: &mut Vec<u8>) {
        let ReplyTo {
            question,
            view,
            reply,
            packs,
            op,
        } = reply;
        let has_keys = self.client_keys.is_some() || !self.admins.is_empty();
        let known = has_keys.then(|| self.clients.known((question.client, question.token)));
        let (known, envelope) = (known.flatten(), self.envelope(u8::from(packs) * FLAG_PACKS));
        let encrypting = known.filter(|known| known.encrypts);
        if let Some(cipher) = encrypting.and_then(|known| self.cipher_of(known.key)) {
            write_reply(&envelope, view, question, (reply, op), out);
            return cipher.encrypt(out);
        }
        // The client's key may be gone, or somebody else has named its session since.
        let reply = match encrypting.is_none() && self.allows_cleartext(question) {
            true => (reply, op),
            false => (&Reply::Unavailable, None),
        };
        let key = known.and_then(|known| self.key_of(known.key));
        encode_reply_of(
            &envelope,
            key.unwrap_or(&Key::UNKEYED),
            view,
            question,
            reply,
            out,
        );
    }

    /// The envelope with which every message of this replica begins.
    #[must_use]
    pub fn envelope(&self, flags: u8) -> Envelope {
        Envelope {
            group: self.group,
            epoch: self.epoch,
            sender: self.index.0,
            flags,
        }
    }
}

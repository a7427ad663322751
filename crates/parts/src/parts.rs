//! One process's side of the exchange: the messages that it sends in parts, and those that it
//! receives so.

use std::borrow::Cow;
use std::collections::HashMap;
use std::net::SocketAddr;

use electrode_vr::{ClientId, Time};
use electrode_wire::header::{FLAG_AGAIN, FLAG_CLIENT};
use electrode_wire::part::{
    Missing, Part, PartPacket, decode_part, encode_missing, encode_part, flags_of, is_part,
};
use electrode_wire::{ClientKey, Envelope, HEADER_BYTES, Header, Key, check};
use zerocopy::FromBytes;

use crate::paths::{Paths, SAID, SMALL, SMALLEST, full_packet};
use crate::pool::{Name, Pool};
use crate::queue::{Queue, Waiting};
use crate::sent::{Ignored, Sending, Sent};

/// Bytes kept of messages from one replica: a window of the longest Prepares, and some chunks of
/// state.
const FROM_A_REPLICA: usize = 12 << 20;
/// Bytes kept of messages from all clients together. It takes a flood of gigabytes a second to push
/// a message out before it is complete.
const FROM_CLIENTS: usize = 32 << 20;
/// Bytes kept of messages that were sent to replicas: as many.
const TO_REPLICAS: usize = 12 << 20;
/// Bytes kept of messages that were sent to clients.
const TO_CLIENTS: usize = 32 << 20;

/// A message is forgotten when it has been unused for a whole period of so many nanoseconds. Otherwise a trickle of them, such
/// as status replies, would stay for hours, and each would keep a page of the allocator.
const EXPIRY: u64 = 10_000 * crate::MS;

/// Indices of the two channels: between replicas, and between replicas and clients.
const REPLICAS: usize = 0;
const CLIENTS: usize = 1;

/// Why a part is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refused {
    /// It contradicts another part of its message: the message is dropped.
    Contradicts,
    /// Its message has more pieces than an honest sender cuts: the message is dropped.
    TooManyPieces,
}

/// Totals since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Messages that left in parts.
    pub cut: u64,
    /// Messages that were sent again, by one part each; the receiver asks for others that it lacks.
    pub said_again: u64,
    /// Parts that left.
    pub sent: u64,
    /// Parts that arrived.
    pub came: u64,
    /// Messages that arrived completely.
    pub joined: u64,
    /// Parts that had arrived before.
    pub duplicates: u64,
    /// Questions for missing parts.
    pub asked: u64,
    /// Questions of other processes that were answered.
    pub answered: u64,
    /// Questions of other processes about a message of which parts were still waiting to leave.
    pub early: u64,
    /// Questions of other processes about a message that was forgotten, or never sent to them.
    pub unknown: u64,
    /// Questions of other processes that were answered before, or that exceed what may be sent
    /// again.
    pub refused: u64,
    /// Messages that are no longer asked for, since no answer brought new bytes.
    pub given_up: u64,
    /// Incomplete messages that were dropped to make room.
    pub evicted: u64,
    /// Ranges that weren't sent, since too many were waiting.
    pub crowded: u64,
    /// Times that a path turned out to carry less than a full packet.
    pub narrow: u64,
}

impl Counts {
    /// The counts that aren't 0, by name.
    pub fn named(&self) -> impl Iterator<Item = (&'static str, u64)> + use<> {
        let all = [
            ("cut", self.cut),
            ("said_again", self.said_again),
            ("sent", self.sent),
            ("came", self.came),
            ("joined", self.joined),
            ("duplicates", self.duplicates),
            ("asked", self.asked),
            ("answered", self.answered),
            ("early", self.early),
            ("unknown", self.unknown),
            ("refused", self.refused),
            ("given_up", self.given_up),
            ("evicted", self.evicted),
            ("crowded", self.crowded),
            ("narrow", self.narrow),
        ];
        all.into_iter().filter(|(_, count)| *count > 0)
    }
}

/// Name, present size and greatest size of each thing that is kept.
pub type Bounds = [(&'static str, usize, usize); 5];

/// One process's side of the exchange; see the crate's documentation.
#[derive(Clone, Debug)]
pub struct Parts {
    sender: u8,
    key: Key,
    /// A client's key, which signs its replies.
    client_key: Option<ClientKey>,
    /// Key of the message ids. An id is a keyed hash of `made`, so nobody can guess one.
    secret: Key,
    made: u64,
    paths: Paths,
    sent: [Sent; 2],
    /// One pool per replica. The caller of [`Parts::take`] has checked that the address is the
    /// replica's.
    from_replicas: HashMap<SocketAddr, Pool>,
    from_clients: Pool,
    queue: Queue,
    next_expiry: Time,
    /// Buffer for the datagram that is being encoded.
    datagram: Vec<u8>,
    counts: Counts,
}

impl Parts {
    /// For replica `sender`, or for a client ([`electrode_wire::CLIENT`]). `key` is the group's;
    /// `entropy` is random.
    #[must_use]
    pub fn new(sender: u8, key: Key, entropy: [u64; 2]) -> Parts {
        let mut secret = [0; 16];
        secret[..8].copy_from_slice(&entropy[0].to_le_bytes());
        secret[8..].copy_from_slice(&entropy[1].to_le_bytes());
        Parts {
            sender,
            key,
            client_key: None,
            secret: Key(secret),
            made: 0,
            paths: Paths::default(),
            sent: [Sent::new(TO_REPLICAS), Sent::new(TO_CLIENTS)],
            from_replicas: HashMap::new(),
            from_clients: Pool::new(FROM_CLIENTS),
            queue: Queue::default(),
            next_expiry: Time(0),
            datagram: Vec::new(),
            counts: Counts::default(),
        }
    }

    /// From now on messages between replicas are signed with this key. Those sent with another are
    /// forgotten: a message that is said again would be put together from bytes with the old key's
    /// check.
    pub fn set_key(&mut self, key: Key) {
        if std::mem::replace(&mut self.key, key).0 != key.0 {
            self.sent[REPLICAS] = Sent::new(TO_REPLICAS);
        }
    }

    /// This host's interface carries datagrams of at most so many bytes.
    pub fn set_interface(&mut self, bytes: usize) {
        self.paths.interface = Some(bytes);
    }

    /// Whether no path is known to be narrow. Messages up to [`SMALL`] can then leave as they are.
    #[must_use]
    pub fn all_full(&self) -> bool {
        self.paths.all_full()
    }

    /// Whether an encoded message can leave as it is. If not, [`Parts::send`] it.
    pub fn fits(&mut self, now: Time, to: SocketAddr, message: &[u8]) -> bool {
        let length = message.len();
        if length <= SMALLEST || length <= SMALL && self.paths.all_full() {
            return true;
        }
        if length > self.paths.limit(now, to) {
            return false;
        }
        if length > SMALL
            && let Ok((header, _)) = Header::ref_from_prefix(message)
        {
            // No two status replies are the same, so a path that drops them would never be suspected. The same can hold for
            // an admin request and its reply, whose token follows from the key and the request's bytes.
            let is_admin = header.client.get() == ClientId::GROUP.0;
            if header.kind == electrode_wire::Kind::StatusReply as u8 || is_admin {
                return false;
            }
            if self.paths.said_again(to, header) {
                self.suspect(now, to);
                return false;
            }
        }
        true
    }

    /// The same for a message of `length` bytes that the kernel copies to all of `to`, except the
    /// one at index `but`. `said` identifies the message by its view, first op and last op, so that
    /// a retransmission is recognised.
    pub fn fits_all(
        &mut self,
        now: Time,
        to: &[SocketAddr],
        but: usize,
        length: usize,
        said: (u64, u64, u64),
    ) -> bool {
        if length <= SMALL && self.paths.all_full() {
            return true;
        }
        let own = to.get(but);
        let others = || to.iter().filter(|to| Some(*to) != own);
        if others().any(|to| length > self.paths.limit(now, *to)) {
            return false;
        }
        let suspected =
            length > SMALL && own.is_some_and(|own| self.paths.copied(*own, said) >= SAID);
        if suspected {
            others().for_each(|to| self.suspect(now, *to));
        }
        !suspected || others().all(|to| length <= self.paths.limit(now, *to))
    }

    /// Whether a Prepare that is longer than a packet leaves in slices, which the kernel copies and
    /// stores: only the first time, and if the path to each of `to` carries a full packet now. The
    /// parameters are those of [`Parts::fits_all`].
    pub fn in_slices(
        &mut self,
        now: Time,
        to: &[SocketAddr],
        but: usize,
        said: (u64, u64, u64),
    ) -> bool {
        let Some(own) = to.get(but) else {
            return false;
        };
        let mut others = to.iter().filter(|to| *to != own);
        others.all(|to| self.paths.limit(now, *to) == full_packet(*to))
            && self.paths.copied(*own, said) == 1
    }

    fn suspect(&mut self, now: Time, to: SocketAddr) {
        self.paths.suspect(now, to);
        self.counts.narrow += 1;
    }

    /// The kernel refused this datagram as too long for its interface. A message is now sent in
    /// parts, and a part in shorter ones. Returns false if the datagram is so short that nothing
    /// can be done.
    pub fn too_long(&mut self, now: Time, to: SocketAddr, datagram: &[u8]) -> bool {
        self.counts.narrow += 1;
        if !self.paths.refused(now, to, datagram.len()) {
            return false;
        }
        let Ok((header, _)) = Header::ref_from_prefix(datagram) else {
            return false;
        };
        if !is_part(datagram) {
            self.send(now, to, datagram);
            return true;
        }
        let channel = channel(header.flags);
        let offset = usize::try_from(header.first.get()).unwrap_or(usize::MAX);
        let range = offset..offset.saturating_add(datagram.len() - HEADER_BYTES);
        let again = header.flags & FLAG_AGAIN != 0;
        self.push(Waiting {
            to,
            channel,
            id: header.client.get(),
            range,
            again,
            short: true,
        });
        true
    }

    /// Sends an encoded message to `to` in parts; they leave with the next [`Parts::poll`]. If the
    /// message was sent there before, and is remembered, only one part leaves: the receiver then
    /// asks for those that it lacks.
    pub fn send(&mut self, now: Time, to: SocketAddr, message: &[u8]) {
        let Ok((header, _)) = Header::ref_from_prefix(message) else {
            return;
        };
        let flags = flags_of(header, false);
        let channel = channel(flags);
        // The first part is short: it arrives even where long packets don't, and its receiver then
        // asks for the rest.
        let first = message
            .len()
            .min(SMALL.min(self.paths.limit(now, to)) - HEADER_BYTES);
        self.made += 1;
        let fresh = check(&self.secret, &self.made.to_le_bytes());
        let (id, again) = match self.sent[channel].note(to, message, first, fresh) {
            Sending::Whole { id } => (id, false),
            Sending::Again { id } => (id, true),
        };
        let waiting = |range, again| Waiting {
            to,
            channel,
            id,
            range,
            again,
            short: false,
        };
        self.push(waiting(0..first, again));
        if again {
            self.counts.said_again += 1;
        } else {
            self.counts.cut += 1;
            self.push(waiting(first..message.len(), false));
        }
    }

    fn push(&mut self, waiting: Waiting) {
        self.counts.crowded += u64::from(!self.queue.push(waiting));
    }

    /// Takes a part that arrived from `source`. If it claims to be a replica's, the caller has
    /// checked that the address is that replica's. Returns the message if it is complete now.
    ///
    /// # Errors
    /// The reason why the part, and its message with it, is dropped.
    pub fn take(
        &mut self,
        now: Time,
        source: SocketAddr,
        part: &Part<'_>,
    ) -> Result<Option<Whole>, Refused> {
        self.counts.came += 1;
        let channel = channel(part.envelope.flags);
        let pool = if channel == REPLICAS {
            let pools = &mut self.from_replicas;
            pools
                .entry(source)
                .or_insert_with(|| Pool::new(FROM_A_REPLICA))
        } else {
            &mut self.from_clients
        };
        let whole = pool.take(now, source, part, &mut self.counts)?;
        self.counts.joined += u64::from(whole.is_some());
        Ok(whole.map(|name| Whole { channel, name }))
    }

    /// The bytes of a complete message.
    #[must_use]
    pub fn bytes(&self, whole: Whole) -> &[u8] {
        let pool = if whole.channel == REPLICAS {
            self.from_replicas.get(&whole.name.0)
        } else {
            Some(&self.from_clients)
        };
        pool.map_or(&[], |pool| pool.bytes(whole.name))
    }

    /// Forgets a complete message that can't be read. If its sender sends it again, it is received
    /// anew.
    pub fn forget(&mut self, whole: Whole) {
        if whole.channel == CLIENTS {
            self.from_clients.forget(whole.name);
        } else if let Some(pool) = self.from_replicas.get_mut(&whole.name.0) {
            pool.forget(whole.name);
        }
    }

    /// Answers a question for missing parts.
    pub fn repair(&mut self, now: Time, source: SocketAddr, missing: &Missing) {
        let channel = channel(missing.envelope.flags);
        // The receiver can't know that the rest hasn't left yet.
        if self.queue.has(source, missing.id) {
            return self.counts.early += 1;
        }
        let repair = match self.sent[channel].repair(source, missing) {
            Ok(repair) => repair,
            Err(Ignored::Unknown) => return self.counts.unknown += 1,
            Err(Ignored::Answered | Ignored::Spent) => return self.counts.refused += 1,
        };
        self.counts.answered += 1;
        if repair.nothing_long_came && self.paths.limit(now, source) > SMALL {
            self.suspect(now, source);
        }
        if repair.much_was_lost {
            self.queue.slow_down(source);
        }
        for range in repair.ranges {
            self.push(Waiting {
                to: source,
                channel,
                id: missing.id,
                range,
                again: false,
                short: repair.short,
            });
        }
    }

    /// Gives `send` the datagrams that are due: questions for missing parts, and waiting parts.
    pub fn poll(&mut self, now: Time, mut send: impl FnMut(SocketAddr, &[u8])) {
        self.expire(now);
        let Parts {
            sender,
            key,
            paths,
            sent,
            from_replicas,
            from_clients,
            queue,
            datagram,
            counts,
            ..
        } = self;
        // Sorted by address, so that the order doesn't depend on the hash table.
        let mut pools: Vec<(&SocketAddr, &mut Pool)> = from_replicas.iter_mut().collect();
        pools.sort_unstable_by_key(|(address, _)| **address);
        let pools = pools.into_iter().map(|(_, pool)| pool);
        for pool in pools.chain([from_clients]) {
            while let Some((to, question)) = pool.question(now, *sender, counts) {
                encode_missing(&question, key, datagram);
                send(to, datagram);
            }
        }
        queue.drain(now, |waiting| {
            let message = sent[waiting.channel].bytes(waiting.id)?;
            let (header, _) = Header::ref_from_prefix(message).ok()?;
            let limit = paths.limit(now, waiting.to);
            let limit = if waiting.short {
                limit.min(SMALL)
            } else {
                limit
            };
            let range = waiting.range.start..waiting.range.end.min(message.len());
            let bytes = message.get(range)?;
            let bytes = &bytes[..bytes.len().min(limit - HEADER_BYTES)];
            let envelope = Envelope {
                flags: flags_of(header, waiting.again),
                ..Envelope::from(header)
            };
            let part = Part {
                envelope,
                id: waiting.id,
                total: message.len(),
                offset: waiting.range.start,
                bytes,
            };
            encode_part(&part, key, datagram);
            counts.sent += 1;
            send(waiting.to, datagram);
            Some(bytes.len()).filter(|sent| *sent > 0)
        });
    }

    fn expire(&mut self, now: Time) {
        // Parts that wait need their messages.
        if now >= self.next_expiry && self.queue.deadline().is_none() {
            self.next_expiry = now.plus(EXPIRY);
            self.sent.iter_mut().for_each(Sent::expire);
            self.from_replicas.values_mut().for_each(Pool::expire);
            self.from_clients.expire();
        }
    }

    /// When [`Parts::poll`] is due.
    #[must_use]
    pub fn deadline(&self) -> Option<Time> {
        let pools = self.from_replicas.values().chain([&self.from_clients]);
        pools
            .filter_map(Pool::deadline)
            .chain(self.queue.deadline())
            .min()
    }

    /// For a client: its requests have this key from now on.
    pub fn set_client_key(&mut self, key: Option<&ClientKey>) {
        if self.client_key.as_ref() != key {
            self.client_key = key.cloned();
            // A retransmission would otherwise repeat the bytes that the old key has signed.
            self.sent[CLIENTS] = Sent::new(TO_CLIENTS);
        }
    }

    /// For a client: takes a datagram. Returns the message that it is, or that it completes.
    pub fn receive<'a>(
        &'a mut self,
        now: Time,
        source: SocketAddr,
        datagram: &'a [u8],
    ) -> Option<Cow<'a, [u8]>> {
        if !is_part(datagram) {
            return Some(Cow::Borrowed(datagram));
        }
        match decode_part(datagram, &self.key).ok()? {
            PartPacket::Missing(missing) => {
                self.repair(now, source, &missing);
                None
            }
            // A client ignores messages between replicas.
            PartPacket::Part(part) if part.envelope.flags & FLAG_CLIENT == 0 => None,
            PartPacket::Part(part) => {
                let whole = self.take(now, source, &part).ok()??;
                if !is_sound(self.bytes(whole), self.client_key.as_ref()) {
                    self.forget(whole);
                    return None;
                }
                Some(Cow::Borrowed(self.bytes(whole)))
            }
        }
    }

    /// Totals since the start.
    #[must_use]
    pub fn counts(&self) -> &Counts {
        &self.counts
    }

    /// The size of each thing that is kept, and its bound.
    #[must_use]
    pub fn bounds(&self) -> Bounds {
        let fullest = self.from_replicas.values().map(Pool::fill).max();
        let (here, most) = fullest.unwrap_or((0, FROM_A_REPLICA));
        let bound = |name, (here, most)| (name, here, most);
        [
            ("from a replica", here, most),
            bound("from clients", self.from_clients.fill()),
            bound("to replicas", self.sent[REPLICAS].fill()),
            bound("to clients", self.sent[CLIENTS].fill()),
            bound("ranges", self.queue.len()),
        ]
    }
}

/// A message that arrived completely.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Whole {
    channel: usize,
    name: Name,
}

/// Whether a message from or to a client has the right check: one of its parts may have been
/// forged.
fn is_sound(message: &[u8], key: Option<&ClientKey>) -> bool {
    let header = Header::ref_from_prefix(message);
    key.is_some_and(|key| key.has_signed(message))
        || header.is_ok_and(|(header, _)| check(&Key::UNKEYED, message) == header.check.get())
}

fn channel(flags: u8) -> usize {
    if flags & FLAG_CLIENT == 0 {
        REPLICAS
    } else {
        CLIENTS
    }
}

//! One replica's streams, and the choice between them and datagrams.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;

use electrode_vr::rules::{Rule, kept};
use electrode_vr::{Arriving, Payload, Time};
use electrode_wire::claim::ClientClaim;
use electrode_wire::{Key, check};

use crate::backoff::Backoff;
use crate::cargo::{Cargo, KINDS};
use crate::clients::Clients;
use crate::incoming::Incoming;
use crate::outgoing::{BACKLOG_BYTES, Frame, LOSSY_BYTES, Outgoing};
use crate::sockets::{Event, Id, Sockets, write_words};
use crate::{GREETING, HANDSHAKE};

/// Most connections that wait for their claim, of the members' hosts and of all others. Another one
/// replaces the oldest of its sort.
pub const PENDING: usize = 16;

/// The bytes of a segment on a path that drops longer ones: what tunnels carry, and then what every path does.
const NARROW: [u32; 2] = [1200, 536];

/// The path of a message to one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// Give it to [`Streams::push`].
    Stream,
    /// Send it in datagrams.
    Datagrams,
    /// Don't send it: the same Prepare is on its way, or an earlier chunk of the log.
    Skip,
}

/// Totals since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Messages that were given to a stream.
    pub sent: u64,
    /// Messages that came on one.
    pub received: u64,
    /// Retransmissions that were left out.
    pub skipped: u64,
    /// Messages that went in datagrams because a stream was stalled, or its link loses packets.
    pub bypassed: u64,
    /// Connections to other replicas that failed or broke.
    pub failed: u64,
    /// Connections from others that were closed: without a claim, or with invalid bytes.
    pub refused: u64,
    /// Requests that came on a client's stream.
    pub requests: u64,
    /// Replies that were given to one.
    pub replies: u64,
}

impl Counts {
    /// The counts that aren't 0, by name.
    pub fn named(&self) -> impl Iterator<Item = (&'static str, u64)> + use<> {
        let all = [
            ("sent", self.sent),
            ("received", self.received),
            ("skipped", self.skipped),
            ("bypassed", self.bypassed),
            ("failed", self.failed),
            ("refused", self.refused),
            ("requests", self.requests),
            ("replies", self.replies),
        ];
        all.into_iter().filter(|(_, count)| *count > 0)
    }
}

/// A replica for which there has been a long message.
#[derive(Debug, Default)]
struct Peer {
    connection: Option<Outgoing>,
    /// Whether there has been one since the last attempt to connect.
    is_wanted: bool,
    backoff: Backoff,
    /// Why the last connection ended. It is made again, so that this doesn't outlast its cause.
    problem: Option<String>,
    /// The limit for the next connection's segments.
    segment: Option<u32>,
}

impl Peer {
    fn open(&self) -> Option<&Outgoing> {
        let connection = self.connection.as_ref();
        connection.filter(|it| it.is_open() || !kept(Rule::DatagramsWithoutStream))
    }

    fn deadline(&self) -> Option<Time> {
        match &self.connection {
            Some(connection) => connection.deadline(),
            None => self.problem.is_some().then(|| self.backoff.end()),
        }
    }

    fn fail(
        &mut self,
        now: Time,
        error: &io::Error,
        sockets: &mut dyn Sockets,
        counts: &mut Counts,
    ) {
        let connection = self.connection.take().inspect(|it| sockets.close(it.id));
        self.segment = match &connection {
            Some(it) if it.is_black_hole(now) => Some(NARROW[usize::from(self.segment.is_some())]),
            Some(it) if it.has_worked() => None,
            _ => self.segment,
        };
        self.backoff
            .fail(now, connection.is_some_and(|it| it.has_worked()));
        self.problem = Some(error.to_string());
        counts.failed += 1;
    }
}

/// A connection that has come in, and whose owner isn't known yet. None of its bytes is read.
#[derive(Clone, Copy, Debug)]
struct Pending {
    id: Id,
    host: IpAddr,
    is_of_member: bool,
    challenge: u64,
    since: Time,
}

/// One replica's streams, by the other replicas' addresses.
#[derive(Debug)]
pub struct Streams {
    /// Challenges are keyed hashes of `made`.
    secret: Key,
    made: u64,
    peers: BTreeMap<SocketAddr, Peer>,
    /// Whether more connections may have come in.
    is_called: bool,
    pending: VecDeque<Pending>,
    incoming: BTreeMap<SocketAddr, Incoming>,
    /// The messages of the last [`Streams::poll`].
    arrived: Vec<(SocketAddr, Range<usize>)>,
    clients: Clients,
    counts: Counts,
}

impl Streams {
    /// `secret` is random.
    #[must_use]
    pub fn new(secret: Key) -> Streams {
        Streams {
            secret,
            made: 0,
            peers: BTreeMap::new(),
            is_called: false,
            pending: VecDeque::new(),
            incoming: BTreeMap::new(),
            arrived: Vec::new(),
            clients: Clients::default(),
            counts: Counts::default(),
        }
    }

    /// Whether there has been no long message to send. Then [`Streams::flush`] has nothing to do.
    #[must_use]
    pub fn is_unused(&self) -> bool {
        self.peers.is_empty() && self.clients.is_empty()
    }

    /// Whether a long Prepare or a chunk of the log is on its way. Short Prepares then follow it, since they would overtake it.
    #[must_use]
    pub fn is_leading(&self, now: Time) -> bool {
        let mut open = self.peers.values().filter_map(Peer::open);
        open.any(|stream| stream.leads(now) || stream.leads_with_log(now))
    }

    /// Chooses a message's path to one replica. A long message makes it open a stream for later ones.
    pub fn route(&mut self, now: Time, to: SocketAddr, cargo: Cargo) -> Route {
        let Some(stream) = self.peers.get(&to).and_then(Peer::open) else {
            if cargo.is_long {
                self.peers.entry(to).or_default().is_wanted = true;
            }
            return Route::Datagrams;
        };
        let is_repeated = cargo.name.is_some_and(|name| stream.carries(name));
        let is_long_state = cargo.name.is_none() && cargo.is_long;
        // After a short stall a backup asks for ops whose Prepares still wait in the stream.
        let is_held_up = cargo.log.is_some_and(|(after, _)| {
            stream.carries_log(after) || cargo.bytes > LOSSY_BYTES && stream.carries_op_after(after)
        });
        let is_bypassed = stream.is_bypassed(now, cargo.bytes) && kept(Rule::StalledStreamBypassed);
        let is_avoided = cargo.name.is_some()
            && stream.is_avoided(now, cargo.bytes)
            && !stream.leads(now)
            && !stream.leads_with_log(now);
        let follows_log = stream.leads_with_log(now)
            && (cargo.name.is_some() || cargo.log.is_some() && !is_held_up);
        let follows_prepare = || {
            self.peers
                .values()
                .filter_map(Peer::open)
                .any(|it| it.leads(now))
        };
        if is_bypassed && (is_repeated || is_long_state) || is_avoided && !is_repeated {
            self.counts.bypassed += 1;
            Route::Datagrams
        } else if is_repeated || is_long_state && is_held_up {
            self.counts.skipped += 1;
            Route::Skip
        } else if cargo.is_long || follows_log || (cargo.name.is_some() && follows_prepare()) {
            Route::Stream
        } else {
            Route::Datagrams
        }
    }

    /// Takes a message whose route is [`Route::Stream`]. It leaves with [`Streams::flush`].
    pub fn push(&mut self, now: Time, to: SocketAddr, cargo: Cargo, frame: Frame) {
        self.push_segments(now, to, cargo, &[frame.into()]);
    }

    /// Whether the receiver of the stream to a replica verifies GMAC.
    #[must_use]
    pub fn takes_gmac(&self, to: SocketAddr) -> bool {
        self.peers
            .get(&to)
            .and_then(Peer::open)
            .is_some_and(|stream| stream.takes_gmac)
    }

    /// As [`Streams::push`], for a message in segments.
    pub fn push_segments(&mut self, now: Time, to: SocketAddr, cargo: Cargo, segments: &[Payload]) {
        if let Some(stream) = self
            .peers
            .get_mut(&to)
            .and_then(|it| it.connection.as_mut())
        {
            stream.push_segments(now, cargo, segments);
            self.counts.sent += 1;
        }
    }

    /// Takes a long reply if the client at `to` has a stream for it. Otherwise it goes in datagrams.
    pub fn takes_reply(&mut self, now: Time, to: SocketAddr, reply: &Frame) -> bool {
        self.clients.takes_reply(now, to, reply, &mut self.counts)
    }

    /// Writes what is waiting, and begins the connections that are wanted.
    pub fn flush(&mut self, now: Time, sockets: &mut dyn Sockets) {
        for (address, peer) in &mut self.peers {
            let is_wanted = std::mem::take(&mut peer.is_wanted) || peer.problem.is_some();
            let done = match &mut peer.connection {
                Some(stream) if stream.backlog() > BACKLOG_BYTES => {
                    Err(io::Error::other("the replica doesn't keep up"))
                }
                Some(stream) => stream.write(sockets),
                None if is_wanted && peer.backoff.is_over(now) => match peer.segment {
                    None => sockets.connect(*address),
                    Some(bytes) => sockets.connect_narrow(*address, bytes),
                }
                .map(|id| peer.connection = Some(Outgoing::new(id, now))),
                None => Ok(()),
            };
            if let Err(error) = done {
                peer.fail(now, &error, sockets, &mut self.counts);
            }
        }
        self.clients.flush(sockets);
    }

    /// Takes the system's events, and does what is due. `claim` has to send a claim with that challenge
    /// to that replica, in a datagram. Returns how many messages have arrived; see [`Streams::message`].
    pub fn poll(
        &mut self,
        now: Time,
        (events, members): (&[Event], &[SocketAddr]),
        sockets: &mut dyn Sockets,
        mut claim: impl FnMut(SocketAddr, u64),
    ) -> usize {
        self.arrived.clear();
        // Events come before timeouts, since this process may be the one that stood still.
        events
            .iter()
            .for_each(|event| self.take(now, *event, sockets));
        self.clients.poll(now, events, sockets, &mut self.counts);
        self.accept(now, members, sockets);
        while let Some(late) = self
            .pending
            .pop_front_if(|it| it.since.plus(HANDSHAKE) <= now)
        {
            self.refuse(late.id, sockets);
        }
        self.incoming.retain(|source, stream| {
            let stays = members.contains(source) && stream.acknowledge(now, sockets).is_ok();
            if !stays {
                sockets.close(stream.id);
            }
            stays
        });
        self.peers.retain(|address, peer| {
            let stays = members.contains(address);
            match peer.connection.as_mut().map(|it| (it.id, it.on_time(now))) {
                Some((id, _)) if !stays => sockets.close(id),
                Some((_, Ok(Some(challenge)))) => claim(*address, challenge),
                Some((_, Err(error))) => peer.fail(now, &error, sockets, &mut self.counts),
                _ => {}
            }
            stays
        });
        self.flush(now, sockets);
        self.arrived
            .retain(|(source, _)| self.incoming.contains_key(source));
        self.counts.received += self.arrived.len() as u64;
        self.arrived.len() + self.clients.arrived()
    }

    fn take(&mut self, now: Time, event: Event, sockets: &mut dyn Sockets) {
        let (Event::Readable(id) | Event::Writable(id)) = event else {
            self.is_called = true;
            return;
        };
        for peer in self.peers.values_mut() {
            let Some(stream) = peer.connection.as_mut().filter(|it| it.id == id) else {
                continue;
            };
            if event == Event::Writable(id) {
                stream.is_full = false;
            } else if let Err(error) = stream.read(now, sockets) {
                peer.fail(now, &error, sockets, &mut self.counts);
            }
            return;
        }
        if let Some(place) = self.pending.iter().position(|it| it.id == id) {
            // Nobody sends anything before the claim is accepted.
            self.pending.remove(place);
            self.refuse(id, sockets);
        } else if let Some((&source, stream)) = self.incoming.iter_mut().find(|(_, it)| it.id == id)
            && event == Event::Readable(id)
            && let Err(error) = stream.read(sockets, |place| self.arrived.push((source, place)))
        {
            self.counts.refused += u64::from(error.kind() == io::ErrorKind::InvalidData);
            self.incoming.remove(&source);
            sockets.close(id);
        }
    }

    fn accept(&mut self, now: Time, members: &[SocketAddr], sockets: &mut dyn Sockets) {
        // A flood gets no more of one turn.
        for _ in 0..PENDING {
            let Some((id, host)) = self.is_called.then(|| sockets.accept()).flatten() else {
                self.is_called = false;
                return;
            };
            self.made += 1;
            let challenge = check(&self.secret, &self.made.to_le_bytes());
            if write_words(sockets, id, &[GREETING, challenge]).is_err() {
                self.refuse(id, sockets);
                continue;
            }
            let is_of_member = members.iter().any(|member| member.ip() == host);
            let is_alike = |it: &Pending| it.is_of_member == is_of_member;
            if self.pending.iter().filter(|it| is_alike(it)).count() == PENDING
                && let Some(place) = self.pending.iter().position(is_alike)
                && let Some(oldest) = self.pending.remove(place)
            {
                self.refuse(oldest.id, sockets);
            }
            self.pending.push_back(Pending {
                id,
                host,
                is_of_member,
                challenge,
                since: now,
            });
        }
    }

    fn refuse(&mut self, id: Id, sockets: &mut dyn Sockets) {
        self.counts.refused += 1;
        sockets.close(id);
    }

    /// Takes a claim that was admitted as a datagram of the replica at `source`. The connection with
    /// that challenge becomes its stream.
    pub fn on_claim(&mut self, source: SocketAddr, challenge: u64, sockets: &mut dyn Sockets) {
        let Some(Pending { id, .. }) = self.take_pending(source, challenge) else {
            return;
        };
        if write_words(sockets, id, &[0]).is_err() {
            return self.refuse(id, sockets);
        }
        self.drop_incoming(source, sockets);
        self.incoming.insert(source, Incoming::new(id, &KINDS));
    }

    /// The same for the claim of a client, whose cookie has been checked.
    pub fn on_client_claim(
        &mut self,
        now: Time,
        (source, claim): (SocketAddr, ClientClaim),
        sockets: &mut dyn Sockets,
    ) {
        let Some(Pending { id, since, .. }) = self.take_pending(source, claim.challenge) else {
            return;
        };
        if !self
            .clients
            .make_room(source, claim.is_for_replies, sockets)
            || write_words(sockets, id, &[0]).is_err()
        {
            self.refuse(id, sockets);
        } else if claim.is_for_replies {
            let stream = Outgoing::claimed(id, now, now.0.saturating_sub(since.0));
            self.clients.add_for_replies(source, stream);
        } else {
            self.clients.add_for_requests(now, source, id);
        }
    }

    /// A client without a cookie has asked from this address. A stream for its replies belongs to an
    /// earlier owner of the port.
    pub fn on_new_client(&mut self, source: SocketAddr, sockets: &mut dyn Sockets) {
        self.clients.drop_replies(source, sockets);
    }

    fn take_pending(&mut self, source: SocketAddr, challenge: u64) -> Option<Pending> {
        let is_meant = |it: &Pending| (it.host, it.challenge) == (source.ip(), challenge);
        let place = self.pending.iter().position(is_meant)?;
        self.pending.remove(place)
    }

    /// Closes the stream from this source. Its messages of the last poll become empty.
    pub fn drop_incoming(&mut self, source: SocketAddr, sockets: &mut dyn Sockets) {
        self.clients.drop_requests(source, sockets);
        if let Some(stream) = self.incoming.remove(&source) {
            sockets.close(stream.id);
            let of_it = self.arrived.iter_mut().filter(|it| it.0 == source);
            of_it.for_each(|(_, place)| *place = 0..0);
        }
    }

    /// A message of the last poll, and its source. It has to be admitted like a datagram.
    #[must_use]
    pub fn message(&self, index: usize) -> (&[u8], SocketAddr) {
        let Some((source, place)) = self.arrived.get(index) else {
            return self.clients.message(index - self.arrived.len());
        };
        let stream = self.incoming.get(source);
        (stream.map_or(&[], |it| it.bytes(place.clone())), *source)
    }

    /// A replica whose stream has brought bytes since this was last said, and what they belong to.
    pub fn take_arriving(&mut self) -> Option<(SocketAddr, Arriving)> {
        let mut streams = self.incoming.iter_mut();
        streams.find_map(|(source, stream)| Some((*source, stream.arriving.take()?)))
    }

    /// When [`Streams::poll`] is due without an event.
    #[must_use]
    pub fn deadline(&self) -> Option<Time> {
        let outgoing = self.peers.values().filter_map(Peer::deadline);
        let incoming = self.incoming.values().filter_map(Incoming::deadline);
        let pending = self.pending.front().map(|it| it.since.plus(HANDSHAKE));
        let called = self.is_called.then_some(Time(0));
        let clients = self.clients.deadline();
        Time::earliest(&[outgoing.min(), incoming.min(), pending, called, clients])
    }

    /// Whether the stream to a replica is open, or why not. `None`: none was needed yet, or the first
    /// connection is under way.
    #[must_use]
    pub fn state(&self, to: SocketAddr) -> Option<Result<(), &str>> {
        let peer = self.peers.get(&to)?;
        let open = peer.open().map(|_| Ok(()));
        open.or(peer.problem.as_deref().map(Err))
    }

    /// Totals since the start.
    #[must_use]
    pub fn counts(&self) -> &Counts {
        &self.counts
    }
}

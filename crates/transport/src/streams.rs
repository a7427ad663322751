//! One replica's streams, and the choice between them and datagrams.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;

use electrode_vr::Time;
use electrode_vr::rules::{Rule, kept};
use electrode_wire::{Key, check};

use crate::cargo::Cargo;
use crate::incoming::Incoming;
use crate::outgoing::{Frame, Outgoing};
use crate::sockets::{Event, Id, Sockets, write_words};
use crate::{GREETING, HANDSHAKE, MS};

/// Most connections that wait for their claim. Another one replaces the oldest.
pub const PENDING: usize = 16;

/// Most bytes of a Prepare that bypasses a stalled stream. The link may be congested, and longer ones
/// would starve the stream.
const BYPASS_BYTES: usize = 16 << 10;

/// The pause after a failed connection. It doubles with each further failure, up to the second.
const PAUSE: [u64; 2] = [100 * MS, 10_000 * MS];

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
    /// Messages that went in datagrams because a stream was stalled.
    pub bypassed: u64,
    /// Connections to other replicas that failed or broke.
    pub failed: u64,
    /// Connections from others that were closed: without a claim, or with invalid bytes.
    pub refused: u64,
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
    pause: u64,
    retry_at: Time,
    /// Why the last connection ended.
    problem: Option<String>,
}

impl Peer {
    fn open(&self) -> Option<&Outgoing> {
        let connection = self.connection.as_ref();
        connection.filter(|it| it.is_open() || !kept(Rule::DatagramsWithoutStream))
    }

    fn fail(
        &mut self,
        now: Time,
        error: &io::Error,
        sockets: &mut dyn Sockets,
        counts: &mut Counts,
    ) {
        if let Some(connection) = self.connection.take() {
            sockets.close(connection.id);
            if connection.has_worked() {
                self.pause = 0;
            }
        }
        self.pause = (2 * self.pause).clamp(PAUSE[0], PAUSE[1]);
        (self.retry_at, self.problem) = (now.plus(self.pause), Some(error.to_string()));
        counts.failed += 1;
    }
}

/// A connection that has come in, and whose replica isn't known yet. None of its bytes is read.
#[derive(Clone, Copy, Debug)]
struct Pending {
    id: Id,
    host: IpAddr,
    challenge: u64,
    until: Time,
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
            counts: Counts::default(),
        }
    }

    /// Whether there has been no long message to send. Then [`Streams::flush`] has nothing to do.
    #[must_use]
    pub fn is_unused(&self) -> bool {
        self.peers.is_empty()
    }

    /// Whether a long Prepare is on its way. Short ones then follow it, since they would overtake it.
    #[must_use]
    pub fn is_leading(&self, now: Time) -> bool {
        let mut open = self.peers.values().filter_map(Peer::open);
        open.any(|stream| stream.leads(now))
    }

    /// Chooses a message's path to one replica. A long message makes it open a stream for later ones.
    pub fn route(&mut self, now: Time, to: SocketAddr, cargo: Cargo) -> Route {
        let Some(stream) = self.peers.get(&to).and_then(Peer::open) else {
            if cargo.is_long {
                self.peers.entry(to).or_default().is_wanted = true;
            }
            return Route::Datagrams;
        };
        let is_repeated = cargo.prepare.is_some_and(|name| stream.carries(name));
        let is_long_state = cargo.prepare.is_none() && cargo.is_long;
        let is_held_up = cargo
            .log
            .is_some_and(|(after, _)| stream.carries_log(after));
        let is_stalled = stream.is_stalled(now) && kept(Rule::StalledStreamBypassed);
        if is_stalled && (is_repeated && cargo.bytes <= BYPASS_BYTES || is_long_state) {
            self.counts.bypassed += 1;
            Route::Datagrams
        } else if is_repeated || is_long_state && is_held_up {
            self.counts.skipped += 1;
            Route::Skip
        } else if cargo.is_long || (cargo.prepare.is_some() && self.is_leading(now)) {
            Route::Stream
        } else {
            Route::Datagrams
        }
    }

    /// Takes a message whose route is [`Route::Stream`]. It leaves with [`Streams::flush`].
    pub fn push(&mut self, now: Time, to: SocketAddr, cargo: Cargo, frame: Frame) {
        if let Some(stream) = self
            .peers
            .get_mut(&to)
            .and_then(|it| it.connection.as_mut())
        {
            stream.push(now, cargo, frame);
            self.counts.sent += 1;
        }
    }

    /// Writes what is waiting, and begins the connections that are wanted.
    pub fn flush(&mut self, now: Time, sockets: &mut dyn Sockets) {
        for (address, peer) in &mut self.peers {
            let is_due = std::mem::take(&mut peer.is_wanted) && peer.retry_at <= now;
            let done = match &mut peer.connection {
                Some(stream) => stream.write(sockets),
                None if is_due => (sockets.connect(*address))
                    .map(|id| peer.connection = Some(Outgoing::new(id, now))),
                None => Ok(()),
            };
            if let Err(error) = done {
                peer.fail(now, &error, sockets, &mut self.counts);
            }
        }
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
        self.accept(now, members, sockets);
        while let Some(late) = self.pending.pop_front_if(|it| it.until <= now) {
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
        self.arrived.len()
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
            // A replica sends nothing before its claim is accepted.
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
            if members.iter().all(|member| member.ip() != host)
                || write_words(sockets, id, &[GREETING, challenge]).is_err()
            {
                self.refuse(id, sockets);
                continue;
            }
            if self.pending.len() == PENDING
                && let Some(oldest) = self.pending.pop_front()
            {
                self.refuse(oldest.id, sockets);
            }
            let until = now.plus(HANDSHAKE);
            self.pending.push_back(Pending {
                id,
                host,
                challenge,
                until,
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
        let is_meant = |it: &Pending| (it.host, it.challenge) == (source.ip(), challenge);
        let place = self.pending.iter().position(is_meant);
        let Some(Pending { id, .. }) = place.and_then(|place| self.pending.remove(place)) else {
            return;
        };
        if write_words(sockets, id, &[0]).is_err() {
            return self.refuse(id, sockets);
        }
        self.drop_incoming(source, sockets);
        self.incoming.insert(source, Incoming::new(id));
    }

    /// Closes a replica's stream. Its messages of the last poll become empty.
    pub fn drop_incoming(&mut self, source: SocketAddr, sockets: &mut dyn Sockets) {
        if let Some(stream) = self.incoming.remove(&source) {
            sockets.close(stream.id);
            let of_it = self.arrived.iter_mut().filter(|it| it.0 == source);
            of_it.for_each(|(_, place)| *place = 0..0);
        }
    }

    /// A message of the last poll, and its source. It has to be admitted like a datagram.
    #[must_use]
    pub fn message(&self, index: usize) -> (&[u8], SocketAddr) {
        let (source, place) = &self.arrived[index];
        let stream = self.incoming.get(source);
        (stream.map_or(&[], |it| it.bytes(place.clone())), *source)
    }

    /// When [`Streams::poll`] is due without an event.
    #[must_use]
    pub fn deadline(&self) -> Option<Time> {
        let outgoing =
            (self.peers.values()).filter_map(|peer| peer.connection.as_ref()?.deadline());
        let incoming = self.incoming.values().filter_map(Incoming::deadline);
        let pending = self.pending.front().map(|it| it.until);
        let called = self.is_called.then_some(Time(0));
        outgoing.chain(incoming).chain(pending).chain(called).min()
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

//! A client's two streams with one replica: one for requests, one for replies. The client opens both,
//! since a replica may be unable to reach it.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use electrode_vr::Time;
use electrode_vr::rules::{Rule, kept};
use electrode_wire::claim::ClientClaim;
use electrode_wire::{Cookie, Kind};

use crate::MS;
use crate::backoff::Backoff;
use crate::cargo::{Cargo, Name};
use crate::clients::IDLE;
use crate::incoming::Incoming;
use crate::outgoing::{DEAD, LOSSY_BYTES, Outgoing, QUICK_NS_PER_BYTE};
use crate::sockets::{Event, Id, Sockets};

/// A stream is opened after so many bytes of long messages in its direction. A command that asks once
/// needs none.
pub(crate) const WANTED_BYTES: usize = 64 << 10;

/// Most bytes of requests that a replica may lack: two full windows of a session.
const BACKLOG_BYTES: u64 = 128 << 20;

/// Most requests that are remembered until their answer.
const UNANSWERED: usize = 1024;

/// A primary sends a request on to each backup, over links that may be as narrow as the client's. So the reply may take
/// so many times as long as the request did.
const REPLY_FACTOR: u64 = 8;

/// A request's time counts up to so many nanoseconds for each byte: 8 Mbit/s. More is due to a stall.
const MOST_NS_PER_BYTE: u64 = 1000;

/// For so long, and up to this number, requests wait for a stream that is being opened.
const OPENING: u64 = 250 * MS;
const WAITING: usize = 64;

#[derive(Debug)]
enum Connection {
    /// One for replies is like this during its handshake.
    Outgoing(Outgoing),
    Incoming(Incoming),
}

impl Connection {
    fn id(&self) -> Id {
        match self {
            Connection::Outgoing(stream) => stream.id,
            Connection::Incoming(stream) => stream.id,
        }
    }
}

#[derive(Debug, Default)]
struct Lane {
    connection: Option<Connection>,
    /// The bytes of long messages in datagrams since the last connection ended.
    wanted: usize,
    backoff: Backoff,
}

impl Lane {
    fn fail(&mut self, now: Time, sockets: &mut dyn Sockets) {
        let connection = self.connection.take().inspect(|it| sockets.close(it.id()));
        let has_worked = connection.is_some_and(|connection| match connection {
            Connection::Outgoing(stream) => stream.has_worked(),
            Connection::Incoming(stream) => stream.received() > 0,
        });
        self.backoff.fail(now, has_worked);
        self.wanted = 0;
    }

    /// Does what is due. Returns the challenge if that is a claim.
    fn advance(
        &mut self,
        now: Time,
        (to, threshold): (SocketAddr, usize),
        sockets: &mut dyn Sockets,
    ) -> io::Result<Option<u64>> {
        match &mut self.connection {
            Some(Connection::Outgoing(stream)) => {
                stream.write(sockets)?;
                return stream.on_time(now);
            }
            Some(Connection::Incoming(stream)) => stream.acknowledge(now, sockets)?,
            None if self.wanted >= threshold && self.backoff.is_over(now) => {
                let stream = Outgoing::new(sockets.connect(to)?, now);
                self.connection = Some(Connection::Outgoing(stream));
            }
            None => {}
        }
        Ok(None)
    }

    fn deadline(&self) -> Option<Time> {
        match self.connection.as_ref()? {
            Connection::Outgoing(stream) => stream.deadline(),
            Connection::Incoming(stream) => stream.deadline(),
        }
    }
}

/// A request that was given to the stream.
#[derive(Clone, Copy, Debug)]
struct Unanswered {
    name: Name,
    end: u64,
    bytes: usize,
    given: Time,
    arrived: Option<Time>,
    /// The nanoseconds for which it had the link, once it has arrived.
    took: u64,
    /// Whether it is a retransmission, and whether the other replicas get theirs meanwhile.
    is_repeated: bool,
    goes_to_others: bool,
}

#[derive(Debug)]
pub(crate) struct Lanes {
    pub(crate) replica: SocketAddr,
    pub(crate) cookie: Cookie,
    requests: Lane,
    replies: Lane,
    /// In the stream's order. An answer removes its request, and those that it has overtaken.
    unanswered: VecDeque<Unanswered>,
    last_answer: Time,
    /// The requests that wait for the stream, and until when. Only an open stream clears that time.
    waiting: Vec<(Name, Vec<u8>)>,
    waits_until: Option<Time>,
    last_arrival: Time,
    /// Whether the last request above [`LOSSY_BYTES`] took long; `None` before the first.
    is_narrow: Option<bool>,
    /// When the stream for replies last brought bytes, and whether the replica has closed it unnoticed.
    last_read: Time,
    is_half_open: bool,
}

impl Lanes {
    pub(crate) fn new(replica: SocketAddr) -> Lanes {
        Lanes {
            replica,
            cookie: Cookie(0),
            requests: Lane::default(),
            replies: Lane::default(),
            unanswered: VecDeque::new(),
            last_answer: Time(0),
            waiting: Vec::new(),
            waits_until: None,
            last_arrival: Time(0),
            is_narrow: None,
            last_read: Time(0),
            is_half_open: false,
        }
    }

    pub(crate) fn is_connected(&self) -> bool {
        self.requests.connection.is_some() || self.replies.connection.is_some()
    }

    pub(crate) fn brings_replies(&self) -> bool {
        matches!(self.replies.connection, Some(Connection::Incoming(_)))
    }

    /// Whether a retransmission, to any replica, is left out: this stream was given the request, and it
    /// or the queue before it is getting on.
    pub(crate) fn holds_back(&self, now: Time, to: SocketAddr, name: Name, bytes: usize) -> bool {
        if Some(now) < self.waits_until && self.waiting.iter().any(|(known, _)| *known == name) {
            return true;
        }
        let Some(Connection::Outgoing(stream)) = &self.requests.connection else {
            return false;
        };
        let request = self.unanswered.iter().rfind(|it| it.name == name);
        let request = request.filter(|_| kept(Rule::RequestStreamedOnce));
        let request = request.filter(|it| to == self.replica || !it.goes_to_others);
        request.is_some_and(|request| match request.arrived {
            None => {
                !stream.is_stalled(now) || (to == self.replica && !stream.is_bypassed(now, bytes))
            }
            Some(_) if !kept(Rule::ArrivedRequestRepeated) => true,
            Some(at) => {
                let longest = self.unanswered.iter().map(|it| it.took).max();
                let timeout = stream.stall_timeout() + REPLY_FACTOR * longest.unwrap_or(0);
                now < at.max(self.last_answer).plus(timeout)
            }
        })
    }

    /// Takes a long request if the stream is open and has room.
    pub(crate) fn takes(&mut self, now: Time, name: Name, request: &[u8]) -> bool {
        let stream = match &mut self.requests.connection {
            Some(Connection::Outgoing(stream)) if stream.is_open() => stream,
            _ => {
                self.requests.wanted = self.requests.wanted.saturating_add(request.len());
                return false;
            }
        };
        if stream.backlog() > BACKLOG_BYTES || stream.is_avoided(now, request.len()) {
            return false;
        }
        let cargo = Cargo::of_client(name, request.len());
        stream.push(now, cargo, Arc::new(request.to_vec()));
        if self.unanswered.len() == UNANSWERED {
            self.unanswered.pop_front();
        }
        self.unanswered.push_back(Unanswered {
            name,
            end: stream.positions().1,
            bytes: request.len(),
            given: now,
            arrived: None,
            took: 0,
            is_repeated: false,
            goes_to_others: false,
        });
        true
    }

    /// Keeps a request until the stream is open. On a narrow link its fragments would starve the handshake.
    pub(crate) fn keeps(&mut self, now: Time, name: Name, request: &[u8]) -> bool {
        let is_kept = request.len() > LOSSY_BYTES
            && self.is_narrow != Some(false)
            && self.cookie != Cookie(0)
            && self.requests.backoff.is_over(now)
            && self.waiting.len() < WAITING
            && now < *self.waits_until.get_or_insert(now.plus(OPENING));
        if is_kept {
            self.waiting.push((name, request.to_vec()));
        }
        is_kept
    }

    /// Takes a retransmission whose fragments may flood the link, since they have no congestion control.
    pub(crate) fn takes_again(&mut self, now: Time, name: Name, request: &[u8]) -> bool {
        let connection = self.requests.connection.as_ref();
        if request.len() <= LOSSY_BYTES || !self.is_narrow.unwrap_or(connection.is_some()) {
            return false;
        }
        // On a new stream it replaces a first transmission that came too early for it.
        let has_worked =
            matches!(connection, Some(Connection::Outgoing(stream)) if stream.has_worked());
        self.unanswered.retain(|it| it.name != name);
        let is_taken = self.takes(now, name, request);
        if let Some(taken) = self.unanswered.back_mut().filter(|_| is_taken) {
            (taken.is_repeated, taken.goes_to_others) = (true, has_worked);
        }
        is_taken
    }

    /// A long reply has come in datagrams. Beside a silent stream, that shows that the replica has closed its end. A
    /// client writes only to acknowledge, so TCP never tells it if the FIN was lost.
    pub(crate) fn on_long_reply(&mut self, now: Time, bytes: usize) {
        // Shorter replies also avoid a stream that has lost packets.
        let silence = if bytes > LOSSY_BYTES { DEAD } else { IDLE };
        self.is_half_open |= self.brings_replies() && now >= self.last_read.plus(silence);
        self.replies.wanted = self.replies.wanted.saturating_add(bytes);
    }

    /// The replica has answered this request, on any path and in any way.
    pub(crate) fn on_answer(&mut self, now: Time, name: Name) {
        if let Some(place) = self.unanswered.iter().position(|it| it.name == name) {
            let first = if self.unanswered[place].is_repeated {
                place
            } else {
                0
            };
            self.unanswered.drain(first..=place);
            self.last_answer = now;
        }
    }

    /// Takes an event if it is of these streams. `take` gets the replies that are whole now.
    pub(crate) fn on_event(
        &mut self,
        now: Time,
        event: Event,
        sockets: &mut dyn Sockets,
        take: &mut dyn FnMut(&[u8]),
    ) {
        if let Some(Connection::Outgoing(stream)) = &mut self.requests.connection {
            if event == Event::Writable(stream.id) {
                stream.is_full = false;
            } else if event == Event::Readable(stream.id) {
                let done = stream.read(now, sockets);
                let arrived = stream.positions().0;
                for request in self
                    .unanswered
                    .iter_mut()
                    .take_while(|it| it.end <= arrived)
                    .filter(|it| it.arrived.is_none())
                {
                    let took = now.0.saturating_sub(request.given.max(self.last_arrival).0);
                    (request.arrived, self.last_arrival) = (Some(now), now);
                    request.took = took.min(MOST_NS_PER_BYTE * request.bytes as u64);
                    if request.bytes > LOSSY_BYTES {
                        self.is_narrow = Some(took > QUICK_NS_PER_BYTE * request.bytes as u64);
                    }
                }
                if done.is_err() {
                    self.requests.fail(now, sockets);
                    self.unanswered.clear();
                }
            }
        }
        let connection = self.replies.connection.as_ref();
        if connection.is_some_and(|it| event == Event::Readable(it.id()))
            && self.read_replies(now, sockets, take).is_err()
        {
            self.replies.fail(now, sockets);
        }
    }

    fn read_replies(
        &mut self,
        now: Time,
        sockets: &mut dyn Sockets,
        take: &mut dyn FnMut(&[u8]),
    ) -> io::Result<()> {
        (self.last_read, self.is_half_open) = (now, false);
        match &mut self.replies.connection {
            Some(Connection::Outgoing(handshake)) => {
                handshake.read_word(now, sockets)?;
                if handshake.is_open() {
                    let stream = Incoming::new(handshake.id, &[Kind::Reply as u8]);
                    self.replies.connection = Some(Connection::Incoming(stream));
                }
            }
            Some(Connection::Incoming(stream)) => {
                let mut places = Vec::new();
                let done = stream.read(sockets, |place| places.push(place));
                places
                    .into_iter()
                    .for_each(|place| take(stream.bytes(place)));
                done?;
            }
            None => {}
        }
        Ok(())
    }

    /// Writes, connects and acknowledges. `claim` has to send a datagram to the replica.
    pub(crate) fn flush(
        &mut self,
        (now, threshold): (Time, usize),
        sockets: &mut dyn Sockets,
        mut claim: impl FnMut(ClientClaim),
    ) {
        if matches!(&self.requests.connection, Some(Connection::Outgoing(stream)) if stream.is_open())
        {
            self.waits_until = None;
            for (name, request) in std::mem::take(&mut self.waiting) {
                self.takes(now, name, &request);
            }
        } else if self.waits_until <= Some(now) {
            self.waiting.clear();
        }
        if std::mem::take(&mut self.is_half_open)
            && let Some(connection) = self.replies.connection.take()
        {
            sockets.close(connection.id());
        }
        for (lane, is_for_replies) in [(&mut self.requests, false), (&mut self.replies, true)] {
            match lane.advance(now, (self.replica, threshold), sockets) {
                Ok(None) => {}
                Ok(Some(challenge)) => claim(ClientClaim {
                    challenge,
                    cookie: self.cookie,
                    is_for_replies,
                }),
                Err(_) => lane.fail(now, sockets),
            }
        }
        if self.requests.connection.is_none() {
            self.unanswered.clear();
            self.waiting.clear();
        }
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        let deadlines = [self.requests.deadline(), self.replies.deadline()];
        Time::earliest(&deadlines)
    }
}

//! The rules of streams. They are judged by a sender's system calls, not by the transport's state.

use std::collections::{BTreeMap, HashSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use electrode_transport::{Id, Route};
use electrode_vr::{Message, OpNumber, Time, View};

use super::{Checks, Rule, Verdict};
use crate::plan::MS;

const SOURCE: &str = "docs/internals/transport.md, \"Streams\"";
const ROUTES: Rule = Rule {
    name: "a message takes the path that its stream's state calls for",
    source: SOURCE,
};
const CLOSED: Rule = Rule {
    name: "a connection without progress is closed",
    source: SOURCE,
};
const INTACT: Rule = Rule {
    name: "a stream delivers only the messages that its sender gave it",
    source: SOURCE,
};

/// Nanoseconds without an acknowledgement after which a stream may be stalled, and must be.
const STALLED: [u64; 2] = [50 * MS, 250 * MS];
/// The same, after which it must be closed.
const DEAD: u64 = STALLED[1] + 700 * MS;
/// Nanoseconds in which a connection must be open or closed.
const HANDSHAKE: u64 = 2000 * MS;
/// The receiver's words up to the one that opens a stream: greeting, challenge and 0.
const OPENING_WORDS: usize = 3;
/// Most bytes of a retransmission that has to bypass a stalled stream.
const BYPASS_BYTES: usize = 16 << 10;

/// A Prepare's view, first op and last op.
type Name = (View, OpNumber, OpNumber);

/// A connection as its sender can know it.
#[derive(Clone, Debug, Default)]
pub(super) struct Connection {
    id: Id,
    /// The bytes of an incomplete word from the receiver, and how many words came before it.
    word: Vec<u8>,
    words: usize,
    /// Since when it has waited for the receiver.
    since: Time,
    /// Positions: the stream's end, the last acknowledged, and the ends of the last long Prepare
    /// and of the last chunk of the log.
    end: u64,
    acked: u64,
    long_end: u64,
    log_end: u64,
    /// The last op of the last chunk.
    log_op: u64,
    /// The end of each Prepare that isn't acknowledged.
    prepares: BTreeMap<Name, u64>,
}

/// What the streams of a run carried.
#[derive(Debug, Default)]
pub(crate) struct Streamed {
    /// Sender, receiver and hash of each message that was given to a stream.
    given: HashSet<(usize, usize, u64)>,
    pub(crate) delivered: u64,
    pub(crate) skipped: u64,
    /// Requests and replies that arrived on clients' streams.
    pub(crate) requests: u64,
    pub(crate) replies: u64,
}

fn hash(bytes: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    bytes.hash(&mut hasher);
    hasher.finish()
}

fn name_of(message: &Message) -> Option<Name> {
    match message {
        Message::Prepare(it) => Some((it.view, it.first, it.last())),
        _ => None,
    }
}

impl Connection {
    fn is_open(&self) -> bool {
        self.words >= OPENING_WORDS
    }

    /// Nanoseconds for which it has waited for the receiver.
    fn waited(&self, now: Time) -> u64 {
        match self.is_open() && self.acked == self.end {
            true => 0,
            false => now.0 - self.since.0,
        }
    }

    fn read(&mut self, byte: u8, now: Time) {
        self.word.push(byte);
        let Ok(word) = self.word[..].try_into().map(u64::from_le_bytes) else {
            return;
        };
        if self.is_open() {
            (self.acked, self.since) = (word, now);
            self.prepares.retain(|_, end| *end > word);
        }
        self.word.clear();
        self.words += 1;
    }

    fn push(&mut self, message: &Message, (bytes, packet): (usize, usize), now: Time) {
        if self.acked == self.end {
            self.since = now;
        }
        self.end += bytes as u64;
        if let Some(name) = name_of(message) {
            self.prepares.insert(name, self.end);
            if bytes > packet {
                self.long_end = self.end;
            }
        } else if let Message::NewState(chunk) = message {
            self.log_end = self.end;
            self.log_op = chunk.after.op.0 + chunk.entries.len() as u64;
        }
    }

    /// Judges the path of a message of so many bytes, while the stream is open.
    fn judge(&self, route: Route, message: &Message, bytes: usize, now: Time) -> Verdict {
        let (name, waited) = (name_of(message), self.waited(now));
        let is_in_flight = match message {
            Message::NewState(it) => it.after.op.0 < self.log_op && self.acked < self.log_end,
            _ => name.is_some_and(|name| self.prepares.contains_key(&name)),
        };
        let must_bypass =
            waited >= STALLED[1] && (name.is_none() || is_in_flight) && bytes <= BYPASS_BYTES;
        let must_follow = name.is_some()
            && !is_in_flight
            && self.acked < self.long_end.max(self.log_end)
            && waited < STALLED[0];
        let is_prepared = matches!(message, Message::NewState(chunk)
            if self.prepares.keys().any(|(_, first, last)| (*first..=*last).contains(&chunk.after.op.next())));
        let fault = match route {
            Route::Skip if !is_in_flight && !is_prepared => "skips a message that isn't on its way",
            Route::Skip | Route::Stream if must_bypass => "waits for a stalled stream",
            Route::Stream if is_in_flight => "repeats a message that is on its way",
            Route::Datagrams if must_follow => "lets a Prepare overtake a long one",
            _ => return Ok(()),
        };
        Err(fault.to_owned())
    }
}

impl Checks {
    /// A process begins to connect to another machine.
    pub(crate) fn connected(&mut self, node: usize, to: usize, id: Id, now: Time) {
        let connection = Connection {
            id,
            since: now,
            ..Connection::default()
        };
        self.lives[node].connections.insert(to, connection);
    }

    /// A process has read these bytes from a socket.
    pub(crate) fn socket_read(&mut self, node: usize, id: Id, bytes: &[u8], now: Time) {
        let mut connections = self.lives[node].connections.values_mut();
        if let Some(connection) = connections.find(|it| it.id == id) {
            bytes.iter().for_each(|byte| connection.read(*byte, now));
        }
    }

    pub(crate) fn socket_closed(&mut self, node: usize, id: Id) {
        self.lives[node].connections.retain(|_, it| it.id != id);
    }

    /// The transport has chosen a path for a message, which has this encoding. It counts as long
    /// with more than `packet` bytes.
    pub(crate) fn routed(
        &mut self,
        (node, to): (usize, usize),
        route: Route,
        (message, frame, packet): (&Message, &[u8], usize),
        now: Time,
    ) {
        let connection = self.lives[node].connections.get_mut(&to);
        let verdict = match connection.filter(|it| it.is_open()) {
            None if route == Route::Datagrams => Ok(()),
            None => Err("relies on a stream that isn't open".to_owned()),
            Some(connection) => {
                let verdict = connection.judge(route, message, frame.len(), now);
                if route == Route::Stream {
                    connection.push(message, (frame.len(), packet), now);
                    self.streamed.given.insert((node, to, hash(frame)));
                }
                verdict
            }
        };
        let named = |text| format!("replica {node}, sending to {to}, {text}");
        self.require(ROUTES, verdict.map_err(named));
        self.streamed.skipped += u64::from(route == Route::Skip);
        if let Some((view, first, last)) = name_of(message).filter(|_| route != Route::Datagrams) {
            self.prepare_left(node, view, first..=last, to);
        }
    }

    /// Whether a process has two streams, and no receiver has acknowledged its last `bytes` bytes.
    pub(crate) fn has_long_prepare_in_flight(&self, node: usize, bytes: usize) -> bool {
        let connections = &self.lives[node].connections;
        let lags = |it: &Connection| it.long_end >= it.acked + bytes as u64;
        connections.len() == 2 && connections.values().all(lags)
    }

    /// The transport has done all that is due.
    pub(crate) fn streams_polled(&mut self, node: usize, now: Time) {
        let verdict = (self.lives[node].connections.iter()).try_for_each(|(to, connection)| {
            let most = if connection.is_open() {
                DEAD
            } else {
                HANDSHAKE
            };
            match connection.waited(now) {
                waited if waited > most => Err(format!(
                    "the connection from {node} to {to} has waited for {} ms",
                    waited / MS
                )),
                _ => Ok(()),
            }
        });
        self.require(CLOSED, verdict);
    }

    /// The transport of `node` hands out a message as one from `from`.
    pub(crate) fn stream_delivered(&mut self, from: usize, node: usize, bytes: &[u8]) {
        self.streamed.delivered += 1;
        if !self.streamed.given.contains(&(from, node, hash(bytes))) {
            let text = format!("replica {node} gets a message that {from} didn't send to it");
            self.require(INTACT, Err(text));
        }
    }
}

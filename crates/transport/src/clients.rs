//! A replica's side of its clients' streams. Anybody may open them, so their number, their memory and
//! their share of a turn are bounded.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::ops::Range;

use electrode_vr::Time;
use electrode_wire::{Kind, peek};

use crate::MS;
use crate::cargo::{Cargo, question};
use crate::incoming::Incoming;
use crate::outgoing::{Frame, Outgoing};
use crate::sockets::{Event, Id, Sockets};
use crate::streams::Counts;

/// Most streams for requests, and most for replies. Further clients use datagrams.
pub const CLIENT_STREAMS: usize = 64;

/// Most bytes of replies that all clients together may lack. Further replies go in datagrams.
pub const CLIENT_BACKLOG_BYTES: u64 = 64 << 20;

/// A stream that has carried nothing for so long is closed, which makes room for another client.
pub(crate) const IDLE: u64 = 10_000 * MS;

/// After so many bytes of requests, the other streams wait for the next poll.
const POLL_BYTES: u64 = 1 << 20;

#[derive(Debug, Default)]
pub(crate) struct Clients {
    /// Each with the time of its last whole request.
    requests: BTreeMap<SocketAddr, (Incoming, Time)>,
    replies: BTreeMap<SocketAddr, Outgoing>,
    /// The requests of the last poll.
    arrived: Vec<(SocketAddr, Range<usize>)>,
    /// Each poll begins with another event, so that no stream starves.
    polls: usize,
}

impl Clients {
    pub(crate) fn is_empty(&self) -> bool {
        self.requests.is_empty() && self.replies.is_empty()
    }

    /// Closes this client's earlier stream of that sort. Returns whether there is room for a new one.
    pub(crate) fn make_room(
        &mut self,
        source: SocketAddr,
        is_for_replies: bool,
        sockets: &mut dyn Sockets,
    ) -> bool {
        if is_for_replies {
            self.drop_replies(source, sockets);
            self.replies.len() < CLIENT_STREAMS
        } else {
            self.drop_requests(source, sockets);
            self.requests.len() < CLIENT_STREAMS
        }
    }

    pub(crate) fn add_for_requests(&mut self, now: Time, source: SocketAddr, id: Id) {
        let stream = Incoming::new(id, &[Kind::Request as u8]);
        self.requests.insert(source, (stream, now));
    }

    pub(crate) fn add_for_replies(&mut self, source: SocketAddr, stream: Outgoing) {
        self.replies.insert(source, stream);
    }

    pub(crate) fn drop_requests(&mut self, source: SocketAddr, sockets: &mut dyn Sockets) {
        if let Some((stream, _)) = self.requests.remove(&source) {
            sockets.close(stream.id);
            let of_it = self.arrived.iter_mut().filter(|it| it.0 == source);
            of_it.for_each(|(_, place)| *place = 0..0);
        }
    }

    pub(crate) fn drop_replies(&mut self, to: SocketAddr, sockets: &mut dyn Sockets) {
        if let Some(stream) = self.replies.remove(&to) {
            sockets.close(stream.id);
        }
    }

    pub(crate) fn takes_reply(
        &mut self,
        now: Time,
        to: SocketAddr,
        reply: &Frame,
        counts: &mut Counts,
    ) -> bool {
        let backlog: u64 = self.replies.values().map(Outgoing::backlog).sum();
        let (Some(stream), Ok(header)) = (self.replies.get_mut(&to), peek(reply)) else {
            return false;
        };
        let (name, bytes) = (question(header), reply.len() as u64);
        let is_repeated = stream.carries(name);
        let takes_datagrams = match is_repeated {
            true => stream.is_bypassed(now, reply.len()),
            false => stream.is_avoided(now, reply.len()),
        };
        if takes_datagrams {
            counts.bypassed += 1;
            false
        } else if is_repeated || stream.backlog() + bytes > CLIENT_BACKLOG_BYTES / 2 {
            // Fragments would only compete with the stream. The client asks again.
            counts.skipped += 1;
            true
        } else if backlog + bytes > CLIENT_BACKLOG_BYTES {
            false
        } else {
            // The limits count lengths, and the buffer may have held a far longer reply.
            let frame = match reply.capacity() > 2 * reply.len() {
                true => Frame::new(reply.to_vec()),
                false => Frame::clone(reply),
            };
            stream.push(now, Cargo::of_client(name, reply.len()), frame);
            counts.replies += 1;
            true
        }
    }

    pub(crate) fn flush(&mut self, sockets: &mut dyn Sockets) {
        self.replies.retain(|_, stream| {
            let written = stream.write(sockets);
            written.inspect_err(|_| sockets.close(stream.id)).is_ok()
        });
    }

    /// Takes those events that are of its streams, and does what is due.
    pub(crate) fn poll(
        &mut self,
        now: Time,
        events: &[Event],
        sockets: &mut dyn Sockets,
        counts: &mut Counts,
    ) {
        self.arrived.clear();
        if self.is_empty() {
            return;
        }
        self.polls = self.polls.wrapping_add(1);
        let (last, first) = events.split_at(self.polls % events.len().max(1));
        let mut read = 0;
        for event in first.iter().chain(last) {
            match *event {
                Event::Called => {}
                Event::Writable(id) => {
                    let of_it = self.replies.values_mut().filter(|it| it.id == id);
                    of_it.for_each(|stream| stream.is_full = false);
                }
                Event::Readable(id) => {
                    self.read_acknowledgements(now, id, sockets);
                    if read < POLL_BYTES {
                        read += self.read_requests(now, id, sockets, counts);
                    }
                }
            }
        }
        self.requests.retain(|_, (stream, used)| {
            let stays = now < used.plus(IDLE) && stream.acknowledge(now, sockets).is_ok();
            if !stays {
                sockets.close(stream.id);
            }
            stays
        });
        self.replies.retain(|_, stream| {
            let stays = now < stream.last_progress().plus(IDLE) && stream.on_time(now).is_ok();
            if !stays {
                sockets.close(stream.id);
            }
            stays
        });
        self.arrived
            .retain(|(source, _)| self.requests.contains_key(source));
        counts.requests += self.arrived.len() as u64;
    }

    fn read_acknowledgements(&mut self, now: Time, id: Id, sockets: &mut dyn Sockets) {
        if let Some((&to, stream)) = self.replies.iter_mut().find(|(_, it)| it.id == id)
            && stream.read(now, sockets).is_err()
        {
            self.drop_replies(to, sockets);
        }
    }

    /// Returns the number of bytes.
    fn read_requests(
        &mut self,
        now: Time,
        id: Id,
        sockets: &mut dyn Sockets,
        counts: &mut Counts,
    ) -> u64 {
        let found = self.requests.iter_mut().find(|(_, it)| it.0.id == id);
        let Some((&source, (stream, used))) = found else {
            return 0;
        };
        let before = stream.received();
        let done = stream.read(sockets, |place| {
            *used = now;
            self.arrived.push((source, place));
        });
        let count = stream.received() - before;
        if let Err(error) = done {
            counts.refused += u64::from(error.kind() == io::ErrorKind::InvalidData);
            self.drop_requests(source, sockets);
        }
        count
    }

    /// The number of requests of the last poll.
    pub(crate) fn arrived(&self) -> usize {
        self.arrived.len()
    }

    pub(crate) fn message(&self, index: usize) -> (&[u8], SocketAddr) {
        let (source, place) = &self.arrived[index];
        let stream = self.requests.get(source);
        (stream.map_or(&[], |it| it.0.bytes(place.clone())), *source)
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        let requests = self.requests.values();
        let requests = requests.map(|(stream, used)| stream.deadline().unwrap_or(used.plus(IDLE)));
        let replies = self.replies.values();
        let replies = replies.map(|it| it.deadline().unwrap_or(it.last_progress().plus(IDLE)));
        requests.chain(replies).min()
    }
}

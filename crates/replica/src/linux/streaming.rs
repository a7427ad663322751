//! The streams' part in sending and receiving: their messages join the batch of datagrams.

use std::net::SocketAddr;

use electrode_client::tcp::Tcp;
use electrode_driver::{Door, Received};
use electrode_transport::{Cargo, Route, Streams, rank};
use electrode_vr::{Message, ReplicaId};
use electrode_wire::admission::Refusal;
use electrode_wire::claim::ClientClaim;
use electrode_wire::header::{FLAG_BULK, FLAG_GMAC, FLAG_OFFERS_GMAC};
use electrode_wire::{FLAG_BROADCAST, peek};
use nix::sys::socket::SockaddrStorage;

use super::Linux;
use crate::clock;

pub(crate) struct Streaming {
    pub(crate) streams: Streams,
    pub(crate) tcp: Tcp,
    /// Messages of the last poll that no batch has had yet.
    arrived: usize,
    /// The last batch's messages in order; empty if all came in datagrams.
    order: Vec<Origin>,
}

/// A message's index among those of its kind.
#[derive(Clone, Copy, Debug)]
enum Origin {
    Datagram(usize),
    Stream(usize),
}

impl Streaming {
    pub(crate) fn new(streams: Streams, tcp: Tcp) -> Streaming {
        Streaming {
            streams,
            tcp,
            arrived: 0,
            order: Vec::new(),
        }
    }

    fn origin(&self, index: usize) -> Origin {
        self.order
            .get(index)
            .copied()
            .unwrap_or(Origin::Datagram(index))
    }
}

impl Linux {
    /// Reads and writes the streams. Returns whether messages have arrived.
    pub(crate) fn poll_streams(&mut self, door: &Door, is_readable: bool) -> bool {
        let Streaming {
            streams,
            tcp,
            arrived,
            ..
        } = &mut self.streaming;
        *arrived = 0;
        if !is_readable && streams.deadline().is_none() {
            return false;
        }
        let socket = &mut self.outgoing.socket;
        let events = if is_readable {
            tcp.events()
        } else {
            Vec::new()
        };
        *arrived = streams.poll(
            clock::now(),
            (&events, door.addresses()),
            tcp,
            |to, challenge| {
                socket.compose(|out| door.encode_claim(challenge, out));
                socket.send_to(SockaddrStorage::from(to));
                socket.flush();
            },
        );
        *arrived > 0
    }

    /// Adds the streams' messages to a batch of so many from datagrams. Returns how many it has.
    pub(super) fn join_batch(&mut self, datagrams: usize) -> usize {
        let arrived = std::mem::take(&mut self.streaming.arrived);
        self.streaming.order.clear();
        if arrived > 0 {
            let from_streams = (0..arrived).map(Origin::Stream);
            let mut order: Vec<_> = (0..datagrams)
                .map(Origin::Datagram)
                .chain(from_streams)
                .collect();
            order.sort_by_key(|origin| rank(self.message_of(*origin).0));
            self.streaming.order = order;
        }
        datagrams + arrived
    }

    /// A message of the last batch, and its source.
    pub(super) fn message(&self, index: usize) -> (&[u8], Option<SocketAddr>) {
        self.message_of(self.streaming.origin(index))
    }

    pub(super) fn is_of_stream(&self, index: usize) -> bool {
        matches!(self.streaming.origin(index), Origin::Stream(_))
    }

    fn message_of(&self, origin: Origin) -> (&[u8], Option<SocketAddr>) {
        match origin {
            Origin::Datagram(index) => self.outgoing.socket.message(index),
            Origin::Stream(index) => {
                let (bytes, source) = self.streaming.streams.message(index);
                (bytes, Some(source))
            }
        }
    }

    /// Takes a message of the last batch that claims a connection.
    pub(super) fn take_claim(
        &mut self,
        door: &mut Door,
        index: usize,
    ) -> Result<Received, Refusal> {
        let (bytes, source) = self.message(index);
        let source = source.ok_or(Refusal::NoSource)?;
        if let Some(claim) = ClientClaim::decode(bytes) {
            if door.admits_claim(&claim, source) {
                let Streaming { streams, tcp, .. } = &mut self.streaming;
                streams.on_client_claim(clock::now(), (source, claim), tcp);
            }
            return Ok(Received::Part);
        }
        let challenge = door.open_claim(bytes, source)?;
        let Streaming { streams, tcp, .. } = &mut self.streaming;
        streams.on_claim(source, challenge, tcp);
        Ok(Received::Part)
    }

    /// A question of the last batch has no valid cookie.
    pub(super) fn on_unproven(&mut self, index: usize, source: SocketAddr) {
        // One that has only expired is no sign of a new client.
        if peek(self.message(index).0).is_ok_and(|header| header.commit.get() == 0) {
            let Streaming { streams, tcp, .. } = &mut self.streaming;
            streams.on_new_client(source, tcp);
        }
    }

    /// A message of the last batch is damaged. If it came on a stream, its length may be wrong too.
    pub(super) fn distrust(&mut self, index: usize) {
        if let Origin::Stream(index) = self.streaming.origin(index) {
            let Streaming { streams, tcp, .. } = &mut self.streaming;
            streams.drop_incoming(streams.message(index).1, tcp);
        }
    }

    /// Sends a message to replicas, each by its path. It counts as long with more than `packet` bytes.
    pub(super) fn send_by_paths(
        &mut self,
        door: &mut Door,
        (flags, message): (u8, &Message),
        to: &[ReplicaId],
        packet: usize,
    ) {
        let streams = &mut self.streaming.streams;
        let cargo = (flags & FLAG_BROADCAST == 0).then(|| Cargo::of(message, packet));
        let cargo = cargo.flatten().map(|cargo| (cargo, clock::now()));
        let (mut composed, mut segments) = (None, None);
        for to in to {
            let address = door.addresses()[to.index()];
            let route = cargo.map_or(Route::Datagrams, |(cargo, now)| {
                streams.route(now, address, cargo)
            });
            let flags = match route {
                Route::Stream if !door.gains_by_gmac() => flags | FLAG_BULK,
                Route::Stream if streams.takes_gmac(address) => flags | FLAG_BULK | FLAG_GMAC,
                Route::Stream => flags | FLAG_BULK | FLAG_OFFERS_GMAC,
                Route::Datagrams | Route::Skip => flags,
            };
            if let (Route::Stream, Some((cargo, now))) = (route, cargo)
                && let Some(segments) =
                    segments.get_or_insert_with(|| door.encode_in_segments(flags, message))
            {
                streams.push_segments(now, address, cargo, segments);
                continue;
            }
            if route != Route::Skip && composed.replace(flags) != Some(flags) {
                self.outgoing
                    .compose(|out| door.encode_message(flags, message, out));
            }
            match (route, cargo) {
                (Route::Skip, _) => {}
                (Route::Stream, Some((cargo, now))) => {
                    streams.push(now, address, cargo, self.outgoing.share())
                }
                _ => self
                    .outgoing
                    .send_to(door, address, SockaddrStorage::from(address)),
            }
        }
    }

    /// Whether a client's stream takes the reply that was composed last.
    pub(super) fn streams_reply(&mut self, to: SocketAddr) -> bool {
        let (streams, reply) = (&mut self.streaming.streams, self.outgoing.long());
        reply.is_some_and(|reply| streams.takes_reply(clock::now(), to, reply))
    }

    pub(super) fn flush_streams(&mut self) {
        let Streaming { streams, tcp, .. } = &mut self.streaming;
        if !streams.is_unused() {
            streams.flush(clock::now(), tcp);
        }
    }
}

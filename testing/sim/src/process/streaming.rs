//! A process's streams: `electrode-transport` on simulated TCP, used as a replica on Linux uses it.

use std::io::{self, IoSlice};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use electrode_driver::{Door, Received};
use electrode_transport::{Cargo, Id, Route, Sockets, Streams, rank};
use electrode_vr::{Message, Nonce, ReplicaId, Time};
use electrode_wire::admission::Refusal;
use electrode_wire::claim::{ClientClaim, is_claim};
use electrode_wire::{FLAG_BROADCAST, Key, peek};

use super::simulated::Simulated;
use super::{Equipment, Surroundings};
use crate::frame::{Host, Layout};
use crate::plan::Plan;
use crate::random::Random;
use crate::trace::{Kind as Line, summary};

pub(super) struct Streaming {
    pub(super) streams: Streams,
    replicas: usize,
    /// State counts as long above so many bytes, at the latest. Few chunks here exceed a packet.
    long_state: usize,
    /// Messages of the last poll that no batch has had yet.
    arrived: usize,
    /// The last batch's messages, in order.
    order: Vec<Origin>,
}

/// A message's index among those of its kind.
#[derive(Clone, Copy, Debug)]
enum Origin {
    Datagram(usize),
    Stream(usize),
}

impl Streaming {
    /// `None`: the plan has no streams.
    pub(super) fn of(plan: &Plan, entropy: Nonce) -> Option<Streaming> {
        let mut random = Random::new(entropy.0 ^ 0x57e4);
        plan.streams.then(|| Streaming {
            streams: Streams::new(Key(u128::from(random.next()).to_le_bytes())),
            replicas: plan.replicas,
            long_state: random.pick(&[200, usize::MAX]),
            arrived: 0,
            order: Vec::new(),
        })
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.streams.deadline()
    }

    fn message<'a>(
        &'a self,
        origin: Origin,
        datagrams: &'a [(Vec<u8>, SocketAddr)],
    ) -> (&'a [u8], SocketAddr) {
        match origin {
            Origin::Datagram(index) => (&datagrams[index].0, datagrams[index].1),
            Origin::Stream(index) => self.streams.message(index),
        }
    }
}

/// The machine at a replica's address.
fn node_at(layout: Layout, address: SocketAddr) -> usize {
    match layout.host(address) {
        Some(Host::Replica(node)) => node,
        _ => panic!("no replica has the address {address}"),
    }
}

/// One machine's system calls. The checks see them.
struct Calls<'a, 'w> {
    around: &'a mut Surroundings<'w>,
    node: usize,
    layout: Layout,
    replicas: usize,
}

impl Sockets for Calls<'_, '_> {
    fn connect(&mut self, to: SocketAddr) -> io::Result<Id> {
        let (around, to) = (&mut *self.around, node_at(self.layout, to));
        let id = around.tcp.connect(around.at, self.node, to);
        around.checks.connected(self.node, to, id, around.now);
        Ok(id)
    }

    fn accept(&mut self) -> Option<(Id, IpAddr)> {
        let (id, from) = self.around.tcp.accept(self.node)?;
        let host = (from.checked_sub(self.replicas)).map_or(Host::Replica(from), Host::Client);
        Some((id, self.layout.address(host).ip()))
    }

    fn read(&mut self, id: Id, buffer: &mut [u8]) -> io::Result<usize> {
        let around = &mut *self.around;
        let count = around.tcp.read(around.at, id, buffer)?;
        (around.checks).socket_read(self.node, id, &buffer[..count], around.now);
        Ok(count)
    }

    fn write(&mut self, id: Id, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.around.tcp.write(self.around.at, id, slices)
    }

    fn close(&mut self, id: Id) {
        self.around.checks.socket_closed(self.node, id);
        self.around.tcp.close(self.around.at, id);
    }
}

impl<'w> Simulated<'_, 'w> {
    fn streaming(&mut self) -> Option<(&mut Streaming, Calls<'_, 'w>)> {
        let calls = Calls {
            around: self.around,
            node: self.equipment.index,
            layout: self.equipment.layout,
            replicas: self.equipment.streaming.as_ref()?.replicas,
        };
        Some((self.equipment.streaming.as_mut()?, calls))
    }

    /// Reads and writes the streams. Returns whether messages have arrived.
    pub(super) fn poll_streams(&mut self, door: &Door) -> bool {
        let Some((streaming, mut calls)) = self.streaming() else {
            return false;
        };
        let (node, now, mut claims) = (calls.node, calls.around.now, Vec::new());
        let (streams, events) = (&mut streaming.streams, calls.around.tcp.events(node));
        let claim = |to, challenge| {
            let mut datagram = Vec::new();
            door.encode_claim(challenge, &mut datagram);
            claims.push((to, datagram));
        };
        let arrived = streams.poll(now, (&events, door.addresses()), &mut calls, claim);
        calls.around.checks.streams_polled(node, now);
        for (bytes, source) in (0..arrived).map(|index| streams.message(index)) {
            match calls.layout.host(source) {
                Some(Host::Replica(from)) => {
                    calls.around.checks.stream_delivered(from, node, bytes)
                }
                _ => calls.around.checks.streamed.requests += 1,
            }
        }
        streaming.arrived = arrived;
        self.equipment.outbox.waiting.extend(claims);
        arrived > 0
    }

    /// Adds the streams' messages to the batch of datagrams. Returns how many messages it has.
    pub(super) fn join_batch(&mut self) -> usize {
        let Equipment {
            streaming,
            received,
            ..
        } = &mut *self.equipment;
        let Some(streaming) = streaming else {
            return received.len();
        };
        let arrived = std::mem::take(&mut streaming.arrived);
        let datagrams = (0..received.len()).map(Origin::Datagram);
        let mut order: Vec<_> = datagrams.chain((0..arrived).map(Origin::Stream)).collect();
        if arrived > 0 {
            order.sort_by_key(|origin| rank(streaming.message(*origin, received).0));
        }
        streaming.order = order;
        streaming.order.len()
    }

    /// Admits a message of the last batch.
    pub(super) fn admit(&mut self, door: &mut Door, index: usize) -> Result<Received, Refusal> {
        let received = &self.equipment.received;
        let Some(streaming) = &self.equipment.streaming else {
            return door.open(&received[index].0, Some(received[index].1));
        };
        let origin = streaming.order[index];
        let (bytes, source) = streaming.message(origin, received);
        if let Some(claim) = ClientClaim::decode(bytes) {
            if door.admits_claim(&claim, source) {
                let (streaming, mut calls) = self.streaming().expect("it has streams");
                (streaming.streams).on_client_claim(calls.around.now, (source, claim), &mut calls);
            }
            return Ok(Received::Part);
        }
        if is_claim(bytes) {
            let challenge = door.open_claim(bytes, source)?;
            let (streaming, mut calls) = self.streaming().expect("it has streams");
            streaming.streams.on_claim(source, challenge, &mut calls);
            return Ok(Received::Part);
        }
        if matches!(origin, Origin::Stream(_)) && bytes.is_empty() {
            // Its stream has been closed.
            return Ok(Received::Part);
        }
        let received = door.open(bytes, Some(source));
        let has_no_cookie = peek(bytes).is_ok_and(|header| header.commit.get() == 0);
        if matches!(received, Ok(Received::Unproven { .. })) && has_no_cookie {
            let (streaming, mut calls) = self.streaming().expect("it has streams");
            streaming.streams.on_new_client(source, &mut calls);
        }
        received
    }

    /// Whether a client's stream takes the composed reply.
    pub(super) fn streams_reply(&mut self, to: SocketAddr, packet: usize) -> bool {
        let (reply, now) = (&self.equipment.outbox.composed, self.around.now);
        let streaming = self
            .equipment
            .streaming
            .as_mut()
            .filter(|_| reply.len() > packet);
        streaming.is_some_and(|it| it.streams.takes_reply(now, to, &Arc::new(reply.clone())))
    }

    /// A message of the last batch is undecodable. If it came on a stream, that is closed.
    pub(super) fn distrust(&mut self, index: usize) {
        if let Some((Streaming { streams, order, .. }, mut calls)) = self.streaming()
            && let Origin::Stream(index) = order[index]
        {
            streams.drop_incoming(streams.message(index).1, &mut calls);
        }
    }

    /// Whether a long Prepare is on its way on a stream.
    pub(super) fn is_stream_leading(&self) -> bool {
        let streaming = self.equipment.streaming.as_ref();
        streaming.is_some_and(|it| it.streams.is_leading(self.around.now))
    }

    /// Sends a message to replicas, each by its path. It counts as long with more than `packet` bytes.
    pub(super) fn send_by_paths(
        &mut self,
        door: &mut Door,
        (flags, message): (u8, &Message),
        to: &[ReplicaId],
        packet: usize,
    ) {
        let composed = &mut self.equipment.outbox.composed;
        door.encode_message(flags, message, composed);
        if door.encryption() != electrode_driver::Encryption::Off {
            self.around.checks.encrypted(self.equipment.index, composed);
        }
        for to in to {
            let address = door.addresses()[to.index()];
            let is_broadcast = flags & FLAG_BROADCAST != 0;
            if is_broadcast || self.offer(address, message, packet) == Route::Datagrams {
                self.post(door, address);
            }
        }
    }

    /// Chooses the composed message's path, and gives it to the stream if that is its path.
    fn offer(&mut self, address: SocketAddr, message: &Message, packet: usize) -> Route {
        let Some(streaming) = &mut self.equipment.streaming else {
            return Route::Datagrams;
        };
        let packet = match message {
            Message::Prepare(_) => packet,
            _ => packet.min(streaming.long_state),
        };
        let Some(cargo) = Cargo::of(message, packet) else {
            return Route::Datagrams;
        };
        let (at, now, frame) = (
            self.around.at,
            self.around.now,
            &self.equipment.outbox.composed,
        );
        let (node, to) = (
            self.equipment.index,
            node_at(self.equipment.layout, address),
        );
        let route = streaming.streams.route(now, address, cargo);
        (self.around.checks).routed((node, to), route, (message, frame, packet), now);
        if route == Route::Stream {
            (streaming.streams).push(now, address, cargo, Arc::new(frame.clone()));
        }
        self.around.trace.line(at, Some(node), Line::Plain, || {
            format!("routes to {to} ({route:?}): {}", summary(message))
        });
        route
    }

    pub(super) fn flush_streams(&mut self) {
        if let Some((streaming, mut calls)) = self.streaming() {
            streaming.streams.flush(calls.around.now, &mut calls);
        }
    }
}

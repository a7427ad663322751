//! A client's side of all paths: whole datagrams, fragments and streams.

use std::net::SocketAddr;

use electrode_parts::{Parts, full_packet};
use electrode_vr::{MAX_REPLICAS, Time};
use electrode_wire::pack::{is_train, unpack};
use electrode_wire::{ClientKey, FLAG_PACKS, Kind, decode_challenge, peek};

use crate::cargo::question;
use crate::lanes::{Lanes, WANTED_BYTES};
use crate::sockets::{Event, Sockets};
use crate::wire::{Wire, send_all};

/// What one client sends to replicas and receives from them. The messages are encoded.
#[derive(Debug)]
pub struct Endpoint {
    parts: Parts,
    /// Those that it has sent to. It connects to nobody else.
    replicas: Vec<Lanes>,
    threshold: usize,
}

impl Endpoint {
    /// `parts` are a client's.
    #[must_use]
    pub fn new(parts: Parts) -> Endpoint {
        Endpoint::with_threshold(parts, WANTED_BYTES)
    }

    /// One that opens a stream after so many bytes of long messages in its direction.
    #[must_use]
    pub fn with_threshold(parts: Parts, threshold: usize) -> Endpoint {
        Endpoint {
            parts,
            replicas: Vec::new(),
            threshold,
        }
    }

    /// The client's requests have this key from now on, and so do their replies.
    pub fn set_key(&mut self, key: Option<&ClientKey>) {
        self.parts.set_client_key(key);
    }

    /// Whether no path is known to be narrow. Then the caller may put short requests on the wire itself,
    /// once it has named their replica to [`Endpoint::add`].
    #[must_use]
    pub fn all_full(&self) -> bool {
        self.parts.all_full()
    }

    /// Whether it has a TCP connection, whose events it needs.
    #[must_use]
    pub fn is_connected(&self) -> bool {
        self.replicas.iter().any(Lanes::is_connected)
    }

    /// Whether this replica's long replies come on a stream.
    #[must_use]
    pub fn has_stream_from(&self, replica: SocketAddr) -> bool {
        let mut all = self.replicas.iter();
        all.any(|it| it.replica == replica && it.brings_replies())
    }

    /// There is a replica at this address.
    pub fn add(&mut self, replica: SocketAddr) {
        if self.replicas.iter().all(|it| it.replica != replica) {
            if self.replicas.len() >= 2 * MAX_REPLICAS {
                self.replicas.retain(Lanes::is_connected);
            }
            self.replicas.push(Lanes::new(replica));
        }
    }

    /// Sends a request, a pack or a train of packs. A long one leaves with [`Endpoint::flush_all`].
    pub fn send(&mut self, now: Time, to: SocketAddr, message: &[u8], wire: &mut impl Wire) {
        self.add(to);
        if is_train(message) || self.parts.fits(now, to, message) {
            wire.put(to, message);
        } else if message.len() <= full_packet(to) || !self.streams_take(now, to, message) {
            self.parts.send(now, to, message);
        }
    }

    /// A retransmission takes a stream only on a narrow link: in fragments it costs one packet from the second time
    /// on. Only a first transmission, which goes to one replica, has [`FLAG_PACKS`].
    fn streams_take(&mut self, now: Time, to: SocketAddr, request: &[u8]) -> bool {
        let Ok(header) = peek(request) else {
            return false;
        };
        let name = question(header);
        if header.flags & FLAG_PACKS != 0 {
            return lanes_of(&mut self.replicas, to)
                .is_some_and(|it| it.takes(now, name, request) || it.keeps(now, name, request));
        }
        let mut all = self.replicas.iter();
        all.any(|it| it.holds_back(now, to, name, request.len()))
            || lanes_of(&mut self.replicas, to).is_some_and(|it| it.takes_again(now, name, request))
    }

    /// Writes, connects and acknowledges. Returns the claims that have to be sent, in datagrams. A caller
    /// that never calls this has no streams.
    #[must_use]
    pub fn flush_streams(
        &mut self,
        now: Time,
        sockets: &mut dyn Sockets,
    ) -> Vec<(SocketAddr, Vec<u8>)> {
        let mut claims = Vec::new();
        for lanes in &mut self.replicas {
            let to = lanes.replica;
            lanes.flush((now, self.threshold), sockets, |claim| {
                let mut datagram = Vec::new();
                claim.encode(&mut datagram);
                claims.push((to, datagram));
            });
        }
        claims
    }

    /// [`Endpoint::flush_streams`], and then [`Endpoint::flush`].
    pub fn flush_all(&mut self, now: Time, wire: &mut impl Wire, sockets: &mut dyn Sockets) {
        for (to, claim) in self.flush_streams(now, sockets) {
            wire.put(to, &claim);
        }
        self.flush(now, wire);
    }

    /// Sends the datagrams that are due.
    pub fn flush(&mut self, now: Time, wire: &mut impl Wire) {
        let parts = &mut self.parts;
        send_all(wire, |wire, refused| {
            for (to, datagram) in refused {
                unpack(&datagram, |message| {
                    parts.too_long(now, to, message);
                });
            }
            if parts.deadline().is_some() {
                parts.poll(now, |to, part| wire.put(to, part));
            }
        });
    }

    /// Takes a datagram. `take` gets each message that it has or completes.
    pub fn on_datagram(
        &mut self,
        now: Time,
        from: SocketAddr,
        datagram: &[u8],
        mut take: impl FnMut(&[u8]),
    ) {
        let Some(whole) = self.parts.receive(now, from, datagram) else {
            return;
        };
        let Some(lanes) = lanes_of(&mut self.replicas, from) else {
            return unpack(&whole, take);
        };
        if whole.len() > full_packet(from) {
            lanes.on_long_reply(now, whole.len());
        }
        unpack(&whole, |message| {
            if let Ok(header) = peek(message) {
                lanes.on_answer(now, question(header));
                if header.kind == Kind::Challenge as u8
                    && let Ok((_, _, cookie)) = decode_challenge(message)
                {
                    lanes.cookie = cookie;
                }
            }
            take(message);
        });
    }

    /// Takes the sockets' events. `take` gets each reply that has come, and its replica.
    pub fn on_events(
        &mut self,
        now: Time,
        events: &[Event],
        sockets: &mut dyn Sockets,
        mut take: impl FnMut(SocketAddr, &[u8]),
    ) {
        for lanes in &mut self.replicas {
            let (from, mut answered) = (lanes.replica, Vec::new());
            for event in events {
                lanes.on_event(now, *event, sockets, &mut |reply| {
                    answered.extend(peek(reply).map(question));
                    take(from, reply);
                });
            }
            answered
                .into_iter()
                .for_each(|name| lanes.on_answer(now, name));
        }
    }

    /// When [`Endpoint::flush_all`] is due without a message or an event.
    #[must_use]
    pub fn deadline(&self) -> Option<Time> {
        let streams = self.replicas.iter().filter_map(Lanes::deadline);
        streams.chain(self.parts.deadline()).min()
    }
}

fn lanes_of(all: &mut [Lanes], replica: SocketAddr) -> Option<&mut Lanes> {
    all.iter_mut().find(|it| it.replica == replica)
}

//! A client's streams: `electrode-transport`'s endpoint on simulated TCP.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::net::{IpAddr, SocketAddr};

use electrode_parts::Parts;
use electrode_transport::{Endpoint, Id, Sockets, TooLong, Wire};
use electrode_vr::Time;
use electrode_wire::{Header, Kind, peek};

use crate::frame::{Host, Layout};
use crate::plan::{MS, Plan};
use crate::random::Random;
use crate::tcp::Tcp;
use crate::world::message_of;

/// Nanoseconds after an acknowledgement in which a stream isn't stalled.
const FRESH: u64 = 50 * MS;

/// Datagrams, with their receivers or senders.
pub(super) type Datagrams = Vec<(SocketAddr, Vec<u8>)>;

/// A request's session and number.
type Name = (u64, u64);

fn name_of(header: &Header) -> Name {
    (header.client.get(), header.request.get())
}

/// A client's messages that are longer than a packet, sent and received.
pub(super) enum Paths {
    Fragments(Box<Parts>),
    Streams(Box<Streaming>),
}

pub(super) struct Streaming {
    endpoint: Endpoint,
    seen: Seen,
}

/// What the client's system calls show of its streams.
struct Seen {
    layout: Layout,
    /// The client's machine among those of [`Tcp`].
    node: usize,
    /// For each socket the bytes read, and when they last completed a word.
    reads: BTreeMap<Id, (usize, u64)>,
    /// The requests since the last write.
    new: Vec<Name>,
    /// Requests that were written at once, and until when nothing may repeat them. Any answer ends that.
    in_flight: BTreeMap<Name, u64>,
}

struct Outbox<'a>(&'a mut Datagrams);

impl Wire for Outbox<'_> {
    fn put(&mut self, to: SocketAddr, datagram: &[u8]) {
        self.0.push((to, datagram.to_vec()));
    }

    fn flush(&mut self) -> TooLong {
        TooLong::new()
    }
}

struct Calls<'a> {
    tcp: &'a mut Tcp,
    seen: &'a mut Seen,
    now: u64,
}

impl Sockets for Calls<'_> {
    fn connect(&mut self, to: SocketAddr) -> io::Result<Id> {
        match self.seen.layout.host(to) {
            Some(Host::Replica(to)) => Ok(self.tcp.connect(self.now, self.seen.node, to)),
            _ => panic!("no replica has the address {to}"),
        }
    }

    fn accept(&mut self) -> Option<(Id, IpAddr)> {
        None
    }

    fn read(&mut self, id: Id, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.tcp.read(self.now, id, buffer)?;
        let (bytes, at) = self.seen.reads.entry(id).or_default();
        if (*bytes + count) / 8 > *bytes / 8 {
            *at = self.now;
        }
        *bytes += count;
        Ok(count)
    }

    fn write(&mut self, id: Id, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let Seen {
            reads,
            new,
            in_flight,
            ..
        } = &mut *self.seen;
        let until = reads.get(&id).map_or(0, |(_, at)| at + FRESH);
        let names = slices.iter().filter_map(|it| peek(it).ok().map(name_of));
        in_flight.extend(names.filter(|it| new.contains(it)).map(|it| (it, until)));
        self.tcp.write(self.now, id, slices)
    }

    fn close(&mut self, id: Id) {
        self.seen.reads.remove(&id);
        self.seen.in_flight.clear();
        self.tcp.close(self.now, id);
    }
}

impl Paths {
    /// Clients that coalesce have streams where the replicas do.
    pub(super) fn of(plan: &Plan, index: usize, parts: Parts) -> Paths {
        if !(plan.streams && plan.coalescing && index.is_multiple_of(2)) {
            return Paths::Fragments(Box::new(parts));
        }
        let threshold = Random::new(plan.seed ^ 0x57c1).pick(&[1, 8 << 10]);
        let mut endpoint = Endpoint::with_threshold(parts, threshold);
        // Registrations bypass the endpoint, but it has to keep the cookies of their challenges.
        for replica in 0..plan.replicas {
            endpoint.add(plan.layout.address(Host::Replica(replica)));
        }
        Paths::Streams(Box::new(Streaming {
            endpoint,
            seen: Seen {
                layout: plan.layout,
                node: plan.replicas + index,
                reads: BTreeMap::new(),
                new: Vec::new(),
                in_flight: BTreeMap::new(),
            },
        }))
    }

    pub(super) fn has_streams(&self) -> bool {
        matches!(self, Paths::Streams(_))
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        match self {
            Paths::Fragments(parts) => parts.deadline(),
            Paths::Streams(it) => it.endpoint.deadline(),
        }
    }

    /// Sends a request. `is_first`: it has never been sent.
    pub(super) fn send(
        &mut self,
        now: u64,
        (to, request): (SocketAddr, Vec<u8>),
        is_first: bool,
        sent: &mut Datagrams,
    ) {
        match self {
            Paths::Fragments(parts) => match parts.fits(Time(now), to, &request) {
                true => sent.push((to, request)),
                false => parts.send(Time(now), to, &request),
            },
            Paths::Streams(it) => {
                (it.seen.new).extend(peek(&request).ok().filter(|_| is_first).map(name_of));
                (it.endpoint).send(Time(now), to, &request, &mut Outbox(sent));
            }
        }
    }

    /// The messages that a datagram has or completes.
    pub(super) fn receive(&mut self, now: u64, from: SocketAddr, datagram: &[u8]) -> Vec<Vec<u8>> {
        let mut messages = Vec::new();
        match self {
            Paths::Fragments(parts) => {
                messages.extend(
                    parts
                        .receive(Time(now), from, datagram)
                        .map(|it| it.to_vec()),
                );
            }
            Paths::Streams(it) => {
                it.seen.in_flight.clear();
                (it.endpoint)
                    .on_datagram(Time(now), from, datagram, |it| messages.push(it.to_vec()));
            }
        }
        messages
    }

    /// The replies that have come on streams.
    pub(super) fn read(&mut self, now: u64, tcp: &mut Tcp) -> Vec<Vec<u8>> {
        let mut replies = Vec::new();
        if let Paths::Streams(it) = self {
            let (events, seen) = (tcp.events(it.seen.node), &mut it.seen);
            let take = |_, reply: &[u8]| replies.push(reply.to_vec());
            (it.endpoint).on_events(Time(now), &events, &mut Calls { tcp, seen, now }, take);
            if !replies.is_empty() {
                seen.in_flight.clear();
            }
        }
        replies
    }

    /// Writes to the streams, and adds the datagrams that are due. An error is a needless retransmission.
    pub(super) fn flush(
        &mut self,
        now: u64,
        tcp: &mut Tcp,
        sent: &mut Datagrams,
    ) -> Result<(), String> {
        let Streaming { endpoint, seen } = match self {
            Paths::Streams(it) => &mut **it,
            Paths::Fragments(parts) => {
                parts.poll(Time(now), |to, bytes| sent.push((to, bytes.to_vec())));
                return Ok(());
            }
        };
        endpoint.flush_all(Time(now), &mut Outbox(sent), &mut Calls { tcp, seen, now });
        seen.new.clear();
        seen.in_flight.retain(|_, until| now < *until);
        let headers = sent.iter().filter_map(|(_, datagram)| message_of(datagram));
        let mut requests = headers.filter(|header| header.kind == Kind::Request as u8);
        match requests.find(|header| seen.in_flight.contains_key(&name_of(header))) {
            Some(header) => Err(format!(
                "request {} is repeated beside its stream",
                header.request
            )),
            None => Ok(()),
        }
    }
}

//! TCP between the machines: the replicas', and after them the clients'. A connection has its own delay, a bounded window, and
//! delivers its bytes in segments of any length. It stalls and is reset, and a firewall may block it.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, IoSlice};

use electrode_transport::{Event, Id};

use crate::plan::{MS, Plan, US};
use crate::random::Random;
use crate::world::Link;

/// The window for a receiver's acknowledgements, in bytes.
const ACK_WINDOW: usize = 64 << 10;

/// What a firewall does to connections, from the start of a run to its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Firewall {
    Accepts,
    Rejects,
    Drops,
}

#[derive(Debug)]
enum Segment {
    Syn,
    Data(Vec<u8>),
    /// The receiver has read so many bytes.
    Window(usize),
    Reset,
}

/// One direction of a connection. It has the number of the socket that writes to it.
#[derive(Debug)]
struct Pipe {
    from: usize,
    to: usize,
    /// Selects the connection's delay: below, within or above that of datagrams.
    pace: usize,
    stalled_until: u64,
    /// How many of the first segments have crossed a narrow link.
    crossed: usize,
    /// The segments in flight, each with its earliest arrival.
    segments: VecDeque<(u64, Segment)>,
}

#[derive(Debug, Default)]
struct Socket {
    node: usize,
    is_in_backlog: bool,
    is_reset: bool,
    unread: VecDeque<u8>,
    window: usize,
    /// Whether the last write was incomplete.
    is_blocked: bool,
}

/// Totals of a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct TcpFaults {
    /// Connections that the network reset.
    pub resets: u64,
    /// Connections that stalled.
    pub stalls: u64,
    /// Connections that a firewall rejected or dropped.
    pub blocked: u64,
}

/// All connections. Sockets `2n` and `2n + 1` are the two ends of one.
#[derive(Debug)]
pub(crate) struct Tcp {
    random: Random,
    /// Whether there are no faults at present.
    pub(crate) calm: bool,
    /// The longest usual delay of a datagram amid faults.
    delay: u64,
    /// Per mille of data segments at which a connection stalls, and at which it is reset.
    rates: (u64, u64),
    firewalls: Vec<Firewall>,
    listens: Vec<bool>,
    pipes: BTreeMap<Id, Pipe>,
    sockets: BTreeMap<Id, Socket>,
    /// Pipes whose first segment has no event yet, and when it is due.
    due: Vec<(u64, Id)>,
    /// Whether links are narrow. Segments are packets then, and windows are large.
    pub(crate) is_narrow: bool,
    pub(crate) faults: TcpFaults,
}

impl Tcp {
    pub(crate) fn new(plan: &Plan) -> Tcp {
        let mut random = Random::new(plan.seed ^ 0x7c9);
        let blocked = random.pick(&[0, 0, 0, 0, 400, 1000]);
        let firewalls = (0..plan.replicas).map(|_| match random.chance(blocked) {
            true => random.pick(&[Firewall::Rejects, Firewall::Drops]),
            false => Firewall::Accepts,
        });
        Tcp {
            firewalls: firewalls.collect(),
            rates: (random.pick(&[0, 5, 20]), random.pick(&[0, 5, 20])),
            random,
            calm: false,
            delay: plan.delay,
            listens: vec![false; plan.replicas],
            pipes: BTreeMap::new(),
            sockets: BTreeMap::new(),
            due: Vec::new(),
            is_narrow: false,
            faults: TcpFaults::default(),
        }
    }

    pub(crate) fn open_firewalls(&mut self) {
        self.firewalls.fill(Firewall::Accepts);
    }

    pub(crate) fn listen(&mut self, node: usize) {
        self.listens[node] = true;
    }

    /// A process ends. Amid faults its machine may fail too, and then sends no reset.
    pub(crate) fn crash(&mut self, at: u64, node: usize) {
        self.listens[node] = false;
        let own: Vec<Id> = self.sockets_of(node).map(|(id, _)| *id).collect();
        let is_silent = !self.calm && self.random.chance(500);
        for id in own {
            self.sockets.remove(&id);
            if !is_silent {
                self.send(at, id, Segment::Reset);
            }
        }
    }

    fn sockets_of(&self, node: usize) -> impl Iterator<Item = (&Id, &Socket)> {
        self.sockets.iter().filter(move |(_, it)| it.node == node)
    }

    /// What epoll would report on this machine.
    pub(crate) fn events(&self, node: usize) -> Vec<Event> {
        let mut events = Vec::new();
        for (id, socket) in self.sockets_of(node) {
            if socket.is_in_backlog {
                events.push(Event::Called);
                continue;
            }
            if socket.is_reset || !socket.unread.is_empty() {
                events.push(Event::Readable(*id));
            }
            if socket.is_blocked && socket.window > 0 {
                events.push(Event::Writable(*id));
            }
        }
        events
    }

    pub(crate) fn connect(&mut self, at: u64, node: usize, peer: usize) -> Id {
        let (id, pace) = (self.pipes.len() as Id, self.random.index(3));
        for (id, from, to) in [(id, node, peer), (id + 1, peer, node)] {
            let pipe = Pipe {
                from,
                to,
                pace,
                stalled_until: 0,
                crossed: 0,
                segments: VecDeque::new(),
            };
            self.pipes.insert(id, pipe);
        }
        let socket = Socket {
            node,
            window: match self.is_narrow {
                true => 1 << 20,
                false => self.random.pick(&[2 << 10, 8 << 10, 64 << 10]),
            },
            ..Socket::default()
        };
        self.sockets.insert(id, socket);
        self.send(at, id, Segment::Syn);
        id
    }

    /// The next connection in a machine's backlog, and the machine that it is from.
    pub(crate) fn accept(&mut self, node: usize) -> Option<(Id, usize)> {
        let mut sockets = self.sockets.iter_mut();
        let (id, socket) = sockets.find(|(_, it)| it.node == node && it.is_in_backlog)?;
        socket.is_in_backlog = false;
        Some((*id, self.pipes[id].to))
    }

    fn usable(&mut self, id: Id) -> io::Result<&mut Socket> {
        let socket = self.sockets.get_mut(&id).expect("the socket isn't closed");
        match socket.is_reset {
            true => Err(io::ErrorKind::ConnectionReset.into()),
            false => Ok(socket),
        }
    }

    pub(crate) fn read(&mut self, at: u64, id: Id, buffer: &mut [u8]) -> io::Result<usize> {
        let count = io::Read::read(&mut self.usable(id)?.unread, buffer)?;
        if count == 0 {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        self.send(at, id, Segment::Window(count));
        Ok(count)
    }

    pub(crate) fn write(&mut self, at: u64, id: Id, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let socket = self.usable(id)?;
        let mut offered = slices.iter().flat_map(|slice| slice.iter().copied());
        let taken: Vec<u8> = offered.by_ref().take(socket.window).collect();
        socket.window -= taken.len();
        socket.is_blocked = offered.next().is_some();
        let mut rest = &taken[..];
        while !rest.is_empty() {
            let most = self.random.pick(&[100, 3000, 64 << 10]);
            let most = if self.is_narrow { 3000 } else { most };
            let (data, later) = rest.split_at(rest.len().min(1 + self.random.index(most)));
            self.send(at, id, Segment::Data(data.to_vec()));
            rest = later;
        }
        Ok(taken.len())
    }

    pub(crate) fn close(&mut self, at: u64, id: Id) {
        self.sockets.remove(&id).expect("a socket is closed once");
        self.send(at, id, Segment::Reset);
    }

    fn pipe(&mut self, id: Id) -> &mut Pipe {
        self.pipes.get_mut(&id).expect("pipes are never removed")
    }

    fn send(&mut self, at: u64, id: Id, segment: Segment) {
        let usual = if self.calm { MS / 10 } else { self.delay };
        let delay = [10 * US, usual / 2, 2 * usual][self.pipes[&id].pace];
        let arrives = at + delay + self.random.below(delay / 2);
        let segments = &mut self.pipe(id).segments;
        segments.push_back((arrives, segment));
        if segments.len() == 1 {
            self.due.push((arrives, id));
        }
    }

    /// A pipe for which [`Tcp::deliver`] has to be called, and when.
    pub(crate) fn next_due(&mut self) -> Option<(u64, Id)> {
        self.due.pop()
    }

    /// The machines that a pipe leads from and to.
    pub(crate) fn ends(&self, id: Id) -> (usize, usize) {
        (self.pipes[&id].from, self.pipes[&id].to)
    }

    /// Puts a pipe's segments on a narrow link, as far as that has room. Returns when to look again,
    /// unless the first one has arrived.
    pub(crate) fn cross(&mut self, at: u64, id: Id, link: &mut Link) -> Option<u64> {
        let pipe = self.pipe(id);
        while let Some((arrives, segment)) = pipe.segments.get_mut(pipe.crossed)
            && link.has_room_for_stream(at)
        {
            let bytes = match segment {
                Segment::Data(data) => data.len(),
                _ => 0,
            };
            *arrives = link.carry(at, bytes).expect("it has room");
            pipe.crossed += 1;
        }
        match pipe.segments.front() {
            _ if pipe.crossed == 0 => Some(at + MS),
            Some((arrives, _)) if *arrives > at => Some((*arrives).min(at + 5 * MS)),
            _ => None,
        }
    }

    /// A pipe's first segment arrives, or is retransmitted later. Returns the fault that it met.
    pub(crate) fn deliver(&mut self, at: u64, id: Id, is_link_up: bool) -> Option<&'static str> {
        if !is_link_up || !self.calm && at < self.pipes[&id].stalled_until {
            self.due.push((at + MS + self.random.below(10 * MS), id));
            return None;
        }
        let Pipe {
            segments, crossed, ..
        } = self.pipe(id);
        *crossed = crossed.saturating_sub(1);
        let (_, segment) = segments.pop_front().expect("a segment is due");
        let next = segments.front().map(|(arrives, _)| (*arrives, id));
        self.due.extend(next);
        match (segment, self.sockets.get_mut(&(id ^ 1))) {
            (Segment::Syn, _) => return self.answer_syn(at, id),
            (Segment::Data(data), Some(socket)) => {
                socket.unread.extend(data);
                return self.strike(at, id);
            }
            (Segment::Window(count), Some(socket)) => socket.window += count,
            (Segment::Reset, Some(socket)) => socket.is_reset = true,
            (Segment::Data(_), None) => self.send(at, id ^ 1, Segment::Reset),
            (Segment::Window(_) | Segment::Reset, None) => {}
        }
        None
    }

    fn answer_syn(&mut self, at: u64, id: Id) -> Option<&'static str> {
        let node = self.pipes[&id].to;
        let firewall = self.firewalls[node];
        if firewall == Firewall::Accepts && self.listens[node] {
            let socket = Socket {
                node,
                is_in_backlog: true,
                window: ACK_WINDOW,
                ..Socket::default()
            };
            self.sockets.insert(id ^ 1, socket);
        } else if firewall != Firewall::Drops {
            self.send(at, id ^ 1, Segment::Reset);
        }
        self.faults.blocked += u64::from(firewall != Firewall::Accepts);
        (firewall != Firewall::Accepts).then_some("is blocked")
    }

    /// Now and then a pipe stalls, or one end of its connection gets a reset.
    fn strike(&mut self, at: u64, id: Id) -> Option<&'static str> {
        let (stalls, resets) = if self.calm { (0, 0) } else { self.rates };
        if self.random.chance(stalls) {
            let longest = self.random.pick(&[20 * MS, 300 * MS, 3000 * MS]);
            self.pipe(id).stalled_until = at + self.random.below(longest);
            self.faults.stalls += 1;
            return Some("stalls");
        }
        if self.random.chance(resets) {
            let end = id ^ self.random.below(2);
            self.sockets.get_mut(&end)?.is_reset = true;
            self.faults.resets += 1;
            return Some("is reset");
        }
        None
    }
}

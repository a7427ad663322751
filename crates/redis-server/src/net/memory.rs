//! Sockets in memory, for tests and the simulator.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;

use electrode_store::cluster::Shard;
use electrode_wire::ClientKey;

use crate::cluster::{Groups, Outgoing, Plan, To};
use crate::group::{Readiness, Transport};

/// A server's sockets. Clones are handles to the same ones.
#[derive(Clone, Debug, Default)]
pub struct Sockets(Rc<RefCell<Shared>>);

#[derive(Debug, Default)]
struct Shared {
    pipes: BTreeMap<u64, Pipe>,
    last_id: u64,
    has_ended: bool,
    ready: VecDeque<(u64, Readiness)>,
    arrived: VecDeque<(SocketAddr, Vec<u8>)>,
    sent: Vec<(SocketAddr, Vec<u8>)>,
    for_groups: Vec<(Shard, u64, Vec<u8>)>,
    from_groups: VecDeque<(u64, Vec<u8>)>,
}

#[derive(Debug, Default)]
struct Pipe {
    input: VecDeque<u8>,
    output: Vec<u8>,
    capacity: usize,
    hung_up: bool,
    is_closed: bool,
}

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// The client's end of a connection. Dropping it hangs up.
#[derive(Debug)]
pub struct Stream {
    sockets: Sockets,
    id: u64,
}

impl Sockets {
    /// Opens a connection that holds so many bytes which the client hasn't read.
    #[must_use]
    pub fn connect(&self, capacity: usize) -> Stream {
        self.open(capacity, (LOOPBACK, 6379), Readiness::Opened)
    }

    /// Opens a connection from this host.
    #[must_use]
    pub fn connect_from(&self, host: IpAddr) -> Stream {
        self.open(usize::MAX, (host, 6379), Readiness::Opened)
    }

    /// Opens a connection to the Sentinel port.
    #[must_use]
    pub fn connect_to_sentinel(&self) -> Stream {
        self.open(usize::MAX, (LOOPBACK, 26379), Readiness::OpenedSentinel)
    }

    fn open(
        &self,
        capacity: usize,
        (from, port): (IpAddr, u16),
        opened: fn([SocketAddr; 2]) -> Readiness,
    ) -> Stream {
        let shared = &mut *self.0.borrow_mut();
        shared.last_id += 1;
        let id = shared.last_id;
        let is_closed = shared.has_ended;
        shared.pipes.insert(
            id,
            Pipe {
                capacity,
                is_closed,
                ..Pipe::default()
            },
        );
        shared
            .ready
            .push_back((id, opened([(from, 5000).into(), (LOOPBACK, port).into()])));
        Stream {
            sockets: self.clone(),
            id,
        }
    }

    /// A datagram arrives.
    pub fn deliver(&self, from: SocketAddr, datagram: &[u8]) {
        self.0
            .borrow_mut()
            .arrived
            .push_back((from, datagram.to_vec()));
    }

    /// The datagrams that were sent since the last call, with their destinations.
    #[must_use]
    pub fn take_sent(&self) -> Vec<(SocketAddr, Vec<u8>)> {
        std::mem::take(&mut self.0.borrow_mut().sent)
    }

    /// The ops for other groups since the last call, each with its group and its token.
    #[must_use]
    pub fn take_for_groups(&self) -> Vec<(Shard, u64, Vec<u8>)> {
        std::mem::take(&mut self.0.borrow_mut().for_groups)
    }

    /// The result of one of those arrives.
    pub fn deliver_result(&self, token: u64, result: Vec<u8>) {
        self.0.borrow_mut().from_groups.push_back((token, result));
    }

    /// Whether the server has something to take.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        let shared = self.0.borrow();
        !shared.ready.is_empty() || !shared.arrived.is_empty() || !shared.from_groups.is_empty()
    }

    /// The server's process has ended.
    pub fn close_all(&self) {
        self.0.borrow_mut().has_ended = true;
        self.0
            .borrow_mut()
            .pipes
            .values_mut()
            .for_each(|pipe| pipe.is_closed = true);
    }

    fn with<R>(&self, id: u64, work: impl FnOnce(&mut Pipe) -> R) -> R {
        work(self.0.borrow_mut().pipes.entry(id).or_default())
    }
}

impl Stream {
    /// Sends bytes.
    pub fn send(&self, bytes: &[u8]) {
        self.sockets.with(self.id, |pipe| pipe.input.extend(bytes));
        self.report(true, false, false);
    }

    /// Takes the bytes that have come.
    #[must_use]
    pub fn take(&self) -> Vec<u8> {
        let (bytes, capacity) = self.sockets.with(self.id, |pipe| {
            (std::mem::take(&mut pipe.output), pipe.capacity)
        });
        if bytes.len() == capacity {
            self.report(false, true, false);
        }
        bytes
    }

    /// How many bytes the server hasn't read, and how many the client hasn't.
    #[must_use]
    pub fn unread(&self) -> (usize, usize) {
        self.sockets
            .with(self.id, |pipe| (pipe.input.len(), pipe.output.len()))
    }

    /// Whether the server has closed the connection.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.sockets.with(self.id, |pipe| pipe.is_closed)
    }

    fn report(&self, readable: bool, writable: bool, hung_up: bool) {
        let changed = Readiness::Changed {
            readable,
            writable,
            hung_up,
        };
        self.sockets
            .0
            .borrow_mut()
            .ready
            .push_back((self.id, changed));
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.sockets.with(self.id, |pipe| pipe.hung_up = true);
        self.report(true, true, true);
    }
}

impl Transport for Sockets {
    fn next_ready(&mut self) -> Option<(u64, Readiness)> {
        self.0.borrow_mut().ready.pop_front()
    }

    fn read(&mut self, id: u64, buffer: &mut [u8]) -> io::Result<(usize, bool)> {
        self.with(id, |pipe| match io::Read::read(&mut pipe.input, buffer)? {
            0 if !pipe.hung_up => Err(ErrorKind::WouldBlock.into()),
            length => Ok((length, !pipe.input.is_empty())),
        })
    }

    fn write(&mut self, id: u64, bytes: &[u8]) -> io::Result<usize> {
        self.with(id, |pipe| {
            match bytes.len().min(pipe.capacity - pipe.output.len()) {
                0 if pipe.hung_up => Err(ErrorKind::BrokenPipe.into()),
                0 => Err(ErrorKind::WouldBlock.into()),
                length => {
                    pipe.output.extend(&bytes[..length]);
                    Ok(length)
                }
            }
        })
    }

    fn holds(&mut self, _: u64) -> bool {
        false
    }

    fn shut_down(&mut self, id: u64) {
        self.close(id);
    }

    fn stop_listening(&mut self) {
        self.0.borrow_mut().has_ended = true;
    }

    fn close(&mut self, id: u64) {
        self.with(id, |pipe| pipe.is_closed = true);
    }

    fn send_to(&mut self, to: SocketAddr, datagram: &[u8]) -> io::Result<()> {
        self.0.borrow_mut().sent.push((to, datagram.to_vec()));
        Ok(())
    }

    fn receive_from(&mut self, buffer: &mut [u8]) -> Option<(usize, SocketAddr)> {
        let (from, datagram) = self.0.borrow_mut().arrived.pop_front()?;
        buffer.get_mut(..datagram.len())?.copy_from_slice(&datagram);
        Some((datagram.len(), from))
    }

    fn groups(&mut self) -> Option<&mut dyn Groups> {
        Some(self)
    }
}

impl Groups for Sockets {
    fn changed_plan(&mut self) -> Option<Option<Plan>> {
        None
    }

    fn send(&mut self, call: Outgoing, _: Option<&ClientKey>) {
        if let To::Shard(to) = call.to {
            self.0
                .borrow_mut()
                .for_groups
                .push((to, call.token, call.op));
        }
    }

    fn next_result(&mut self) -> Option<(u64, Result<Vec<u8>, String>)> {
        let (token, result) = self.0.borrow_mut().from_groups.pop_front()?;
        Some((token, Ok(result)))
    }
}

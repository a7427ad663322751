//! TCP in memory.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, IoSlice};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;

use electrode_transport::{Event, Id, Sockets};

pub(crate) const MS: u64 = 1_000_000;

pub(crate) const fn address(host: u8) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 0, host)), 7000)
}

pub(crate) const MEMBERS: [SocketAddr; 2] = [address(0), address(1)];

/// One end of a connection. The other end's number differs in the lowest bit.
#[derive(Default)]
pub(crate) struct End {
    pub(crate) host: usize,
    /// Bytes for this end, and how many of them have reached it.
    pub(crate) bytes: VecDeque<u8>,
    pub(crate) reached: usize,
    is_full: bool,
}

#[derive(Default)]
pub(crate) struct Net {
    pub(crate) ends: BTreeMap<Id, End>,
    made: Id,
    callers: VecDeque<(Id, IpAddr)>,
    pub(crate) is_blocked: bool,
    /// The last limit for segments.
    pub(crate) segment: Option<u32>,
}

/// Only host 1 accepts. Connections are made by host `.1`, from the first member's address.
#[derive(Clone, Default)]
pub(crate) struct Wires(pub(crate) Rc<RefCell<Net>>, pub(crate) usize);

impl Wires {
    /// So many more bytes reach each end.
    pub(crate) fn carry(&self, bytes: usize) {
        for end in self.0.borrow_mut().ends.values_mut() {
            end.reached = end.reached.saturating_add(bytes).min(end.bytes.len());
        }
    }

    pub(crate) fn ends_at(&self, host: usize) -> usize {
        self.0
            .borrow()
            .ends
            .values()
            .filter(|end| end.host == host)
            .count()
    }

    pub(crate) fn call(&self, from: IpAddr, host: usize) -> Id {
        let net = &mut *self.0.borrow_mut();
        net.made += 2;
        for (id, host) in [(net.made, host), (net.made + 1, 1)] {
            net.ends.insert(
                id,
                End {
                    host,
                    ..End::default()
                },
            );
        }
        net.callers.push_back((net.made + 1, from));
        net.made
    }

    pub(crate) fn events(&self, host: usize) -> Vec<Event> {
        let net = &mut *self.0.borrow_mut();
        let mut events =
            Vec::from_iter((host == 1 && !net.callers.is_empty()).then_some(Event::Called));
        for (id, end) in net.ends.iter().filter(|(_, end)| end.host == host) {
            events.extend(end.is_full.then_some(Event::Writable(*id)));
            let is_readable = end.reached > 0 || !net.ends.contains_key(&(id ^ 1));
            events.extend(is_readable.then_some(Event::Readable(*id)));
        }
        events
    }
}

impl Sockets for Wires {
    fn connect(&mut self, _: SocketAddr) -> io::Result<Id> {
        let is_blocked = self.0.borrow().is_blocked;
        match is_blocked {
            true => Err(io::ErrorKind::ConnectionRefused.into()),
            false => Ok(self.call(MEMBERS[0].ip(), self.1)),
        }
    }

    fn connect_narrow(&mut self, to: SocketAddr, segment: u32) -> io::Result<Id> {
        self.0.borrow_mut().segment = Some(segment);
        self.connect(to)
    }

    fn accept(&mut self) -> Option<(Id, IpAddr)> {
        self.0.borrow_mut().callers.pop_front()
    }

    fn read(&mut self, id: Id, buffer: &mut [u8]) -> io::Result<usize> {
        let ends = &mut self.0.borrow_mut().ends;
        ends.get(&(id ^ 1)).ok_or(io::ErrorKind::ConnectionReset)?;
        let end = ends.get_mut(&id).ok_or(io::ErrorKind::ConnectionReset)?;
        let most = end.reached.min(buffer.len());
        let count = io::Read::read(&mut end.bytes, &mut buffer[..most])?;
        end.reached -= count;
        Some(count)
            .filter(|it| *it > 0)
            .ok_or(io::ErrorKind::WouldBlock.into())
    }

    fn write(&mut self, id: Id, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let ends = &mut self.0.borrow_mut().ends;
        let other = ends.get_mut(&(id ^ 1)).ok_or(io::ErrorKind::BrokenPipe)?;
        let (before, mut is_full) = (other.bytes.len(), false);
        for slice in slices {
            let count = slice.len().min(700_000 - other.bytes.len());
            other.bytes.extend(&slice[..count]);
            is_full |= count < slice.len();
        }
        let written = other.bytes.len() - before;
        ends.get_mut(&id).ok_or(io::ErrorKind::BrokenPipe)?.is_full = is_full;
        Ok(written)
    }

    fn close(&mut self, id: Id) {
        self.0.borrow_mut().ends.remove(&id);
    }
}

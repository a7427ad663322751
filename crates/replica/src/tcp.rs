//! The TCP sockets of the streams between replicas, behind an epoll of their own.

use std::collections::BTreeMap;
use std::io::{self, IoSlice, Read as _};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Duration;

use electrode_transport::{Event, Id, Sockets};
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use rustix::io::Errno;
use rustix::net::{self, AddressFamily, SendAncillaryBuffer, SendFlags, SocketFlags, SocketType};
use rustix::time::Timespec;

use crate::calls::counted;

const LISTENER: Id = 0;

pub(crate) struct Tcp {
    epoll: OwnedFd,
    own: SocketAddr,
    listener: Option<TcpListener>,
    /// Each connection, and whether it waits for room.
    connections: BTreeMap<Id, (TcpStream, bool)>,
    last: Id,
}

impl Tcp {
    /// Listens at the replica's address. If that is impossible, others send to it in datagrams.
    pub(crate) fn listen(own: SocketAddr) -> io::Result<Tcp> {
        let epoll = epoll::create(CreateFlags::CLOEXEC)?;
        let listener = TcpListener::bind(own).and_then(|listener| {
            listener.set_nonblocking(true)?;
            // Edge-triggered, since a connection stays in the queue while descriptors are short.
            let flags = EventFlags::IN | EventFlags::ET;
            epoll::add(&epoll, &listener, EventData::new_u64(LISTENER), flags)?;
            Ok(listener)
        });
        let listener = listener.inspect_err(|error| {
            tracing::warn!(
                "listening for TCP at {own}: {error}. Long messages come in datagrams, which is slower; free that \
                 port and restart"
            );
        });
        Ok(Tcp {
            epoll,
            own,
            listener: listener.ok(),
            connections: BTreeMap::new(),
            last: LISTENER,
        })
    }

    /// Appends the present events.
    pub(crate) fn events(&self, events: &mut Vec<Event>) {
        let mut ready = Vec::with_capacity(self.connections.len() + 1);
        let spare = rustix::buffer::spare_capacity(&mut ready);
        // The epoll stays readable after a failure.
        let _ = counted(|| epoll::wait(&self.epoll, spare, Some(&Timespec::default())));
        for event in ready {
            let (id, flags) = (event.data.u64(), event.flags);
            if id == LISTENER {
                events.push(Event::Called);
                continue;
            }
            events.extend(
                flags
                    .contains(EventFlags::OUT)
                    .then_some(Event::Writable(id)),
            );
            events.extend((flags != EventFlags::OUT).then_some(Event::Readable(id)));
        }
    }

    fn add(&mut self, stream: TcpStream) -> io::Result<Id> {
        self.last += 1;
        stream.set_nodelay(true)?;
        net::sockopt::set_socket_linger(&stream, Some(Duration::ZERO))?;
        epoll::add(
            &self.epoll,
            &stream,
            EventData::new_u64(self.last),
            EventFlags::IN,
        )?;
        self.connections.insert(self.last, (stream, false));
        Ok(self.last)
    }
}

impl Sockets for Tcp {
    fn connect(&mut self, to: SocketAddr) -> io::Result<Id> {
        let family = match to {
            SocketAddr::V4(_) => AddressFamily::INET,
            SocketAddr::V6(_) => AddressFamily::INET6,
        };
        let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
        let socket = net::socket_with(family, SocketType::STREAM, flags, None)?;
        // The other replica accepts connections only from the members' hosts.
        let mut source = self.own;
        source.set_port(0);
        net::bind(&socket, &source)?;
        match counted(|| net::connect(&socket, &to)) {
            Ok(()) | Err(Errno::INPROGRESS) => self.add(socket.into()),
            Err(errno) => Err(errno.into()),
        }
    }

    fn accept(&mut self) -> Option<(Id, IpAddr)> {
        let listener = self.listener.as_ref()?;
        let (stream, source) = counted(|| listener.accept()).ok()?;
        stream.set_nonblocking(true).ok()?;
        Some((self.add(stream).ok()?, source.ip()))
    }

    fn read(&mut self, id: Id, buffer: &mut [u8]) -> io::Result<usize> {
        let (stream, _) = self.connections.get_mut(&id).ok_or(Errno::BADF)?;
        counted(|| stream.read(buffer))
    }

    fn write(&mut self, id: Id, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let (stream, waits) = self.connections.get_mut(&id).ok_or(Errno::BADF)?;
        let mut control = SendAncillaryBuffer::default();
        let written =
            match counted(|| net::sendmsg(&*stream, slices, &mut control, SendFlags::NOSIGNAL)) {
                Err(Errno::AGAIN) => 0,
                written => written?,
            };
        let is_full = written < slices.iter().map(|slice| slice.len()).sum();
        if std::mem::replace(waits, is_full) != is_full {
            let mut flags = EventFlags::IN;
            flags.set(EventFlags::OUT, is_full);
            counted(|| epoll::modify(&self.epoll, &*stream, EventData::new_u64(id), flags))?;
        }
        Ok(written)
    }

    fn close(&mut self, id: Id) {
        // A child process may hold the descriptor for a moment, and it would stay in the epoll.
        if let Some((stream, _)) = self.connections.remove(&id) {
            let _ = epoll::delete(&self.epoll, &stream);
        }
    }
}

impl AsFd for Tcp {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.epoll.as_fd()
    }
}

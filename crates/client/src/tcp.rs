//! The TCP sockets of the streams, behind an epoll of their own.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io::{self, IoSlice, Read as _};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Duration;

use electrode_transport::{Event, Id, Sockets};
use nix::sys::socket::{setsockopt, sockopt::TcpMaxSeg};
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use rustix::io::Errno;
use rustix::net::{self, AddressFamily, SendAncillaryBuffer, SendFlags, SocketFlags, SocketType};
use rustix::time::Timespec;

const LISTENER: Id = 0;

/// A replica's or a client's. Its descriptor is readable while there are events.
#[derive(Debug)]
pub struct Tcp {
    epoll: OwnedFd,
    /// A replica's own address, which its connections come from.
    own: Option<SocketAddr>,
    /// A client's, by destination. Without one the route chooses.
    sources: BTreeMap<IpAddr, SocketAddr>,
    calls: Cell<u64>,
    listener: Option<TcpListener>,
    /// Each connection, and whether it waits for room.
    connections: BTreeMap<Id, (TcpStream, bool)>,
    last: Id,
}

impl Tcp {
    /// A client's.
    ///
    /// # Errors
    /// The kernel gives no epoll.
    pub fn new() -> io::Result<Tcp> {
        Ok(Tcp {
            epoll: epoll::create(CreateFlags::CLOEXEC)?,
            own: None,
            sources: BTreeMap::new(),
            calls: Cell::new(0),
            listener: None,
            connections: BTreeMap::new(),
            last: LISTENER,
        })
    }

    /// Listens at a replica's address. If that is impossible, others send to it in datagrams.
    ///
    /// # Errors
    /// As [`Tcp::new`].
    pub fn listen(own: SocketAddr) -> io::Result<Tcp> {
        let mut tcp = Tcp::new()?;
        let listener = TcpListener::bind(own).and_then(|listener| {
            listener.set_nonblocking(true)?;
            // Edge-triggered, since a connection stays in the queue while descriptors are short.
            let flags = EventFlags::IN | EventFlags::ET;
            epoll::add(&tcp.epoll, &listener, EventData::new_u64(LISTENER), flags)?;
            Ok(listener)
        });
        let listener = listener.inspect_err(|error| {
            tracing::warn!(
                "listening for TCP at {own}: {error}. Long messages come in datagrams, which is slower; free that \
                 port and restart"
            );
        });
        (tcp.own, tcp.listener) = (Some(own), listener.ok());
        Ok(tcp)
    }

    /// Later connections to that host come from this address's host.
    pub fn connect_from(&mut self, to: IpAddr, own: SocketAddr) {
        self.sources.insert(to, own);
    }

    /// The number of system calls so far.
    #[must_use]
    pub fn calls(&self) -> u64 {
        self.calls.get()
    }

    /// The present events.
    #[must_use]
    pub fn events(&self) -> Vec<Event> {
        let mut events = Vec::new();
        let mut ready = Vec::with_capacity(self.connections.len() + 1);
        let spare = rustix::buffer::spare_capacity(&mut ready);
        // The epoll stays readable after a failure.
        let _ = counted(&self.calls, || {
            epoll::wait(&self.epoll, spare, Some(&Timespec::default()))
        });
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
        events
    }

    /// Resets every connection. What they haven't sent is discarded.
    pub fn close_all(&mut self) {
        while let Some(id) = self.connections.keys().next().copied() {
            self.close(id);
        }
    }

    fn open(&mut self, to: SocketAddr, segment: Option<u32>) -> io::Result<Id> {
        let family = match to {
            SocketAddr::V4(_) => AddressFamily::INET,
            SocketAddr::V6(_) => AddressFamily::INET6,
        };
        let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
        let socket = net::socket_with(family, SocketType::STREAM, flags, None)?;
        if let Some(bytes) = segment {
            setsockopt(&socket, TcpMaxSeg, &bytes)?;
        }
        // A claim counts only if it comes from the connection's host.
        if let Some(mut source) = self.own.or_else(|| self.sources.get(&to.ip()).copied()) {
            source.set_port(0);
            net::bind(&socket, &source)?;
        }
        match counted(&self.calls, || net::connect(&socket, &to)) {
            Ok(()) | Err(Errno::INPROGRESS) => self.add(socket.into()),
            Err(errno) => Err(errno.into()),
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

fn counted<T>(calls: &Cell<u64>, call: impl FnOnce() -> T) -> T {
    calls.set(calls.get() + 1);
    call()
}

impl Sockets for Tcp {
    fn connect(&mut self, to: SocketAddr) -> io::Result<Id> {
        self.open(to, None)
    }

    fn connect_narrow(&mut self, to: SocketAddr, segment: u32) -> io::Result<Id> {
        self.open(to, Some(segment))
    }

    fn accept(&mut self) -> Option<(Id, IpAddr)> {
        let listener = self.listener.as_ref()?;
        let (stream, source) = counted(&self.calls, || listener.accept()).ok()?;
        stream.set_nonblocking(true).ok()?;
        Some((self.add(stream).ok()?, source.ip()))
    }

    fn read(&mut self, id: Id, buffer: &mut [u8]) -> io::Result<usize> {
        let (stream, _) = self.connections.get_mut(&id).ok_or(Errno::BADF)?;
        counted(&self.calls, || stream.read(buffer))
    }

    fn write(&mut self, id: Id, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let (stream, waits) = self.connections.get_mut(&id).ok_or(Errno::BADF)?;
        let mut control = SendAncillaryBuffer::default();
        let written = match counted(&self.calls, || {
            net::sendmsg(&*stream, slices, &mut control, SendFlags::NOSIGNAL)
        }) {
            Err(Errno::AGAIN) => 0,
            written => written?,
        };
        let is_full = written < slices.iter().map(|slice| slice.len()).sum();
        if std::mem::replace(waits, is_full) != is_full {
            let mut flags = EventFlags::IN;
            flags.set(EventFlags::OUT, is_full);
            counted(&self.calls, || {
                epoll::modify(&self.epoll, &*stream, EventData::new_u64(id), flags)
            })?;
        }
        Ok(written)
    }

    fn enlarge(&mut self, id: Id, bytes: usize) {
        if let Some((stream, _)) = self.connections.get(&id) {
            // Without CAP_NET_ADMIN the kernel goes on sizing the buffer, up to `net.ipv4.tcp_wmem`.
            let _ = net::sockopt::set_socket_send_buffer_size_force(stream, bytes);
        }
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

//! The server's sockets. Connections are edge-triggered, so one that waits costs nothing.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;

use electrode_client::datagrams::never_fragment;
use electrode_client::tcp::Tcp;
use electrode_vr::Time;
use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};
use rustix::net::sockopt;
use rustix::time::Timespec;

use super::groups::Sessions;
use super::handshakes::Handshakes;
use super::stream::Stream;
use super::threads::{Holder, OwnEpoll, THREADS, Threads};
use crate::by_id::ById;
use crate::clients::first_id;
use crate::cluster::Groups;
use crate::group::{Readiness, Transport};
use crate::net::tls::{Session, Tls};
use crate::room::Room;
use crate::service::Metric;

/// Most connections that are accepted at a time.
pub(super) const ACCEPTED: usize = 64;

/// Most events that are taken at a time.
const EVENTS: usize = 512;

/// Bytes of datagrams that may wait in the kernel. The parts of a long reply come all at once.
const QUEUE_BYTES: usize = 4 << 20;

/// The epoll's names for what is no connection.
const LISTENER: u64 = 0;
const SENTINEL: u64 = u64::MAX - 1;
const DATAGRAMS: u64 = u64::MAX;
const TO_REPLICAS: u64 = u64::MAX / 2;
const TO_GROUPS: u64 = u64::MAX - 2;

/// Where connections come from.
#[derive(Debug)]
enum Listener {
    Plain(TcpListener),
    Encrypted(Handshakes),
}

/// The sockets of a Redis server. Their descriptor is readable while one of them needs attention.
#[derive(Debug)]
pub struct Sockets {
    epoll: OwnedFd,
    /// The replica's epoll, which then has the connections, and what is added to their numbers there.
    shared: Option<(OwnedFd, u64)>,
    events: Events,
    listener: Option<Listener>,
    sentinel: Option<Listener>,
    tls: Option<Arc<Tls>>,
    /// With the window of the load in which each was last written to.
    streams: ById<(Holder, u64)>,
    threads: Option<Threads>,
    last_id: u64,
    ready: VecDeque<(u64, Readiness)>,
    datagrams: UdpSocket,
    has_datagrams: bool,
    /// Streams to the other replicas, and whether they have events.
    to_replicas: (Tcp, bool),
    to_groups: Option<Sessions>,
}

struct Events(Vec<Event>);

impl std::fmt::Debug for Events {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Events")
    }
}

impl Sockets {
    pub(super) fn new(
        [listener, sentinel]: [Option<TcpListener>; 2],
        tls: Option<Arc<Tls>>,
        handshakes: usize,
        replica: SocketAddr,
    ) -> io::Result<Sockets> {
        let any: IpAddr = match replica {
            SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        let datagrams = UdpSocket::bind((any, 0))?;
        datagrams.set_nonblocking(true)?;
        never_fragment(&datagrams, replica.is_ipv6())?;
        // Without the privilege it is the system's limit.
        let _ = sockopt::set_socket_recv_buffer_size_force(&datagrams, QUEUE_BYTES)
            .or_else(|_| sockopt::set_socket_recv_buffer_size(&datagrams, QUEUE_BYTES));
        let start = |listener: Option<TcpListener>| match (listener, &tls) {
            (None, _) => Ok(None),
            (Some(listener), None) => Ok(Some(Listener::Plain(listener))),
            (Some(listener), Some(tls)) => Handshakes::start(listener, Arc::clone(tls), handshakes)
                .map(|it| Some(Listener::Encrypted(it))),
        };
        let (listener, sentinel) = (start(listener)?, start(sentinel)?);
        let epoll = epoll::create(CreateFlags::CLOEXEC)?;
        watch(&epoll, &datagrams, DATAGRAMS)?;
        let tcp = Tcp::new()?;
        watch(&epoll, &tcp, TO_REPLICAS)?;
        for (listener, name) in [(&listener, LISTENER), (&sentinel, SENTINEL)] {
            if let Some(listener) = listener {
                watch(&epoll, listener, name)?;
            }
        }
        Ok(Sockets {
            epoll,
            shared: None,
            events: Events(Vec::with_capacity(EVENTS)),
            listener,
            sentinel,
            tls,
            streams: ById::default(),
            threads: None,
            last_id: 0,
            ready: VecDeque::new(),
            datagrams,
            has_datagrams: false,
            to_replicas: (tcp, false),
            to_groups: None,
        })
    }

    /// Gives the connections of the replica with this index numbers that no other process of its group uses.
    pub fn number_clients(&mut self, replica: u8) {
        let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
        self.last_id = first_id(replica, u64::try_from(now.as_millis()).unwrap_or(0));
    }

    /// Adds the sessions with the other groups of a cluster.
    pub(super) fn add_groups(&mut self, sessions: Sessions) -> io::Result<()> {
        watch(&self.epoll, &sessions, TO_GROUPS)?;
        self.to_groups = Some(sessions);
        Ok(())
    }

    /// Starts so many I/O threads. The bytes that wait for them count against `room`.
    ///
    /// # Errors
    /// The system refuses a thread or a descriptor.
    pub fn start_threads(&mut self, count: usize, room: Arc<Room>) -> io::Result<()> {
        self.threads = (count > 0)
            .then(|| Threads::start(count, room))
            .transpose()?;
        Ok(())
    }

    /// Whether the load is so heavy that connections use the I/O threads.
    #[must_use]
    pub fn uses_threads(&self) -> bool {
        self.threads.as_ref().is_some_and(Threads::are_active)
    }

    /// The metrics of the port's certificate and threads, if there is a port.
    #[must_use]
    pub fn metrics(&self) -> Vec<Metric> {
        if self.listener.is_none() {
            return Vec::new();
        }
        let threads = self.threads.as_ref();
        vec![
            (
                "redis_certificate_expiry_seconds",
                "When the certificate in use expires, in seconds since 1970; 0 without TLS.",
                self.tls.as_ref().map_or(0, |tls| tls.expiry()),
            ),
            (
                "redis_io_threads",
                "The number of I/O threads.",
                threads.map_or(0, |threads| threads.count() as u64),
            ),
            (
                "redis_threaded_reads_total",
                "Times that an I/O thread has found input of a client.",
                threads.map_or(0, |threads| threads.reads),
            ),
            (
                "redis_threaded_writes_total",
                "Writes to clients that were left to an I/O thread.",
                threads.map_or(0, |threads| threads.writes),
            ),
        ]
    }

    /// Takes the epoll's events.
    pub fn wait(&mut self) {
        let mut events = std::mem::take(&mut self.events.0);
        events.clear();
        let spare = rustix::buffer::spare_capacity(&mut events);
        // After an error the descriptor is still readable, so the replica calls again.
        let _ = epoll::wait(&self.epoll, spare, Some(&Timespec::default()));
        for Event { flags, data, .. } in events.iter().copied() {
            match data.u64() {
                LISTENER => self.accept(false),
                SENTINEL => self.accept(true),
                DATAGRAMS => self.has_datagrams = true,
                TO_REPLICAS => self.to_replicas.1 = true,
                TO_GROUPS => self.to_groups.iter_mut().for_each(Sessions::on_readable),
                id => self.on_changed(id, flags),
            }
        }
        self.events.0 = events;
    }

    /// Adds later connections to the replica's epoll, each with its number plus `base`. The I/O threads need that epoll.
    ///
    /// # Errors
    /// It can't watch them.
    pub fn share_epoll(&mut self, epoll: OwnedFd, base: u64) -> io::Result<()> {
        if let Some(threads) = &self.threads {
            threads.report_to(OwnEpoll(&epoll, base))?;
        }
        self.shared = Some((epoll, base));
        Ok(())
    }

    /// Takes a connection's event.
    pub fn on_changed(&mut self, id: u64, flags: EventFlags) {
        if let (THREADS, Some(threads)) = (id, &mut self.threads) {
            let has_input = Readiness::Changed {
                readable: true,
                writable: false,
                hung_up: false,
            };
            return (self.ready).extend(threads.take_readable().map(|id| (id, has_input)));
        }
        let changed = Readiness::Changed {
            readable: flags.contains(EventFlags::IN),
            writable: flags.contains(EventFlags::OUT),
            hung_up: flags.intersects(EventFlags::RDHUP | EventFlags::HUP | EventFlags::ERR),
        };
        self.holds(id);
        self.ready.push_back((id, changed));
    }

    fn accept(&mut self, is_sentinel: bool) {
        for _ in 0..ACCEPTED {
            let listener = if is_sentinel {
                &self.sentinel
            } else {
                &self.listener
            };
            let accepted = match listener {
                None => return,
                Some(Listener::Plain(listener)) => {
                    listener.accept().map(|(stream, _)| (stream, None))
                }
                Some(Listener::Encrypted(handshakes)) => {
                    handshakes.next().map(|(stream, tls)| (stream, Some(tls)))
                }
            };
            match accepted.and_then(|(stream, tls)| self.open(stream, tls, is_sentinel)) {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(error) => tracing::debug!("a client can't connect: {error}"),
            }
        }
    }

    fn open(
        &mut self,
        stream: TcpStream,
        tls: Option<Session>,
        is_sentinel: bool,
    ) -> io::Result<()> {
        let addresses = [stream.peer_addr()?, stream.local_addr()?];
        // A listener at `[::]` reports an IPv4 address as `::ffff:10.0.0.1`.
        let addresses = addresses.map(|mut address| {
            address.set_ip(address.ip().to_canonical());
            address
        });
        stream.set_nonblocking(true)?;
        stream.set_nodelay(true)?;
        // As in Redis: a blocked client whose machine has failed is noticed after ten minutes.
        sockopt::set_socket_keepalive(&stream, true)?;
        sockopt::set_tcp_keepidle(&stream, std::time::Duration::from_secs(300))?;
        sockopt::set_tcp_keepcnt(&stream, 4)?;
        let id = self.last_id + 1;
        let stream = Stream::new(stream, tls);
        let (epoll, base) = (self.shared.as_ref()).map_or((&self.epoll, 0), |it| (&it.0, it.1));
        OwnEpoll(epoll, base).add(id, &stream)?;
        self.last_id = id;
        self.streams.insert(id, (Holder::Own(stream), u64::MAX));
        let opened = match is_sentinel {
            true => Readiness::OpenedSentinel(addresses),
            false => Readiness::Opened(addresses),
        };
        self.ready.push_back((id, opened));
        Ok(())
    }

    fn holder(&mut self, id: u64) -> io::Result<&mut Holder> {
        Ok(&mut self.streams.get_mut(&id).ok_or(ErrorKind::NotConnected)?.0)
    }

    /// Gives a connection to the I/O threads, or takes it back, as the load calls for.
    fn follow_load(&mut self, id: u64) {
        if let (Some(threads), Some((epoll, base))) = (&mut self.threads, &self.shared)
            && let Some((holder, last_window)) = self.streams.get_mut(&id)
            && threads.should_move(holder, last_window)
            && let Some((holder, last_window)) = self.streams.remove(&id)
        {
            let holder = threads.move_over(id, holder, OwnEpoll(epoll, *base));
            self.streams.insert(id, (holder, last_window));
        }
    }
}

impl Transport for Sockets {
    fn next_ready(&mut self) -> Option<(u64, Readiness)> {
        self.ready.pop_front()
    }

    fn read(&mut self, id: u64, buffer: &mut [u8]) -> io::Result<(usize, bool)> {
        match self.holder(id)? {
            Holder::Own(stream) => stream.read(buffer),
            Holder::Shared(shared) => shared.read(buffer),
        }
    }

    fn append(&mut self, id: u64, input: &mut Vec<u8>) -> io::Result<(usize, bool)> {
        match self.holder(id)? {
            Holder::Own(stream) => stream.append(input),
            Holder::Shared(shared) => shared.append(input),
        }
    }

    fn write(&mut self, id: u64, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(id, &[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, id: u64, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.follow_load(id);
        let (length, needs_thread) = match self.holder(id)? {
            Holder::Own(stream) => return stream.write(slices),
            Holder::Shared(shared) => shared.write(slices)?,
        };
        if needs_thread && let Some(threads) = &mut self.threads {
            threads.write(id);
        }
        Ok(length)
    }

    fn end_batch(&mut self, now: Time) {
        if let Some(threads) = &mut self.threads {
            threads.end_batch(now);
        }
    }

    fn holds(&mut self, id: u64) -> bool {
        (self.tls.is_some() || self.threads.is_some())
            && self.holder(id).is_ok_and(|holder| match holder {
                Holder::Own(stream) => stream.holds(),
                Holder::Shared(shared) => shared.holds(),
            })
    }

    fn shut_down(&mut self, id: u64) {
        match self.holder(id) {
            Ok(Holder::Own(stream)) => stream.shut_down(),
            Ok(Holder::Shared(shared)) => shared.with_stream(Stream::shut_down),
            Err(_) => {}
        }
    }

    fn stop_listening(&mut self) {
        for listener in [self.listener.take(), self.sentinel.take()]
            .iter()
            .flatten()
        {
            // The thread of the handshakes may keep the descriptor open for a moment.
            let _ = epoll::delete(&self.epoll, listener);
        }
    }

    fn close(&mut self, id: u64) {
        match self.streams.remove(&id) {
            Some((Holder::Own(stream), _)) => stream.close(),
            Some((Holder::Shared(shared), _)) => {
                shared.close();
                self.threads
                    .iter_mut()
                    .for_each(|threads| threads.forget(id));
            }
            None => {}
        }
    }

    fn send_to(&mut self, to: SocketAddr, datagram: &[u8]) -> io::Result<()> {
        self.datagrams.send_to(datagram, to).map(drop)
    }

    fn receive_from(&mut self, buffer: &mut [u8]) -> Option<(usize, SocketAddr)> {
        let received = self
            .has_datagrams
            .then(|| self.datagrams.recv_from(buffer).ok())
            .flatten();
        self.has_datagrams = received.is_some();
        received
    }

    fn tcp(&mut self) -> Option<(&mut Tcp, &mut bool)> {
        Some((&mut self.to_replicas.0, &mut self.to_replicas.1))
    }

    fn groups(&mut self) -> Option<&mut dyn Groups> {
        Some(self.to_groups.as_mut()?)
    }
}

impl AsFd for Sockets {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.epoll.as_fd()
    }
}

impl AsFd for Listener {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            Listener::Plain(listener) => listener.as_fd(),
            Listener::Encrypted(handshakes) => handshakes.as_fd(),
        }
    }
}

/// Has `epoll` report under this name while `source` is readable.
fn watch(epoll: &OwnedFd, source: impl AsFd, name: u64) -> rustix::io::Result<()> {
    epoll::add(epoll, source, EventData::new_u64(name), EventFlags::IN)
}

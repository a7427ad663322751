//! A blocking socket for tools that ask replicas a question and wait for the answer. Messages that
//! are longer than a packet are sent and received in parts, or on streams.

use std::collections::hash_map::RandomState;
use std::collections::{HashMap, VecDeque};
use std::hash::BuildHasher;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::os::fd::AsFd;
use std::time::{Duration, Instant};

use electrode_parts::Parts;
use electrode_transport::Endpoint;
use electrode_vr::{MAX_REPLICAS, Time};
use electrode_wire::{
    CLIENT, ClientKey, Cookie, Key, Question, ReplyView, decode_challenge, open_reply, peek,
    put_cookie,
};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::net::sockopt::{
    Ipv4PathMtuDiscovery, Ipv6PathMtuDiscovery, set_ip_mtu_discover, set_ipv6_mtu_discover,
    set_socket_recv_buffer_size, set_socket_recv_buffer_size_force,
};
use rustix::net::{RecvFlags, recvfrom};

use crate::tcp::Tcp;
use crate::unbatched::Unbatched;

/// Bytes of the receive buffer: the largest UDP datagram fits.
const BUFFER_BYTES: usize = 1 << 16;
/// Bytes that may wait in the kernel.
const QUEUE_BYTES: usize = 4 << 20;
/// The shortest wait.
const LEAST: Duration = Duration::from_micros(50);

/// A socket, and the messages that it sends or receives in parts.
#[derive(Debug)]
pub struct Datagrams {
    socket: UdpSocket,
    tcp: Tcp,
    endpoint: Endpoint,
    /// Messages that the caller hasn't had yet.
    arrived: VecDeque<(Vec<u8>, SocketAddr)>,
    /// The last cookie from each replica, and the last question to it, which is sent again when a
    /// new cookie arrives.
    asked: HashMap<SocketAddr, (Cookie, Vec<u8>)>,
    began: Instant,
    buffer: Vec<u8>,
    /// The key of the questions, if they have one.
    key: Option<ClientKey>,
}

/// Makes a socket's datagrams leave with "don't fragment" set; `ipv6` is its family. The kernel's
/// path MTU isn't used, since anybody can forge the messages that it relies on.
///
/// # Errors
/// The kernel refuses the option.
pub fn never_fragment(socket: impl AsFd, ipv6: bool) -> io::Result<()> {
    if ipv6 {
        set_ipv6_mtu_discover(socket, Ipv6PathMtuDiscovery::PROBE)?;
    } else {
        set_ip_mtu_discover(socket, Ipv4PathMtuDiscovery::PROBE)?;
    }
    Ok(())
}

/// The address to bind for sending to this peer, which leaves the choice of the source to the kernel.
#[must_use]
pub fn any_source(peer: SocketAddr) -> SocketAddr {
    match peer {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    }
}

/// Whether the kernel refused a datagram as too long for its interface.
#[must_use]
pub fn is_too_long(error: &io::Error) -> bool {
    error.raw_os_error() == Some(Errno::MSGSIZE.raw_os_error())
}

/// The parts of a client's messages, with random ids.
#[must_use]
pub fn parts_of_client() -> Parts {
    let entropy = [0_u8, 1].map(|number| RandomState::new().hash_one(number));
    Parts::new(CLIENT, Key::UNKEYED, entropy)
}

impl Datagrams {
    /// A socket for replicas with the same address family as `peer`.
    ///
    /// # Errors
    /// The kernel gives no socket.
    pub fn towards(peer: SocketAddr) -> io::Result<Datagrams> {
        Datagrams::at(any_source(peer))
    }

    /// A socket at a free port of this address's host.
    pub(crate) fn at(mut source: SocketAddr) -> io::Result<Datagrams> {
        source.set_port(0);
        let socket = UdpSocket::bind(source)?;
        never_fragment(&socket, source.is_ipv6())?;
        // The parts of a long answer come all at once. Without the privilege it is the system's limit.
        let _ = set_socket_recv_buffer_size_force(&socket, QUEUE_BYTES)
            .or_else(|_| set_socket_recv_buffer_size(&socket, QUEUE_BYTES));
        Ok(Datagrams {
            socket,
            tcp: Tcp::new()?,
            endpoint: Endpoint::new(parts_of_client()),
            arrived: VecDeque::new(),
            asked: HashMap::new(),
            began: Instant::now(),
            buffer: vec![0; BUFFER_BYTES],
            key: None,
        })
    }

    /// The same socket, for requests with this key.
    pub(crate) fn with_key(mut self, key: Option<ClientKey>) -> Datagrams {
        self.endpoint.set_key(key.as_ref());
        Datagrams { key, ..self }
    }

    /// The same socket, whose status requests show that their sender has this key.
    #[must_use]
    pub fn with_status_key(self, key: Option<ClientKey>) -> Datagrams {
        Datagrams { key, ..self }
    }

    pub(crate) fn key(&self) -> Option<&ClientKey> {
        self.key.as_ref()
    }

    pub(crate) fn encrypts(&self) -> bool {
        self.key.as_ref().is_some_and(ClientKey::encrypts)
    }

    /// Reads a message as the reply to such a request. `buffer` takes its cleartext.
    pub(crate) fn reply<'a>(
        &self,
        message: &'a [u8],
        buffer: &'a mut Vec<u8>,
    ) -> Option<ReplyView<'a>> {
        open_reply(self.key.as_ref(), message, buffer).ok()
    }

    /// Sends an encoded question with the replica's last cookie. If the replica answers with a new
    /// cookie, the question is sent again automatically, unless another one has been sent
    /// meanwhile.
    ///
    /// # Errors
    /// The kernel refuses the datagram.
    pub fn send_to(&mut self, message: &[u8], to: SocketAddr) -> io::Result<()> {
        if !self.asked.contains_key(&to) && self.asked.len() >= MAX_REPLICAS {
            self.asked.clear();
        }
        let (cookie, last) = self.asked.entry(to).or_default();
        last.clear();
        last.extend_from_slice(message);
        put_cookie(last, *cookie);
        let message = last.clone();
        self.send_with_key(message, to)
    }

    fn send_with_key(&mut self, mut message: Vec<u8>, to: SocketAddr) -> io::Result<()> {
        if let Some(key) = &self.key {
            key.protect(&mut message);
        }
        self.flush(Some((to, &message)))
    }

    /// Sends this message, and all that is due.
    fn flush(&mut self, message: Option<(SocketAddr, &[u8])>) -> io::Result<()> {
        let now = self.now();
        let mut wire = Unbatched::new(|to, datagram, refusals| {
            refusals.note(to, datagram, self.socket.send_to(datagram, to));
        });
        if let Some((to, message)) = message {
            self.endpoint.send(now, to, message, &mut wire);
        }
        self.endpoint.flush_all(now, &mut wire, &mut self.tcp);
        wire.1.failed.pop().map_or(Ok(()), |(_, error)| Err(error))
    }

    /// Whether this replica's long answers come on a stream.
    pub(crate) fn has_stream_from(&self, replica: SocketAddr) -> bool {
        self.endpoint.has_stream_from(replica)
    }

    /// The next message and its source; None if there is none until then.
    ///
    /// # Errors
    /// The kernel refuses the time-out.
    pub fn receive(&mut self, until: Instant) -> io::Result<Option<(Vec<u8>, SocketAddr)>> {
        loop {
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Ok(None);
            }
            let Some((message, source)) = self.arrived.pop_front() else {
                // If a part can't be sent now, its receiver asks for it again.
                let _ = self.flush(None);
                let (now, due) = (self.now(), self.endpoint.deadline());
                let due = due.map(|due| Duration::from_nanos(due.0.saturating_sub(now.0)));
                self.wait(due.map_or(left, |due| left.min(due)))?;
                continue;
            };
            match decode_challenge(&message) {
                Ok((_, question, cookie)) => self.on_challenge(source, question, cookie),
                Err(_) => return Ok(Some((message, source))),
            }
        }
    }

    /// Waits at most so long for a datagram or a stream, and takes what has come.
    fn wait(&mut self, most: Duration) -> io::Result<()> {
        let timeout = Timespec::try_from(most.max(LEAST)).map_err(io::Error::other)?;
        let mut ready = [self.socket.as_fd(), self.tcp.as_fd()]
            .map(|fd| PollFd::from_borrowed_fd(fd, PollFlags::IN));
        match poll(&mut ready, Some(&timeout)) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(errno) => return Err(errno.into()),
        }
        let [has_datagram, has_events] = ready.map(|fd| !fd.revents().is_empty());
        let (now, arrived) = (self.now(), &mut self.arrived);
        // An error is the fate of an earlier datagram.
        if has_datagram
            && let Ok((length, _, Some(source))) =
                recvfrom(&self.socket, &mut self.buffer[..], RecvFlags::DONTWAIT)
            && let Ok(source) = SocketAddr::try_from(source)
        {
            let take = |message: &[u8]| arrived.push_back((message.to_vec(), source));
            self.endpoint
                .on_datagram(now, source, &self.buffer[..length], take);
        }
        if has_events {
            let take = |source, message: &[u8]| arrived.push_back((message.to_vec(), source));
            self.endpoint
                .on_events(now, &self.tcp.events(), &mut self.tcp, take);
        }
        Ok(())
    }

    /// Stores the new cookie, and sends the question again that the replica didn't read.
    fn on_challenge(&mut self, from: SocketAddr, question: Question, cookie: Cookie) {
        let Some((known, last)) = self.asked.get_mut(&from) else {
            return;
        };
        if peek(last).is_ok_and(|header| Question::from(header) == question) {
            *known = cookie;
            put_cookie(last, cookie);
            let message = last.clone();
            // If it can't be sent, the caller asks again after its time-out.
            let _ = self.send_with_key(message, from);
        }
    }

    fn now(&self) -> Time {
        Time(u64::try_from(self.began.elapsed().as_nanos()).unwrap_or(u64::MAX))
    }
}

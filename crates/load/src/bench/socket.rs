//! The socket that all clients share. It works in batches: one system call receives or sends many
//! datagrams, with buffers that are reused.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4, SocketAddrV6, UdpSocket};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::sync::Arc;
use std::time::Duration;

use electrode_client::datagrams::never_fragment;
use electrode_client::train::send_train;
use electrode_transport::{TooLong, Wire};
use electrode_wire::pack::{is_train, join};
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, ppoll};
use nix::sys::prctl::set_timerslack;
use nix::sys::socket::{
    MsgFlags, MultiHeaders, SockaddrStorage, recvmmsg, sendmmsg, setsockopt, sockopt,
};

/// Datagrams in one system call.
const BATCH: usize = 32;

/// The longest that [`Receiver::receive`] waits.
pub(super) const PATIENCE: Duration = Duration::from_millis(10);

/// The size of the socket's buffer in each direction, in bytes. The system may allow less.
const SOCKET_BYTES: usize = 4 << 20;

/// The receiving half.
pub(super) struct Receiver {
    socket: Arc<UdpSocket>,
    headers: MultiHeaders<SockaddrStorage>,
    bytes: Vec<u8>,
    /// The size of one datagram's buffer.
    slot: usize,
    received: [(usize, Option<SocketAddr>); BATCH],
    /// Whether to end each wait at its exact time.
    exact: bool,
}

/// The sending half.
pub(super) struct Sender {
    socket: Arc<UdpSocket>,
    replicas: Vec<SockaddrStorage>,
    headers: MultiHeaders<SockaddrStorage>,
    datagrams: [Vec<u8>; BATCH],
    to: [Option<SockaddrStorage>; BATCH],
    waiting: usize,
    /// The messages in the datagrams that wait. They are counted, and not the datagrams, so that the
    /// primary works on one batch while the next is made.
    messages: usize,
    /// Datagrams that the system has refused as too long for the interface, since the last call of
    /// [`Wire::flush`].
    too_long: TooLong,
}

/// Opens a socket for these replicas. `slot` is the length of the longest reply.
pub(super) fn open(replicas: &[SocketAddr], slot: usize) -> io::Result<(Receiver, Sender)> {
    let local: SocketAddr = match replicas.iter().find(|address| address.port() != 0) {
        Some(SocketAddr::V6(_)) => (Ipv6Addr::UNSPECIFIED, 0).into(),
        _ => (Ipv4Addr::UNSPECIFIED, 0).into(),
    };
    let socket = Arc::new(UdpSocket::bind(local)?);
    never_fragment(&socket, local.is_ipv6())?;
    socket.set_read_timeout(Some(PATIENCE))?;
    setsockopt(&socket, sockopt::RcvBuf, &SOCKET_BYTES)?;
    setsockopt(&socket, sockopt::SndBuf, &SOCKET_BYTES)?;
    let receiver = Receiver {
        socket: socket.clone(),
        headers: MultiHeaders::preallocate(BATCH, None),
        bytes: vec![0; slot * BATCH],
        slot,
        received: [(0, None); BATCH],
        exact: false,
    };
    let sender = Sender {
        socket,
        replicas: replicas
            .iter()
            .map(|address| SockaddrStorage::from(*address))
            .collect(),
        headers: MultiHeaders::preallocate(BATCH, None),
        datagrams: [const { Vec::new() }; BATCH],
        to: [None; BATCH],
        waiting: 0,
        messages: 0,
        too_long: Vec::new(),
    };
    Ok((receiver, sender))
}

impl Receiver {
    /// From now on, waits end at their exact times, so that requests can be sent when they are due.
    pub(super) fn wait_exactly(&mut self) -> io::Result<()> {
        // By default, the kernel may be 50 us late, to end several waits together.
        set_timerslack(1)?;
        self.exact = true;
        Ok(())
    }

    /// Waits for a datagram, for [`PATIENCE`] or `due` at most, and takes all others that are
    /// there, up to one batch. Returns their number. If nothing is due, it waits in the receiving
    /// call itself, which saves another call and its wake-up for each answer. That call's time-out
    /// may be late by some milliseconds, since it counts the kernel's ticks. The wait also ends when `streams`
    /// is readable.
    pub(super) fn receive(
        &mut self,
        due: Option<Duration>,
        streams: Option<BorrowedFd<'_>>,
    ) -> io::Result<usize> {
        let patience = due.map_or(PATIENCE, |due| due.min(PATIENCE));
        if self.exact || patience < PATIENCE || streams.is_some() {
            let socket = self.socket.as_fd();
            let mut sockets =
                [socket, streams.unwrap_or(socket)].map(|fd| PollFd::new(fd, PollFlags::POLLIN));
            let count = 1 + usize::from(streams.is_some());
            match ppoll(&mut sockets[..count], Some(patience.into()), None) {
                Ok(_) if sockets[0].any() == Some(true) => {}
                Ok(_) | Err(Errno::EINTR) => return Ok(0),
                Err(error) => return Err(error.into()),
            }
        }
        let mut slots = self.bytes.chunks_exact_mut(self.slot);
        let mut slices: [[IoSliceMut<'_>; 1]; BATCH] =
            std::array::from_fn(|_| [IoSliceMut::new(slots.next().unwrap_or_default())]);
        let fd = self.socket.as_raw_fd();
        match recvmmsg(
            fd,
            &mut self.headers,
            slices.iter_mut(),
            MsgFlags::MSG_WAITFORONE,
            None,
        ) {
            Ok(messages) => {
                let mut count = 0;
                for (message, received) in messages.zip(&mut self.received) {
                    *received = (message.bytes, message.address.as_ref().and_then(address));
                    count += 1;
                }
                Ok(count)
            }
            Err(Errno::EAGAIN | Errno::EINTR) => Ok(0),
            Err(error) => Err(error.into()),
        }
    }

    /// A datagram of the last batch, and its sender.
    pub(super) fn datagram(&self, index: usize) -> (Option<SocketAddr>, &[u8]) {
        let (length, from) = self.received[index];
        (
            from,
            &self.bytes[index * self.slot..][..length.min(self.slot)],
        )
    }
}

impl Sender {
    /// Adds a datagram to the batch, which is sent when it is full or at [`Sender::flush`].
    pub(super) fn push(&mut self, replica: usize, write: impl FnOnce(&mut Vec<u8>)) {
        if self.messages == BATCH {
            self.flush();
        }
        self.messages += 1;
        write(&mut self.datagrams[self.waiting]);
        self.to[self.waiting] = Some(self.replicas[replica]);
        self.waiting += 1;
    }

    /// Puts the last two datagrams into one if they go to the same replica and may be in a pack.
    pub(super) fn pack(&mut self) {
        let (before, last) = self.datagrams.split_at_mut(self.waiting - 1);
        if let Some(before) = before.last_mut()
            && self.to[self.waiting - 2] == self.to[self.waiting - 1]
            && join(before, &last[0])
        {
            self.waiting -= 1;
        }
    }

    /// Sends the batch. Datagrams that the system refuses are lost, as they might be on any
    /// network. The sessions send them again.
    pub(super) fn flush(&mut self) {
        let slices: [[IoSlice<'_>; 1]; BATCH] =
            std::array::from_fn(|index| [IoSlice::new(&self.datagrams[index])]);
        let mut first = 0;
        while first < self.waiting {
            let (datagram, to) = (&self.datagrams[first], self.to[first]);
            let mut note = |datagram: &[u8], sent| {
                if sent == Err(Errno::EMSGSIZE) {
                    let to = to.as_ref().and_then(address);
                    self.too_long.extend(to.map(|to| (to, datagram.to_vec())));
                }
            };
            let rest = self.datagrams[first..self.waiting].iter();
            let range = first..first + rest.take_while(|it| !is_train(it)).count();
            if range.is_empty() {
                send_train(&self.socket, to.as_ref(), datagram, note);
                first += 1;
                continue;
            }
            let sent = sendmmsg(
                self.socket.as_raw_fd(),
                &mut self.headers,
                &slices[range.clone()],
                &self.to[range],
                [],
                MsgFlags::MSG_DONTWAIT,
            );
            first += match sent {
                Ok(sent) => sent.count().max(1),
                Err(Errno::EINTR) => 0,
                // The first datagram can't be sent, but the others may be.
                Err(errno) => {
                    note(datagram, Err(errno));
                    1
                }
            };
        }
        (self.waiting, self.messages) = (0, 0);
    }
}

impl Wire for Sender {
    fn put(&mut self, to: SocketAddr, datagram: &[u8]) {
        let to = SockaddrStorage::from(to);
        if let Some(replica) = self.replicas.iter().position(|it| *it == to) {
            self.push(replica, |out| datagram.clone_into(out));
        }
    }

    fn flush(&mut self) -> TooLong {
        Sender::flush(self);
        std::mem::take(&mut self.too_long)
    }
}

fn address(storage: &SockaddrStorage) -> Option<SocketAddr> {
    let v4 = storage
        .as_sockaddr_in()
        .map(|v4| SocketAddr::V4(SocketAddrV4::from(*v4)));
    v4.or_else(|| {
        storage
            .as_sockaddr_in6()
            .map(|v6| SocketAddr::V6(SocketAddrV6::from(*v6)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_arrive_whole_and_in_order() {
        for local in ["127.0.0.1:0", "[::1]:0"] {
            let peer = UdpSocket::bind(local).unwrap();
            let address = peer.local_addr().unwrap();
            let (mut receiver, mut sender) = open(&[address], 100).unwrap();
            let count = BATCH + 5;
            for number in 0..count {
                sender.push(0, |datagram| {
                    datagram.clear();
                    datagram.extend_from_slice(&[number as u8; 40]);
                });
            }
            sender.flush();
            let mut buffer = [0; 100];
            for number in 0..count {
                let (length, from) = peer.recv_from(&mut buffer).unwrap();
                assert_eq!(&buffer[..length], [number as u8; 40]);
                peer.send_to(&buffer[..number], from).unwrap();
            }
            let mut seen = 0;
            while seen < count {
                let received = receiver.receive(None, None).unwrap();
                assert!(received > 0, "{seen} of {count} have come");
                for index in 0..received {
                    assert_eq!(
                        receiver.datagram(index),
                        (Some(address), &vec![seen as u8; seen][..])
                    );
                    seen += 1;
                }
            }
            assert_eq!(receiver.receive(None, None).unwrap(), 0);
        }
    }
}

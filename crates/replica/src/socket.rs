//! The replica's one UDP socket: datagrams in and out by the batch, without allocating for each.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::{SocketAddr, SocketAddrV4, SocketAddrV6, UdpSocket};
use std::ops::Range;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};

use electrode_client::datagrams::never_fragment;
use electrode_client::train::send_train;
use electrode_driver::BATCH;
use electrode_wire::pack::{is_train, join, may_join, unpack};
use nix::errno::Errno;
use nix::sys::socket::{MsgFlags, MultiHeaders, SockaddrStorage, recvmmsg, sendmmsg};
use rustix::net::sockopt;

use crate::calls::counted;

/// Room for the longest datagram. Pages that no datagram reaches are never touched.
const BUFFER_BYTES: usize = 1 << 16;

/// After a short batch, only so many buffers are offered at first: each takes work to set up.
const FEW: usize = 16;

/// How many bytes the kernel is asked to queue: a burst of requests has to wait there while one
/// turn of the loop lasts.
const QUEUE_BYTES: usize = 4 << 20;

/// How many of the datagrams that wait are looked at for one to the same receiver.
const LOOK: usize = 8;

/// The socket, its receive buffers and its outbox.
pub(crate) struct Socket {
    socket: UdpSocket,
    receive: MultiHeaders<SockaddrStorage>,
    buffers: Box<[u8]>,
    /// The length and the source of each datagram of the last batch.
    datagrams: Vec<(usize, Option<SocketAddr>)>,
    /// The messages of the last batch: where they lie in the buffers, and their sources.
    received: Vec<(Range<usize>, Option<SocketAddr>)>,
    send: MultiHeaders<SockaddrStorage>,
    /// Encoded messages; the first `composed` are in use.
    messages: Vec<Vec<u8>>,
    composed: usize,
    /// For each address, in order, the index of its message.
    outbox: Vec<usize>,
    addresses: Vec<Option<SockaddrStorage>>,
    /// Datagrams that the system refused since the last flush as too long for the interface, with
    /// their receivers.
    too_long: Vec<(SocketAddr, Vec<u8>)>,
    /// Totals so far.
    pub(crate) counts: SocketCounts,
}

/// Totals since the start.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SocketCounts {
    pub(crate) packets_in: u64,
    pub(crate) packets_out: u64,
    /// Datagrams that the kernel refused to send at that moment.
    pub(crate) send_full: u64,
    /// Datagrams that the kernel refused to send to that address.
    pub(crate) send_failed: u64,
}

impl SocketCounts {
    /// Counts the outcome of a datagram. It goes to `too_long` if it may leave in parts.
    fn note(
        &mut self,
        too_long: &mut Vec<(SocketAddr, Vec<u8>)>,
        to: Option<SockaddrStorage>,
        datagram: &[u8],
        sent: Result<(), Errno>,
    ) {
        match (sent, to.and_then(address)) {
            (Ok(()), _) => self.packets_out += 1,
            // The protocol tolerates loss, and waiting here would stop heartbeats, too.
            (Err(Errno::EAGAIN | Errno::ENOBUFS), _) => self.send_full += 1,
            (Err(Errno::EMSGSIZE), Some(to)) => too_long.push((to, datagram.to_vec())),
            (Err(errno), to) => {
                tracing::debug!("sending to {to:?}: {errno}");
                self.send_failed += 1;
            }
        }
    }
}

impl Socket {
    /// Binds `address`.
    pub(crate) fn bind(address: SocketAddr) -> io::Result<Socket> {
        let socket = UdpSocket::bind(address)?;
        never_fragment(&socket, address.is_ipv6())?;
        // Large queues help but aren't needed, so a refusal by the system's limits is no error.
        let _ = sockopt::set_socket_recv_buffer_size_force(&socket, QUEUE_BYTES)
            .or_else(|_| sockopt::set_socket_recv_buffer_size(&socket, QUEUE_BYTES));
        let _ = sockopt::set_socket_send_buffer_size(&socket, QUEUE_BYTES);
        Ok(Socket {
            socket,
            receive: MultiHeaders::preallocate(BATCH, None),
            buffers: vec![0; BATCH * BUFFER_BYTES].into_boxed_slice(),
            datagrams: Vec::with_capacity(BATCH),
            received: Vec::with_capacity(BATCH),
            send: MultiHeaders::preallocate(BATCH, None),
            messages: vec![Vec::new(); BATCH],
            composed: 0,
            outbox: Vec::with_capacity(BATCH),
            addresses: Vec::with_capacity(BATCH),
            too_long: Vec::new(),
            counts: SocketCounts::default(),
        })
    }

    /// Receives the waiting datagrams, up to [`BATCH`], and returns how many messages they have.
    /// Fewer than [`BATCH`] means that no more are there.
    pub(crate) fn receive(&mut self) -> Result<usize, Errno> {
        let was_quiet = self.datagrams.len() <= FEW / 2;
        self.datagrams.clear();
        if !was_quiet {
            self.receive_up_to::<BATCH>()?;
        } else if self.receive_up_to::<FEW>()? == FEW {
            self.receive_up_to::<{ BATCH - FEW }>()?;
        }
        let Socket {
            buffers,
            datagrams,
            received,
            ..
        } = self;
        received.clear();
        for (index, (length, source)) in datagrams.iter().enumerate() {
            let begin = index * BUFFER_BYTES;
            let (datagram, spare) = buffers[begin..].split_at_mut(*length);
            let (before, mut used) = (received.len(), 0);
            // The first message stays where it is. The others go behind the pack, which is short.
            unpack(datagram, |message| {
                let mut at = begin;
                if received.len() > before {
                    spare[used..][..message.len()].copy_from_slice(message);
                    at += length + used;
                    used += message.len();
                }
                received.push((at..at + message.len(), *source));
            });
        }
        self.counts.packets_in += datagrams.len() as u64;
        Ok(self.received.len())
    }

    /// Receives at most `N` more datagrams by one system call. Returns how many the batch has.
    fn receive_up_to<const N: usize>(&mut self) -> Result<usize, Errno> {
        let free = &mut self.buffers[self.datagrams.len() * BUFFER_BYTES..];
        let mut chunks = free.as_chunks_mut::<BUFFER_BYTES>().0.iter_mut();
        let mut slices: [[IoSliceMut<'_>; 1]; N] = std::array::from_fn(|_| {
            [IoSliceMut::new(
                chunks.next().expect("there are BATCH buffers"),
            )]
        });
        let (fd, headers) = (self.socket.as_raw_fd(), &mut self.receive);
        match counted(|| recvmmsg(fd, headers, slices.iter_mut(), MsgFlags::MSG_DONTWAIT, None)) {
            Ok(results) => {
                let datagrams = results.map(|it| (it.bytes, it.address.and_then(address)));
                self.datagrams.extend(datagrams);
            }
            // No errors of the socket: nothing is there, a signal came, or an earlier datagram
            // reached a closed port.
            Err(Errno::EAGAIN | Errno::EINTR | Errno::ECONNREFUSED) => {}
            Err(errno) => return Err(errno),
        }
        Ok(self.datagrams.len())
    }

    /// The `index`-th message of the last batch, and its source.
    pub(crate) fn message(&self, index: usize) -> (&[u8], Option<SocketAddr>) {
        let (at, source) = &self.received[index];
        (&self.buffers[at.clone()], *source)
    }

    /// Takes a message that is to be sent. [`Socket::send_to`] then names the receivers.
    pub(crate) fn compose(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        if self.composed == BATCH {
            self.flush();
        }
        write(&mut self.messages[self.composed]);
        self.composed += 1;
    }

    /// The message that was composed last.
    pub(crate) fn composed(&self) -> &[u8] {
        &self.messages[self.composed - 1]
    }

    /// Takes back the message that was composed last, which has no receiver yet, in exchange for a
    /// buffer.
    pub(crate) fn retract(&mut self, into: &mut Vec<u8>) {
        self.composed -= 1;
        std::mem::swap(into, &mut self.messages[self.composed]);
    }

    /// The datagrams that the system refused at the last flush as too long, with their receivers.
    pub(crate) fn take_too_long(&mut self) -> Vec<(SocketAddr, Vec<u8>)> {
        std::mem::take(&mut self.too_long)
    }

    /// Adds the message that was composed last to a datagram that waits for the same receiver, if both
    /// may be in a pack. Returns whether it did.
    pub(crate) fn join(&mut self, to: &SockaddrStorage) -> bool {
        if !may_join(self.composed()) {
            return false;
        }
        let waiting = self.outbox.iter().zip(&self.addresses).rev().take(LOOK);
        let same = waiting.filter(|(_, address)| address.as_ref() == Some(to));
        let Some(datagram) = same.map(|(datagram, _)| *datagram).next() else {
            return false;
        };
        let (waiting, composed) = self.messages.split_at_mut(self.composed - 1);
        let datagram = waiting.get_mut(datagram);
        let joins = datagram.is_some_and(|datagram| join(datagram, &composed[0]));
        self.composed -= usize::from(joins);
        joins
    }

    /// Sends the message that was composed last; it leaves with [`Socket::flush`] at the latest.
    pub(crate) fn send_to(&mut self, to: SockaddrStorage) {
        if self.outbox.len() == BATCH {
            let last = self.composed - 1;
            self.flush();
            self.messages.swap(0, last);
            self.composed = 1;
        }
        self.outbox.push(self.composed - 1);
        self.addresses.push(Some(to));
    }

    /// Sends everything that is waiting, in order. Returns how many datagrams left.
    pub(crate) fn flush(&mut self) -> usize {
        if self.outbox.is_empty() {
            self.composed = 0;
            return 0;
        }
        let Socket {
            socket,
            send,
            messages,
            outbox,
            addresses,
            counts,
            too_long,
            ..
        } = self;
        let mut slices = [[IoSlice::new(&[])]; BATCH];
        for (slice, message) in slices.iter_mut().zip(outbox.iter()) {
            *slice = [IoSlice::new(&messages[*message])];
        }
        let before = counts.packets_out;
        let mut done = 0;
        while done < outbox.len() {
            let (first, to) = (&messages[outbox[done]], addresses[done]);
            let mut note = |datagram: &[u8], sent| counts.note(too_long, to, datagram, sent);
            let rest = outbox[done..].iter();
            let end = done + rest.take_while(|it| !is_train(&messages[**it])).count();
            if end == done {
                counted(|| send_train(&*socket, to.as_ref(), first, note));
                done += 1;
                continue;
            }
            let fd = socket.as_raw_fd();
            let waiting = (slices[done..end].iter(), &addresses[done..end]);
            match counted(|| sendmmsg(fd, send, waiting.0, waiting.1, [], MsgFlags::MSG_DONTWAIT)) {
                Ok(results) => {
                    let sent = results.count();
                    done += sent;
                    counts.packets_out += sent as u64;
                }
                Err(Errno::EINTR) => {}
                Err(errno) => {
                    note(first, Err(errno));
                    done += 1;
                }
            }
        }
        let left = (counts.packets_out - before) as usize;
        self.outbox.clear();
        self.addresses.clear();
        self.composed = 0;
        left
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

fn address(storage: SockaddrStorage) -> Option<SocketAddr> {
    let v4 = storage
        .as_sockaddr_in()
        .map(|address| SocketAddr::V4(SocketAddrV4::from(*address)));
    v4.or_else(|| {
        storage
            .as_sockaddr_in6()
            .map(|address| SocketAddr::V6(SocketAddrV6::from(*address)))
    })
}

#[cfg(test)]
mod tests {
    use electrode_vr::{GroupId, Token};
    use electrode_wire::{Cookie, Envelope, FLAG_PACKS, Question, encode_challenge};

    use super::*;

    fn pair(local: &str) -> (Socket, Socket, SockaddrStorage, SocketAddr) {
        let sender = Socket::bind(local.parse().unwrap()).unwrap();
        let receiver = Socket::bind(local.parse().unwrap()).unwrap();
        let to = receiver.socket.local_addr().unwrap();
        let from = sender.socket.local_addr().unwrap();
        (sender, receiver, to.into(), from)
    }

    #[test]
    fn datagrams_of_every_kind_of_length_arrive_in_order_from_their_source() {
        for local in ["127.0.0.1:0", "[::1]:0"] {
            let (mut sender, mut receiver, to, from) = pair(local);
            let lengths = [0, 1, 79, 80, 1472, 1473, 65507 - 20];
            for length in lengths {
                sender.compose(|message| {
                    message.clear();
                    message.resize(length, length as u8);
                });
                sender.send_to(to);
            }
            assert_eq!(sender.flush(), lengths.len());
            assert_eq!(receiver.receive(), Ok(lengths.len()));
            for (index, length) in lengths.into_iter().enumerate() {
                let (bytes, source) = receiver.message(index);
                assert_eq!((bytes.len(), source), (length, Some(from)));
                assert!(bytes.iter().all(|byte| *byte == length as u8));
            }
            assert_eq!(receiver.receive(), Ok(0));
        }
    }

    #[test]
    fn an_outbox_that_overflows_in_the_middle_of_a_message_keeps_order_and_content() {
        let (mut sender, mut receiver, to, _) = pair("127.0.0.1:0");
        for number in 0..30_u8 {
            sender.compose(|message| {
                message.clear();
                message.push(number);
            });
            for _ in 0..5 {
                sender.send_to(to);
            }
        }
        sender.flush();
        let mut seen = Vec::new();
        while receiver.receive().unwrap() > 0 {
            seen.extend((0..receiver.received.len()).map(|index| receiver.message(index).0[0]));
        }
        assert_eq!(
            seen,
            (0..30).flat_map(|number| [number; 5]).collect::<Vec<u8>>()
        );
    }

    #[test]
    fn answers_to_one_client_share_a_datagram_and_are_taken_apart_again() {
        let (mut sender, mut receiver, to, from) = pair("127.0.0.1:0");
        let (_, mut other, elsewhere, _) = pair("127.0.0.1:0");
        let envelope = Envelope {
            group: GroupId(1),
            epoch: 0,
            sender: 0,
            flags: FLAG_PACKS,
        };
        let mut sent = Vec::new();
        for (number, to) in [(1, to), (2, to), (3, elsewhere), (4, to)] {
            let mut answer = Vec::new();
            let question = Question::registration(Token(number));
            encode_challenge(&envelope, question, Cookie(1), &mut answer);
            sender.compose(|message| message.clone_from(&answer));
            if !sender.join(&to) {
                sender.send_to(to);
            }
            sent.push(answer);
        }
        assert_eq!(sender.flush(), 2);
        assert_eq!(receiver.receive(), Ok(3));
        for (index, answer) in [0, 1, 3].into_iter().enumerate() {
            assert_eq!(receiver.message(index), (&sent[answer][..], Some(from)));
        }
        assert_eq!(receiver.counts.packets_in, 1);
        assert_eq!(other.receive(), Ok(1));
    }

    #[test]
    fn a_destination_that_fails_takes_no_other_datagram_along() {
        let (mut sender, mut receiver, to, _) = pair("127.0.0.1:0");
        sender.compose(|message| message.push(7));
        // A broadcast address needs SO_BROADCAST, which this socket doesn't have.
        let refused = SockaddrStorage::from("255.255.255.255:9".parse::<SocketAddr>().unwrap());
        for to in [to, refused, to] {
            sender.send_to(to);
        }
        assert_eq!(sender.flush(), 2);
        assert_eq!(
            (sender.counts.send_failed, sender.counts.packets_out),
            (1, 2)
        );
        assert_eq!(receiver.receive(), Ok(2));
    }
}

//! Outgoing messages: they leave as they are if they fit a packet, and in parts otherwise.

use std::net::SocketAddr;
use std::sync::Arc;

use electrode_driver::{Door, ReplyTo};
use electrode_parts::full_packet;
use electrode_transport::{Frame, TooLong, Wire, send_all};
use electrode_vr::Reply;
use electrode_wire::{FLAG_BROADCAST, MAX_RESULT, Question};
use nix::sys::socket::SockaddrStorage;

use crate::socket::Socket;

/// The offset of the flags in a header.
const FLAGS: usize = 7;

/// The socket, and a message beside it that doesn't fit a packet.
pub(crate) struct Outgoing {
    pub(crate) socket: Socket,
    /// The longest datagram that fits a packet.
    pub(super) packet: usize,
    /// The message that was composed last, if it is too long; otherwise the socket has it.
    long: Frame,
    is_long: bool,
    /// The last request whose result was too long. Its retransmissions aren't logged again.
    oversized: Option<Question>,
}

impl Outgoing {
    pub(crate) fn new(socket: Socket, own: SocketAddr) -> Outgoing {
        Outgoing {
            socket,
            packet: full_packet(own),
            long: Frame::default(),
            is_long: false,
            oversized: None,
        }
    }

    /// Takes a message that is to be sent.
    pub(crate) fn compose(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        self.socket.compose(write);
        self.is_long = self.socket.composed().len() > self.packet;
        if self.is_long {
            self.socket.retract(reuse(&mut self.long));
        }
    }

    /// The message that was composed last, if it is too long for a packet.
    pub(super) fn long(&self) -> Option<&Frame> {
        self.is_long.then_some(&self.long)
    }

    /// The message that was composed last, for a stream.
    pub(crate) fn share(&mut self) -> Frame {
        match self.is_long {
            true => Arc::clone(&self.long),
            false => Arc::new(self.socket.composed().to_vec()),
        }
    }

    /// Takes a reply that is to be sent. A result that fits no message is replaced by its length.
    pub(crate) fn compose_reply(&mut self, door: &Door, reply: ReplyTo<'_>) {
        let length = match reply.reply {
            Reply::Done(result) if result.len() > MAX_RESULT => result.len() as u64,
            _ => return self.compose(|out| door.encode_reply(reply, out)),
        };
        let question = reply.question;
        if self.oversized.replace(question) != Some(question) {
            tracing::warn!(
                "request {} of session {} was executed, but its result isn't delivered: it has {length} bytes, and the limit \
                 is {MAX_RESULT}",
                question.request,
                question.client
            );
        }
        let reply = ReplyTo {
            reply: &Reply::ResultTooLarge { length },
            ..reply
        };
        self.compose(|out| door.encode_reply(reply, out));
    }

    /// Sends the message that was composed last; `address` is `to`.
    pub(crate) fn send_to(&mut self, door: &mut Door, address: SocketAddr, to: SockaddrStorage) {
        let socket = &mut self.socket;
        if !self.is_long {
            // `keep` gets the parts, if there are any. They are put into the socket below, since it
            // is borrowed here.
            let mut parts: Vec<(SocketAddr, Vec<u8>)> = Vec::new();
            let keep = |to, part: &[u8]| parts.push((to, part.to_vec()));
            if door.goes_whole(address, socket.composed(), keep) {
                if !socket.join(&to) {
                    socket.send_to(to);
                }
                return;
            }
            // This path is narrow, but the message's other receivers may have wider ones.
            socket.composed().clone_into(reuse(&mut self.long));
            self.is_long = true;
            parts.iter().for_each(|(to, part)| put(socket, *to, part));
            return;
        }
        let message = &self.long;
        if door.goes_whole(address, message, |to, part| put(socket, to, part)) {
            put(&mut self.socket, address, message);
        }
    }

    /// Sends everything that is waiting, and the parts that the door has. Returns how many
    /// datagrams left.
    pub(crate) fn flush(&mut self, door: &mut Door) -> usize {
        let (socket, left) = (&mut self.socket, 0);
        let mut batch = Batch { socket, left };
        let refused = send_all(&mut batch, |batch, refused| {
            for (to, datagram) in refused {
                shorten(batch.socket, door, to, &datagram);
            }
            door.give_parts(|to, part| batch.put(to, part));
        });
        batch.socket.counts.send_failed += refused as u64;
        batch.left
    }
}

/// The socket, and how many datagrams have left it.
struct Batch<'a> {
    socket: &'a mut Socket,
    left: usize,
}

impl Wire for Batch<'_> {
    fn put(&mut self, to: SocketAddr, datagram: &[u8]) {
        put(self.socket, to, datagram);
    }

    fn flush(&mut self) -> TooLong {
        self.left += self.socket.flush();
        self.socket.take_too_long()
    }
}

/// The system refused a datagram as too long.
fn shorten(socket: &mut Socket, door: &mut Door, to: SocketAddr, datagram: &[u8]) {
    let own = door.index().index();
    let copied = datagram
        .get(FLAGS)
        .is_some_and(|flags| flags & FLAG_BROADCAST != 0);
    let others = door.addresses().iter().enumerate();
    let others = others.filter(|(index, other)| copied && *index != own && **other != to);
    let to = std::iter::once(to).chain(others.map(|(_, other)| *other));
    // No backup got a copy: the datagram was refused before the kernel's program saw it.
    for to in to.collect::<Vec<_>>() {
        if !door.too_long(to, datagram, |to, part| put(socket, to, part)) {
            socket.counts.send_failed += 1;
        }
    }
}

/// The frame's buffer, or a new one if a stream still needs it.
fn reuse(frame: &mut Frame) -> &mut Vec<u8> {
    if Arc::strong_count(frame) > 1 {
        *frame = Frame::default();
    }
    Arc::make_mut(frame)
}

fn put(socket: &mut Socket, to: SocketAddr, datagram: &[u8]) {
    socket.compose(|out| {
        out.clear();
        out.extend_from_slice(datagram);
    });
    socket.send_to(SockaddrStorage::from(to));
}

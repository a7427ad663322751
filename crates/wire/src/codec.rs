//! Messages to bytes and back.
//!
//! Numbers that every kind may need stand in the header (`view`, `op`, `first`, `commit`; a nonce
//! or the number of a sign of life in `client`). The rest is the body, in postcard, except for
//! entries of the log, which the kernel reads as well (see `entries`). Header fields that a kind
//! doesn't use are sent as zero, and ignored by the receiver.

mod decode;
mod encode;
mod entries;
mod messages;

use electrode_vr::{
    ClientId, GroupId, Message, Nonce, OpNumber, Payload, Reply, RequestNumber, Token, View,
};
use zerocopy::FromZeros;

use crate::cipher::TRAILER_BYTES;
use crate::header::{CLIENT, Header, Kind, MAGIC, VERSION};

pub use electrode_vr::message::ReplyRef;

pub(crate) use decode::read_reply;
pub use decode::{
    DecodeError, decode, decode_challenge, decode_reply, decode_reply_by, peek, read_verified,
};
pub(crate) use encode::write_request;
pub use encode::{
    encode, encode_challenge, encode_in_segments, encode_message, encode_reply, encode_reply_of,
    encode_request, put_cookie, write_message, write_reply,
};

/// The longest UDP datagram over IPv4, in bytes.
pub const MAX_DATAGRAM: usize = 65507;

/// The longest message, in bytes: one operation of 1 MiB, and all that is around it. Messages that
/// are longer than a packet travel in parts ([`crate::part`]).
pub const MAX_MESSAGE: usize = (1 << 20) + (64 << 10) + TRAILER_BYTES;

/// The longest result that fits a reply, in bytes. Four bytes hold the reply's kind and the length.
pub const MAX_RESULT: usize = MAX_MESSAGE - TRAILER_BYTES - crate::HEADER_BYTES - 4;

/// The sender of a message, and its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Envelope {
    /// The group; 0 when the sender doesn't know it yet.
    pub group: GroupId,
    /// The configuration's epoch.
    pub epoch: u32,
    /// The replica that sends, or [`crate::CLIENT`].
    pub sender: u8,
    /// [`crate::FLAG_BROADCAST`], [`crate::FLAG_PACKS`], those of parts, or 0.
    pub flags: u8,
}

impl Envelope {
    /// The envelope of a client's message, without flags or a key.
    #[must_use]
    pub const fn of_client(group: GroupId) -> Envelope {
        Envelope {
            group,
            epoch: 0,
            sender: CLIENT,
            flags: 0,
        }
    }

    /// The header of a message of this kind. The kind's own fields are zero.
    #[inline]
    pub(crate) fn header(&self, kind: Kind) -> Header {
        let mut header = Header::new_zeroed();
        header.magic = MAGIC.into();
        header.version = VERSION;
        header.kind = kind as u8;
        header.sender = self.sender;
        header.flags = self.flags;
        header.group = self.group.0.into();
        header.epoch = self.epoch.into();
        header
    }
}

/// The numbers by which a client asks, and which the answer repeats. A question about status has
/// its nonce in `client`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Question {
    /// The session; [`ClientId::NOBODY`] in a registration; any number from 2^63 on in a read.
    pub client: ClientId,
    /// The session's token; 0 in a read.
    pub token: Token,
    /// The number of the request; in a registration the token again.
    pub request: RequestNumber,
}

impl Question {
    /// The question that registers a session.
    #[must_use]
    pub fn registration(token: Token) -> Question {
        Question {
            client: ClientId::NOBODY,
            token,
            request: RequestNumber(token.0),
        }
    }
}

/// Shows that a client receives at the address that it sends from, since a replica sent the cookie
/// there. 0 before that.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Cookie(pub u64);

/// Everything that can be on the wire.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Packet {
    /// A message between replicas.
    Message(Message),
    /// A client's request.
    Request {
        /// The session, its token, and the request's number.
        question: Question,
        /// The cookie that this replica gave the client.
        cookie: Cookie,
        /// The operation; empty in a registration.
        op: Payload,
    },
    /// A replica answers a client.
    Reply {
        /// The replica's view.
        view: View,
        /// The question that is answered.
        question: Question,
        /// The answer.
        reply: Reply,
    },
    /// The answer to a client that hasn't shown that it receives at its address: the client has to
    /// ask again, with this cookie. Never longer than the question.
    Challenge {
        /// The question, which wasn't looked at.
        question: Question,
        /// The cookie to bring.
        cookie: Cookie,
    },
    /// A question about a replica's status.
    StatusRequest {
        /// Tells the answers apart.
        nonce: Nonce,
        /// The cookie that this replica gave the client.
        cookie: Cookie,
    },
    /// The answer to a question about status.
    StatusReply {
        /// The nonce of the question.
        nonce: Nonce,
        /// The status, in the replica's own format.
        body: Vec<u8>,
    },
}

/// A decoded reply, and the fields of its header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplyView<'a> {
    /// The sender, and its group.
    pub envelope: Envelope,
    /// The replica's view.
    pub view: View,
    /// The question that is answered.
    pub question: Question,
    /// The answer.
    pub reply: ReplyRef<'a>,
    /// The op's number, if the request had [`crate::FLAG_NUMBER`] and the replica knows it.
    pub op: Option<OpNumber>,
}

impl From<&Header> for Envelope {
    fn from(header: &Header) -> Envelope {
        Envelope {
            group: GroupId(header.group.get()),
            epoch: header.epoch.get(),
            sender: header.sender,
            flags: header.flags,
        }
    }
}

impl From<&Header> for Question {
    fn from(header: &Header) -> Question {
        Question {
            client: ClientId(header.client.get()),
            token: Token(header.first.get()),
            request: RequestNumber(header.request.get()),
        }
    }
}

impl TryFrom<u8> for Kind {
    type Error = DecodeError;

    fn try_from(number: u8) -> Result<Kind, DecodeError> {
        Kind::ALL
            .iter()
            .copied()
            .find(|kind| *kind as u8 == number)
            .ok_or(DecodeError::UnknownKind(number))
    }
}

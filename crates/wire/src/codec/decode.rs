//! Bytes to messages.

use electrode_vr::{MAX_REPLICAS, Nonce, OpNumber, View};
use serde::Deserialize;
use zerocopy::FromBytes;

use super::{Cookie, Envelope, MAX_MESSAGE, Packet, Question, ReplyRef, ReplyView, messages};
use crate::check::{Key, check};
use crate::header::{CLIENT, HEADER_BYTES, Header, Kind, MAGIC, VERSION};

/// Why a datagram can't be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// Shorter than a header, in bytes.
    #[error("{0} bytes are too few for a header")]
    TooShort(usize),
    /// Longer than any message, in bytes.
    #[error("{0} bytes are more than a message may have")]
    TooLong(usize),
    /// Doesn't begin with [`MAGIC`]: not a message of ours.
    #[error("magic is {0:#010x}, expected {MAGIC:#010x}")]
    WrongMagic(u32),
    /// Another version of the protocol.
    #[error("protocol version is {0}, expected {VERSION}")]
    WrongVersion(u8),
    /// The header's length isn't the body's.
    #[error("header announces a body of {announced} bytes, {actual} came")]
    WrongLength {
        /// The length that the header announces, in bytes.
        announced: u32,
        /// The length that came, in bytes.
        actual: usize,
    },
    /// No kind of message has this number.
    #[error("unknown message kind {0}")]
    UnknownKind(u8),
    /// The check doesn't match: the message is damaged, or its sender has another key.
    #[error("wrong checksum or MAC: damaged, or another key")]
    WrongCheck,
    /// Replicas don't send this kind, or clients don't.
    #[error("sender {0} doesn't send messages of this kind")]
    WrongSender(u8),
    /// An op number is 2^48 or more, or numbers contradict each other.
    #[error("op numbers are out of range or contradict each other")]
    OpNumbers,
    /// The entries of a Prepare or NewState are malformed.
    #[error("entries: {0}")]
    Entries(&'static str),
    /// The body isn't what this kind has.
    #[error("body isn't what this kind of message has")]
    Body,
    /// A part of a message, or a question for missing parts, is malformed or doesn't belong here.
    #[error("parts: {0}")]
    Parts(&'static str),
    /// Not the kind of message that was asked for.
    #[error("not a reply")]
    NotAReply,
}

/// Checks magic, version and length alone: whether this is a message of ours, and whole. The check
/// isn't verified.
///
/// # Errors
/// [`DecodeError::TooShort`], `TooLong`, `WrongMagic`, `WrongVersion` or `WrongLength`.
pub fn peek(bytes: &[u8]) -> Result<&Header, DecodeError> {
    let (header, body) =
        Header::ref_from_prefix(bytes).map_err(|_| DecodeError::TooShort(bytes.len()))?;
    if bytes.len() > MAX_MESSAGE {
        return Err(DecodeError::TooLong(bytes.len()));
    }
    if header.magic.get() != MAGIC {
        return Err(DecodeError::WrongMagic(header.magic.get()));
    }
    if header.version != VERSION {
        return Err(DecodeError::WrongVersion(header.version));
    }
    let announced = header.length.get();
    if usize::try_from(announced) != Ok(body.len()) {
        return Err(DecodeError::WrongLength {
            announced,
            actual: body.len(),
        });
    }
    Ok(header)
}

/// Reads one datagram. `key` is the group's; messages from and to clients are checked without it.
///
/// # Errors
/// A [`DecodeError`] that names the cause. The check is verified before any field is trusted,
/// except for the kind and the fields of [`peek`].
pub fn decode(bytes: &[u8], key: &Key) -> Result<(Envelope, Packet), DecodeError> {
    read(open(bytes, key)?)
}

/// Reads a message whose check was verified: by the kernel's programs, or slice by slice.
///
/// # Errors
/// As [`decode`].
pub fn read_verified(bytes: &[u8]) -> Result<(Envelope, Packet), DecodeError> {
    read(open_verified(bytes)?)
}

fn read((header, kind, body): Opened<'_>) -> Result<(Envelope, Packet), DecodeError> {
    let packet = match kind {
        Kind::Request => Packet::Request {
            question: Question::from(header),
            cookie: Cookie(header.commit.get()),
            op: body.into(),
        },
        Kind::Reply => {
            let ReplyView {
                view,
                question,
                reply,
                ..
            } = reply(header, body)?;
            Packet::Reply {
                view,
                question,
                reply: reply.into(),
            }
        }
        Kind::StatusRequest => {
            let () = whole(body)?;
            Packet::StatusRequest {
                nonce: Nonce(header.client.get()),
                cookie: Cookie(header.commit.get()),
            }
        }
        Kind::Challenge => {
            let () = whole(body)?;
            Packet::Challenge {
                question: Question::from(header),
                cookie: Cookie(header.commit.get()),
            }
        }
        Kind::StatusReply => Packet::StatusReply {
            nonce: Nonce(header.client.get()),
            body: body.into(),
        },
        kind => match messages::read(header, kind, body)? {
            Some(message) => Packet::Message(message),
            None => {
                let text = "a fragment where a whole message is expected";
                return Err(DecodeError::Parts(text));
            }
        },
    };
    Ok((Envelope::from(header), packet))
}

/// Reads a Reply without copying its result.
///
/// # Errors
/// As [`decode`], and [`DecodeError::NotAReply`] for a message of another kind.
pub fn decode_reply(bytes: &[u8]) -> Result<ReplyView<'_>, DecodeError> {
    decode_reply_by(&Key::UNKEYED, bytes)
}

/// The same for a client with a key.
///
/// # Errors
/// As [`decode_reply`].
pub fn decode_reply_by<'a>(key: &Key, bytes: &'a [u8]) -> Result<ReplyView<'a>, DecodeError> {
    let header = peek(bytes)?;
    if header.kind != Kind::Reply as u8 {
        return Err(DecodeError::NotAReply);
    }
    if check(key, bytes) != header.check.get() {
        return Err(DecodeError::WrongCheck);
    }
    read_reply(bytes)
}

/// Reads a Reply that is known to be authentic.
pub(crate) fn read_reply(bytes: &[u8]) -> Result<ReplyView<'_>, DecodeError> {
    match open_verified(bytes)? {
        (header, Kind::Reply, body) => reply(header, body),
        _ => Err(DecodeError::NotAReply),
    }
}

/// Reads a Challenge: its sender, the question that it answers, and the cookie to bring.
///
/// # Errors
/// As [`decode_reply`].
pub fn decode_challenge(bytes: &[u8]) -> Result<(Envelope, Question, Cookie), DecodeError> {
    if peek(bytes)?.kind != Kind::Challenge as u8 {
        return Err(DecodeError::NotAReply);
    }
    let (header, _, body) = open(bytes, &Key::UNKEYED)?;
    let () = whole(body)?;
    let cookie = Cookie(header.commit.get());
    Ok((Envelope::from(header), Question::from(header), cookie))
}

/// A message's header, kind and body.
type Opened<'a> = (&'a Header, Kind, &'a [u8]);

/// Does the checks that are the same for all kinds.
fn open<'a>(bytes: &'a [u8], key: &Key) -> Result<Opened<'a>, DecodeError> {
    let header = peek(bytes)?;
    let kind = Kind::try_from(header.kind)?;
    if check(&key.for_kind(kind), bytes) != header.check.get() {
        return Err(DecodeError::WrongCheck);
    }
    open_verified(bytes)
}

fn open_verified(bytes: &[u8]) -> Result<Opened<'_>, DecodeError> {
    let header = peek(bytes)?;
    let kind = Kind::try_from(header.kind)?;
    let from_client = matches!(kind, Kind::Request | Kind::StatusRequest);
    let sender_fits = if from_client {
        header.sender == CLIENT
    } else {
        usize::from(header.sender) < MAX_REPLICAS
    };
    if !sender_fits {
        return Err(DecodeError::WrongSender(header.sender));
    }
    Ok((header, kind, &bytes[HEADER_BYTES..]))
}

fn reply<'a>(header: &Header, body: &'a [u8]) -> Result<ReplyView<'a>, DecodeError> {
    let (reply, op) = if body.is_empty() && header.op.get() != 0 {
        (ReplyRef::Committed(OpNumber(header.op.get())), None)
    } else {
        match part(body)? {
            (reply, []) => (reply, None),
            (reply @ ReplyRef::Done(_), number) => (reply, Some(whole(number)?)),
            _ => return Err(DecodeError::Body),
        }
    };
    Ok(ReplyView {
        envelope: Envelope::from(header),
        view: View(header.view.get()),
        question: Question::from(header),
        reply,
        op,
    })
}

pub(super) fn op_number(number: u64) -> Result<OpNumber, DecodeError> {
    if number < OpNumber::LIMIT {
        Ok(OpNumber(number))
    } else {
        Err(DecodeError::OpNumbers)
    }
}

/// A body that is one postcard value and nothing more.
pub(super) fn whole<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, DecodeError> {
    let (value, rest) = part(body)?;
    if rest.is_empty() {
        Ok(value)
    } else {
        Err(DecodeError::Body)
    }
}

/// A postcard value, and the bytes that follow it.
pub(super) fn part<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<(T, &'a [u8]), DecodeError> {
    postcard::take_from_bytes(body).map_err(|_| DecodeError::Body)
}

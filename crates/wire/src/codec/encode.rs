//! Messages to bytes.

use electrode_vr::{LifeSign, Message, Nonce, OpNumber, Payload, Prepare, Reply, UnixTime, View};
use serde::Serialize;
use zerocopy::{FromBytes, IntoBytes};

use super::{Cookie, Envelope, MAX_RESULT, Packet, Question, ReplyRef, entries, messages};
use crate::check::{CHECK, Key, check, check_of_segments};
use crate::header::{HEADER_BYTES, Header, Kind};

/// Writes `packet` into `out`, which is cleared first. With a buffer that was used before, nothing
/// is allocated.
///
/// `key` is the group's; it is used only for messages between replicas.
///
/// # Panics
/// A body is longer than a `u32` can say; limits keep messages far below.
pub fn encode(envelope: &Envelope, key: &Key, packet: &Packet, out: &mut Vec<u8>) {
    match packet {
        Packet::Message(message) => encode_message(envelope, key, message, out),
        Packet::Request {
            question,
            cookie,
            op,
        } => encode_request(envelope, *question, *cookie, op, out),
        Packet::Reply {
            view,
            question,
            reply,
        } => encode_reply(envelope, &Key::UNKEYED, *view, *question, reply, out),
        Packet::Challenge { question, cookie } => {
            encode_challenge(envelope, *question, *cookie, out);
        }
        Packet::StatusRequest { nonce, cookie } => {
            let mut writer = Writer::new(envelope, Kind::StatusRequest, out).nonce(*nonce);
            writer.header.commit = cookie.0.into();
            writer.finish(key);
        }
        Packet::StatusReply { nonce, body } => {
            let mut writer = Writer::new(envelope, Kind::StatusReply, out);
            writer.header.client = nonce.0.into();
            writer.out.extend_from_slice(body);
            writer.finish(key);
        }
    }
}

/// As [`encode`], for a client's request; the op is borrowed.
///
/// # Panics
/// As [`encode`].
pub fn encode_request(
    envelope: &Envelope,
    question: Question,
    cookie: Cookie,
    op: &[u8],
    out: &mut Vec<u8>,
) {
    write_request(envelope, question, cookie, op, out);
    sign(&Key::UNKEYED, out);
}

/// As [`encode_request`], without the check.
pub(crate) fn write_request(
    envelope: &Envelope,
    question: Question,
    cookie: Cookie,
    op: &[u8],
    out: &mut Vec<u8>,
) {
    let mut writer = Writer::new(envelope, Kind::Request, out).question(question);
    writer.header.commit = cookie.0.into();
    writer.out.extend_from_slice(op);
    writer.put_header();
}

/// As [`encode`], for an answer to a client, whose key this is.
///
/// # Panics
/// As [`encode`].
pub fn encode_reply(
    envelope: &Envelope,
    key: &Key,
    view: View,
    question: Question,
    reply: &Reply,
    out: &mut Vec<u8>,
) {
    encode_reply_of(envelope, key, view, question, (reply, None), out);
}

/// As [`encode_reply`], with the op's number after a result, if both fit a message.
///
/// # Panics
/// As [`encode`].
pub fn encode_reply_of(
    envelope: &Envelope,
    key: &Key,
    view: View,
    question: Question,
    reply: (&Reply, Option<OpNumber>),
    out: &mut Vec<u8>,
) {
    write_reply(envelope, view, question, reply, out);
    sign(key, out);
}

/// As [`encode_reply_of`], without the check: for [`Cipher::encrypt`](crate::Cipher::encrypt).
///
/// # Panics
/// As [`encode`].
pub fn write_reply(
    envelope: &Envelope,
    view: View,
    question: Question,
    (reply, op): (&Reply, Option<OpNumber>),
    out: &mut Vec<u8>,
) {
    /// The most bytes of a number in postcard.
    const NUMBER_BYTES: usize = 10;
    let writer = Writer::new(envelope, Kind::Reply, out).view(view);
    let writer = writer.question(question);
    let mut writer = match (reply, op) {
        (Reply::Committed(op), _) => writer.op(*op),
        (Reply::Done(result), Some(op)) if result.len() + NUMBER_BYTES <= MAX_RESULT => {
            writer.body(&(ReplyRef::Done(result), op))
        }
        _ => writer.body(&ReplyRef::from(reply)),
    };
    writer.put_header();
}

/// As [`encode`], for a question to a client that hasn't shown that it receives.
pub fn encode_challenge(
    envelope: &Envelope,
    question: Question,
    cookie: Cookie,
    out: &mut Vec<u8>,
) {
    let mut writer = Writer::new(envelope, Kind::Challenge, out).question(question);
    writer.header.commit = cookie.0.into();
    writer.finish(&Key::UNKEYED);
}

/// Replaces the cookie in an encoded request or question about status, and computes the check anew.
/// Any other message stays as it is.
pub fn put_cookie(message: &mut [u8], cookie: Cookie) {
    let asks = |kind| kind == Kind::Request as u8 || kind == Kind::StatusRequest as u8;
    let Ok((header, _)) = Header::mut_from_prefix(message) else {
        return;
    };
    if asks(header.kind) {
        header.commit = cookie.0.into();
        sign(&Key::UNKEYED, message);
    }
}

/// As [`encode`], for a message between replicas, which is borrowed.
///
/// # Panics
/// As [`encode`].
pub fn encode_message(envelope: &Envelope, key: &Key, message: &Message, out: &mut Vec<u8>) {
    write_message(envelope, message, out);
    sign(key, out);
}

/// As [`encode_message`], without the check: for [`Cipher::encrypt`](crate::Cipher::encrypt).
///
/// # Panics
/// As [`encode`].
pub fn write_message(envelope: &Envelope, message: &Message, out: &mut Vec<u8>) {
    let writer = Writer::new(envelope, messages::kind_of(message), out);
    messages::write(message, writer).put_header();
}

/// The bytes of [`encode_message`] for a Prepare of a group without a key, as segments that share its long ops.
///
/// # Panics
/// As [`encode`].
#[must_use]
pub fn encode_in_segments(envelope: &Envelope, prepare: &Prepare) -> Vec<Payload> {
    let (mut front, mut segments) = (Vec::new(), entries::segments_of(&prepare.entries));
    let writer = Writer::new(envelope, Kind::Prepare, &mut front);
    let mut header = messages::header_of_prepare(prepare, writer).header;
    let length: usize = segments.iter().map(|segment| segment.len()).sum();
    header.length = u32::try_from(length)
        .expect("bodies are bounded by limits")
        .into();
    header.check = check_of_segments(header.as_bytes(), &segments).into();
    segments.insert(0, header.as_bytes().into());
    segments
}

fn sign(key: &Key, message: &mut [u8]) {
    let check = check(key, message);
    message[CHECK].copy_from_slice(&check.to_le_bytes());
}

/// A message that is being written: the header apart, since its length and check are known last.
pub(super) struct Writer<'a> {
    header: Header,
    pub(super) out: &'a mut Vec<u8>,
}

impl<'a> Writer<'a> {
    fn new(envelope: &Envelope, kind: Kind, out: &'a mut Vec<u8>) -> Writer<'a> {
        out.clear();
        out.resize(HEADER_BYTES, 0);
        let header = envelope.header(kind);
        Writer { header, out }
    }

    pub(super) fn view(mut self, view: View) -> Writer<'a> {
        self.header.view = view.0.into();
        self
    }

    pub(super) fn op(mut self, op: OpNumber) -> Writer<'a> {
        self.header.op = op.0.into();
        self
    }

    pub(super) fn first(mut self, first: OpNumber) -> Writer<'a> {
        self.header.first = first.0.into();
        self
    }

    /// Where a request has its number.
    pub(super) fn time(mut self, time: UnixTime) -> Writer<'a> {
        self.header.request = time.0.into();
        self
    }

    pub(super) fn commit(mut self, commit: OpNumber) -> Writer<'a> {
        self.header.commit = commit.0.into();
        self
    }

    fn question(mut self, question: Question) -> Writer<'a> {
        self.header.client = question.client.0.into();
        self.header.first = question.token.0.into();
        self.header.request = question.request.0.into();
        self
    }

    /// The sign of life stands where other messages have a nonce.
    pub(super) fn sign(mut self, sign: LifeSign) -> Writer<'a> {
        self.header.client = sign.0.into();
        self
    }

    pub(super) fn nonce(mut self, nonce: Nonce) -> Writer<'a> {
        self.header.client = nonce.0.into();
        self
    }

    pub(super) fn body<T: Serialize>(self, body: &T) -> Writer<'a> {
        postcard::to_extend(body, self.out)
            .expect("a vector takes everything, and no body refuses to be serialized");
        self
    }

    fn finish(mut self, key: &Key) {
        let kind = Kind::try_from(self.header.kind).expect("a writer begins with a kind");
        self.put_header();
        sign(&key.for_kind(kind), self.out);
    }

    fn put_header(&mut self) {
        let length = self.out.len() - HEADER_BYTES;
        self.header.length = u32::try_from(length)
            .expect("bodies are bounded by limits")
            .into();
        self.out[..HEADER_BYTES].copy_from_slice(self.header.as_bytes());
    }
}

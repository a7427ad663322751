//! Parts of a message that is longer than a packet, and the question for missing parts.
//!
//! Both have the header of every message, with a check of its own. Its fields mean here:
//!
//! | field | Part | PartsMissing |
//! | --- | --- | --- |
//! | `client` | the message's id: random, its sender's alone | the same |
//! | `op` | bytes of the whole message | the question's number |
//! | `first` | where this part begins, in bytes | 0 |
//! | `flags` | [`FLAG_CLIENT`], [`FLAG_AGAIN`] | [`FLAG_CLIENT`] |
//! | body | the part | the missing ranges |
//!
//! The question's number is the time on its sender's clock, so that a question that comes twice is
//! recognised. The missing ranges are pairs of 32-bit numbers: the begin and end of each range, in
//! bytes.
//!
//! The whole message has the check that it always had. A part has a check of its own so that no
//! stranger can spoil a message between two replicas that have a key, and so that damage to one
//! part doesn't cost the others.

use core::ops::Range;

use zerocopy::byteorder::little_endian::U32;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::check::{Key, check};
use crate::codec::{DecodeError, Envelope, MAX_MESSAGE, peek};
use crate::header::{CLIENT, FLAG_AGAIN, FLAG_CLIENT, HEADER_BYTES, Header, Kind};

/// How many ranges one question names at most. Parts that are missing beyond them are asked for
/// next.
pub const MAX_RANGES: usize = 64;

/// The offset of the kind in the header.
pub(crate) const KIND: usize = core::mem::offset_of!(Header, kind);

/// A part of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part<'a> {
    /// The sender, and its group. The flags say which key the part is signed with ([`FLAG_CLIENT`]:
    /// none), and whether all of the message was sent before ([`FLAG_AGAIN`]).
    pub envelope: Envelope,
    /// The message that it is a part of.
    pub id: u64,
    /// Bytes of the whole message.
    pub total: usize,
    /// Where the part begins.
    pub offset: usize,
    /// The part.
    pub bytes: &'a [u8],
}

/// The question for the missing parts of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Missing {
    /// The sender, and its group.
    pub envelope: Envelope,
    /// The message.
    pub id: u64,
    /// The question's number, another one in each question of its sender.
    pub number: u64,
    /// The missing ranges, in bytes, in order; no more than [`MAX_RANGES`].
    pub ranges: Vec<Range<u32>>,
}

/// A part, or a question for missing parts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PartPacket<'a> {
    /// A part of a message.
    Part(Part<'a>),
    /// A question for missing parts.
    Missing(Missing),
}

#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct Pair {
    begin: U32,
    end: U32,
}

/// Whether the bytes name one of the two kinds. Nothing is verified.
#[inline]
#[must_use]
pub fn is_part(bytes: &[u8]) -> bool {
    bytes
        .get(KIND)
        .is_some_and(|kind| *kind == Kind::Part as u8 || *kind == Kind::PartsMissing as u8)
}

/// Whether messages of this kind are between a client and a replica. Their parts are signed without
/// a key, like the messages.
#[must_use]
pub fn is_of_client(kind: u8) -> bool {
    Kind::try_from(kind).is_ok_and(|kind| {
        matches!(
            kind,
            Kind::Request | Kind::Reply | Kind::StatusRequest | Kind::StatusReply
        )
    })
}

fn key_for(flags: u8, key: &Key) -> Key {
    if flags & FLAG_CLIENT == 0 {
        *key
    } else {
        Key::UNKEYED
    }
}

/// Writes a part into `out`, which is cleared first.
///
/// # Panics
/// It is longer than a `u32` can say.
pub fn encode_part(part: &Part<'_>, key: &Key, out: &mut Vec<u8>) {
    let mut header = front(&part.envelope, Kind::Part, part.id);
    header.op = (part.total as u64).into();
    header.first = (part.offset as u64).into();
    finish(header, part.bytes, key, out);
}

/// Writes a question into `out`, which is cleared first.
///
/// # Panics
/// It has more than [`MAX_RANGES`] ranges.
pub fn encode_missing(missing: &Missing, key: &Key, out: &mut Vec<u8>) {
    assert!(missing.ranges.len() <= MAX_RANGES, "questions are bounded");
    let mut header = front(&missing.envelope, Kind::PartsMissing, missing.id);
    header.op = missing.number.into();
    let pairs: Vec<Pair> = missing
        .ranges
        .iter()
        .map(|range| Pair {
            begin: range.start.into(),
            end: range.end.into(),
        })
        .collect();
    finish(header, pairs.as_bytes(), key, out);
}

pub(crate) fn front(envelope: &Envelope, kind: Kind, id: u64) -> Header {
    let mut header = envelope.header(kind);
    header.client = id.into();
    header
}

pub(crate) fn finish(mut header: Header, body: &[u8], key: &Key, out: &mut Vec<u8>) {
    header.length = u32::try_from(body.len()).expect("parts are short").into();
    out.clear();
    out.extend_from_slice(header.as_bytes());
    out.extend_from_slice(body);
    let check = check(&key_for(header.flags, key), out);
    out[8..16].copy_from_slice(&check.to_le_bytes());
}

/// Reads a part, or a question for missing parts. `key` is the group's.
///
/// # Errors
/// As [`decode`](crate::decode), and [`DecodeError::Parts`] when lengths or ranges contradict each
/// other.
pub fn decode_part<'a>(bytes: &'a [u8], key: &Key) -> Result<PartPacket<'a>, DecodeError> {
    let header = peek(bytes)?;
    if check(&key_for(header.flags, key), bytes) != header.check.get() {
        return Err(DecodeError::WrongCheck);
    }
    // A client's question is unkeyed, and so is a replica's answer to it. No client sends messages
    // with the group's key.
    let from_client = header.sender == CLIENT;
    let known = usize::from(header.sender) < electrode_vr::MAX_REPLICAS;
    if !(known || from_client && header.flags & FLAG_CLIENT != 0) {
        return Err(DecodeError::WrongSender(header.sender));
    }
    let (envelope, id) = (Envelope::from(header), header.client.get());
    let body = &bytes[HEADER_BYTES..];
    match Kind::try_from(header.kind)? {
        Kind::Part => {
            let total = usize::try_from(header.op.get()).unwrap_or(usize::MAX);
            let offset = usize::try_from(header.first.get()).unwrap_or(usize::MAX);
            let fits = offset
                .checked_add(body.len())
                .is_some_and(|end| end <= total);
            if !fits || body.is_empty() || !(HEADER_BYTES..=MAX_MESSAGE).contains(&total) {
                return Err(DecodeError::Parts("a fragment lies outside its message"));
            }
            Ok(PartPacket::Part(Part {
                envelope,
                id,
                total,
                offset,
                bytes: body,
            }))
        }
        Kind::PartsMissing => Ok(PartPacket::Missing(Missing {
            envelope,
            id,
            number: header.op.get(),
            ranges: ranges(body)?,
        })),
        _ => Err(DecodeError::Parts(
            "neither a fragment nor a retransmission request",
        )),
    }
}

/// Reads the ranges. None may be empty, and they have to be in order and apart.
fn ranges(body: &[u8]) -> Result<Vec<Range<u32>>, DecodeError> {
    let pairs = <[Pair]>::ref_from_bytes(body)
        .ok()
        .filter(|pairs| (1..=MAX_RANGES).contains(&pairs.len()))
        .ok_or(DecodeError::Parts("not a list of ranges"))?;
    let mut ranges: Vec<Range<u32>> = Vec::with_capacity(pairs.len());
    for pair in pairs {
        let range = pair.begin.get()..pair.end.get();
        let before = ranges.last().map_or(0, |last| last.end);
        if range.is_empty() || range.start < before {
            return Err(DecodeError::Parts("ranges aren't in order"));
        }
        ranges.push(range);
    }
    Ok(ranges)
}

/// The flags of a part of `message`, which is encoded.
#[must_use]
pub fn flags_of(message: &Header, again: bool) -> u8 {
    let client = if is_of_client(message.kind) {
        FLAG_CLIENT
    } else {
        0
    };
    client | if again { FLAG_AGAIN } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use electrode_vr::GroupId;

    const KEY: Key = Key([7; 16]);

    fn envelope(sender: u8, flags: u8) -> Envelope {
        Envelope {
            group: GroupId(5),
            epoch: 0,
            sender,
            flags,
        }
    }

    fn part(flags: u8) -> Part<'static> {
        Part {
            envelope: envelope(1, flags),
            id: 99,
            total: 3000,
            offset: 1392,
            bytes: b"of a message",
        }
    }

    #[test]
    fn parts_and_questions_are_read_back() {
        let mut out = Vec::new();
        for flags in [0, FLAG_CLIENT, FLAG_AGAIN] {
            encode_part(&part(flags), &KEY, &mut out);
            assert!(is_part(&out));
            assert_eq!(decode_part(&out, &KEY), Ok(PartPacket::Part(part(flags))));
            let missing = Missing {
                envelope: envelope(if flags == FLAG_CLIENT { CLIENT } else { 2 }, flags),
                id: 99,
                number: 1 << 50,
                ranges: vec![0..5, 5..6, 90..1000],
            };
            encode_missing(&missing, &KEY, &mut out);
            assert!(is_part(&out));
            assert_eq!(decode_part(&out, &KEY), Ok(PartPacket::Missing(missing)));
        }
    }

    #[test]
    fn between_replicas_the_key_counts_and_for_clients_there_is_none() {
        let mut out = Vec::new();
        encode_part(&part(0), &KEY, &mut out);
        assert_eq!(
            decode_part(&out, &Key::UNKEYED),
            Err(DecodeError::WrongCheck)
        );
        encode_part(&part(FLAG_CLIENT), &KEY, &mut out);
        assert!(decode_part(&out, &Key::UNKEYED).is_ok());
        let mut client = part(0);
        client.envelope.sender = CLIENT;
        encode_part(&client, &KEY, &mut out);
        assert_eq!(
            decode_part(&out, &KEY),
            Err(DecodeError::WrongSender(CLIENT))
        );
    }

    #[test]
    fn what_contradicts_itself_is_refused() {
        let mut out = Vec::new();
        for (total, offset) in [
            (79, 0),
            (1000, 990),
            (1 << 40, 0),
            (usize::MAX, usize::MAX - 3),
        ] {
            encode_part(
                &Part {
                    total,
                    offset,
                    ..part(0)
                },
                &KEY,
                &mut out,
            );
            assert!(matches!(
                decode_part(&out, &KEY),
                Err(DecodeError::Parts(_))
            ));
        }
        let backwards = Range { start: 9, end: 3 };
        for ranges in [
            vec![],
            std::iter::once(3..3).collect(),
            std::iter::once(backwards).collect(),
            vec![5..9, 4..20],
            vec![5..9, 8..20],
        ] {
            let (id, number) = (1, 1);
            let missing = Missing {
                envelope: envelope(0, 0),
                id,
                number,
                ranges,
            };
            encode_missing(&missing, &KEY, &mut out);
            assert!(matches!(
                decode_part(&out, &KEY),
                Err(DecodeError::Parts(_))
            ));
        }
        encode_part(
            &Part {
                bytes: &[],
                ..part(0)
            },
            &KEY,
            &mut out,
        );
        assert!(matches!(
            decode_part(&out, &KEY),
            Err(DecodeError::Parts(_))
        ));
    }

    #[test]
    fn a_part_is_no_message_and_a_message_no_part() {
        let mut out = Vec::new();
        encode_part(&part(0), &KEY, &mut out);
        assert_eq!(
            crate::decode(&out, &KEY),
            Err(DecodeError::Parts(
                "a fragment where a whole message is expected"
            ))
        );
        let commit = electrode_vr::Message::Commit(electrode_vr::message::Commit {
            sign: electrode_vr::LifeSign(0),
            view: electrode_vr::View(1),
            commit: electrode_vr::OpNumber(1),
        });
        crate::encode_message(&envelope(1, 0), &KEY, &commit, &mut out);
        assert!(!is_part(&out));
        assert!(matches!(
            decode_part(&out, &KEY),
            Err(DecodeError::Parts(_))
        ));
    }
}

//! Packs: several requests of one process, or several answers to it, in one datagram. The first
//! message is whole. Each further one has only the fields of its header that may differ:
//!
//! ```text
//! | header (80) | body | size (2), check, token, client, request (8 each) | body | ... | zeros |
//! ```
//!
//! The receiver makes the whole messages again, and judges each as if it had come alone.
//!
//! A client sets [`FLAG_PACKS`] in a request to say that the answer may come in a pack. The answer
//! repeats it, and says by that that the replica takes packs, too. Release 0.1.0 does neither.
//!
//! A *train* is several packs for one receiver in one buffer, each but the last filled up with zeros
//! to [`PACK_BYTES`]. The kernel takes it as one packet, and cuts it into datagrams as late as it can
//! (UDP segmentation offload). A receiver sees only packs.

use zerocopy::byteorder::little_endian::{U16, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::header::{FLAG_PACKS, HEADER_BYTES, Header, Kind, MAGIC, VERSION};

/// The longest pack, in bytes: every path carries so much. It also bounds the work that one datagram
/// can make.
pub const PACK_BYTES: usize = 1232;

/// The most packs in a train.
const TRAIN_PACKS: usize = 16;

/// The most zeros that fill up a pack.
const PADDING_BYTES: usize = PACK_BYTES / 4;

const SHORT_BYTES: usize = size_of::<ShortHeader>();

/// The header of a pack's messages after the first.
#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct ShortHeader {
    /// Bytes of this header and the body. So zeros aren't taken for one.
    size: U16,
    check: U64,
    token: U64,
    client: U64,
    request: U64,
}

impl ShortHeader {
    /// The body has to fit a pack.
    fn of(header: &Header) -> ShortHeader {
        ShortHeader {
            size: (SHORT_BYTES as u16 + header.length.get() as u16).into(),
            check: header.check,
            token: header.first,
            client: header.client,
            request: header.request,
        }
    }

    /// The whole header, in a pack that begins with `first`.
    fn after(&self, first: &Header, body: &[u8]) -> Header {
        Header {
            check: self.check,
            first: self.token,
            client: self.client,
            request: self.request,
            length: (body.len() as u32).into(),
            ..*first
        }
    }
}

/// The first header in these bytes, if its message may be in a pack.
fn first_header(bytes: &[u8]) -> Option<&Header> {
    let (header, _) = Header::ref_from_prefix(bytes).ok()?;
    let ours = header.magic.get() == MAGIC && header.version == VERSION;
    let fits = header.length.get() as usize <= PACK_BYTES - HEADER_BYTES;
    (ours && fits && header.flags & FLAG_PACKS != 0).then_some(header)
}

/// Gives `take` the messages of a datagram, in order. The first is the datagram's beginning, or all
/// of it if that is no pack. Bytes at the end that are neither a message nor zeros are given as they
/// are, so that the caller refuses them.
pub fn unpack(datagram: &[u8], mut take: impl FnMut(&[u8])) {
    let Some(first) = first_header(datagram).filter(|_| datagram.len() <= PACK_BYTES) else {
        return take(datagram);
    };
    let end = HEADER_BYTES + first.length.get() as usize;
    if end >= datagram.len() {
        return take(datagram);
    }
    let (message, mut rest) = datagram.split_at(end);
    take(message);
    let mut whole = [0; PACK_BYTES];
    while let Ok((short, _)) = ShortHeader::ref_from_prefix(rest)
        && let Some(body) = rest.get(SHORT_BYTES..short.size.get().into())
    {
        let message = &mut whole[..HEADER_BYTES + body.len()];
        message[..HEADER_BYTES].copy_from_slice(short.after(first, body).as_bytes());
        message[HEADER_BYTES..].copy_from_slice(body);
        take(message);
        rest = &rest[SHORT_BYTES + body.len()..];
    }
    if rest.iter().any(|byte| *byte != 0) {
        take(rest);
    }
}

/// Whether a message may be in a pack.
#[must_use]
pub fn may_join(message: &[u8]) -> bool {
    first_header(message).is_some()
}

/// Adds a message to the message, pack or train that waits, if both may be in one pack and there is
/// room. Returns whether it did.
pub fn join(waiting: &mut Vec<u8>, message: &[u8]) -> bool {
    let (Some(first), Some(header)) = (first_header(waiting), first_header(message)) else {
        return false;
    };
    let (short, body) = (ShortHeader::of(header), &message[HEADER_BYTES..]);
    if short.after(first, body) != *header {
        return false;
    }
    let end = waiting.len().next_multiple_of(PACK_BYTES);
    let room = end - waiting.len();
    if SHORT_BYTES + body.len() <= room {
        waiting.extend_from_slice(short.as_bytes());
        waiting.extend_from_slice(body);
        return true;
    }
    // An address that isn't proven must get no more bytes than came from it.
    let may_pad = room <= PADDING_BYTES && header.kind != Kind::Challenge as u8;
    let joins = may_pad && end < TRAIN_PACKS * PACK_BYTES;
    if joins {
        waiting.resize(end, 0);
        waiting.extend_from_slice(message);
    }
    joins
}

/// Whether [`join`] has made more than one pack of these bytes.
#[must_use]
pub fn is_train(waiting: &[u8]) -> bool {
    waiting.len() > PACK_BYTES && may_join(waiting)
}

/// The packs of a train. Anything else is one datagram.
pub fn datagrams(waiting: &[u8]) -> impl Iterator<Item = &[u8]> {
    waiting.chunks(match is_train(waiting) {
        true => PACK_BYTES,
        false => usize::MAX,
    })
}

#[cfg(test)]
mod tests {
    use electrode_vr::{ClientId, GroupId, RequestNumber, SplitMix64, Token};

    use super::*;
    use crate::{
        CLIENT, Cookie, Envelope, Key, Question, decode, encode_challenge, encode_request,
        put_cookie,
    };

    const ENVELOPE: Envelope = Envelope {
        group: GroupId(1),
        epoch: 0,
        sender: CLIENT,
        flags: FLAG_PACKS,
    };

    fn request(flags: u8, op: &[u8]) -> Vec<u8> {
        let number = op.len() as u64;
        let question = Question {
            client: ClientId(number + 1),
            token: Token(number + 2),
            request: RequestNumber(number + 3),
        };
        let mut out = Vec::new();
        encode_request(
            &Envelope { flags, ..ENVELOPE },
            question,
            Cookie(4),
            op,
            &mut out,
        );
        out
    }

    fn messages(datagram: &[u8]) -> Vec<Vec<u8>> {
        let mut all = Vec::new();
        unpack(datagram, |message| all.push(message.to_vec()));
        all
    }

    #[test]
    fn a_pack_is_taken_apart_and_everything_else_stays_whole() {
        let all = [&b"a"[..], b"", b"some bytes"].map(|op| request(FLAG_PACKS, op));
        let mut pack = all[0].clone();
        assert!(join(&mut pack, &all[1]));
        let numbers = [2, 1, 3].map(u64::to_le_bytes).concat();
        assert_eq!(pack[81..], [&[34, 0], &all[1][8..16], &numbers].concat());
        assert!(join(&mut pack, &all[2]));
        assert_eq!(messages(&pack), all);
        // The rest may be anything, and is judged by itself.
        let odd = [&all[0][..], b"garbage"];
        assert_eq!(messages(&odd.concat()), odd);
        for cut in 0..all[0].len() {
            assert_eq!(messages(&pack[..cut]), [&pack[..cut]]);
        }
        let plain = [request(0, b"a"), all[1].clone()].concat();
        assert_eq!(messages(&plain).len(), 1);
    }

    #[test]
    fn no_damage_makes_a_message_that_was_not_sent() {
        let sent = request(FLAG_PACKS, &[7; 94]);
        let mut pack = sent.clone();
        while pack.len() <= PACK_BYTES && join(&mut pack, &sent) {}
        pack.truncate(PACK_BYTES);
        for bit in 0..8 * PACK_BYTES {
            let mut damaged = pack.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            for message in [messages(&damaged), messages(&pack[..bit / 8])].concat() {
                assert!(message == sent || decode(&message, &Key::UNKEYED).is_err());
            }
        }
    }

    #[test]
    fn only_who_takes_packs_gets_them_and_none_is_longer_than_every_path_carries() {
        let (packs, alone) = (request(FLAG_PACKS, b"a"), request(0, b"a"));
        assert!(!join(&mut packs.clone(), &alone));
        assert!(!join(&mut alone.clone(), &packs));
        let mut other = packs.clone();
        put_cookie(&mut other, Cookie(5));
        assert!(!join(&mut other, &packs), "a pack has one cookie");
        let mut full = packs.clone();
        while join(&mut full, &packs) {}
        assert_eq!(datagrams(&full).count(), TRAIN_PACKS);
        assert!(datagrams(&full).all(|pack| messages(pack).len() == 33));
        assert_eq!(messages(&full).len(), 1, "no datagram is so long");
    }

    #[test]
    fn challenges_are_not_filled_up() {
        let mut challenge = Vec::new();
        encode_challenge(&ENVELOPE, Question::default(), Cookie(1), &mut challenge);
        let mut full = challenge.clone();
        while join(&mut full, &challenge) {}
        assert_eq!(full.len(), HEADER_BYTES + 33 * SHORT_BYTES);
    }

    #[test]
    fn messages_of_any_lengths_come_out_of_trains_as_they_went_in() {
        let mut random = SplitMix64(1);
        for longest in [1, 100, 400, 1200, 1400] {
            let mut op = || vec![0; (random.next() % longest) as usize];
            let all: Vec<_> = (0..2000).map(|_| request(FLAG_PACKS, &op())).collect();
            let mut waiting: Vec<Vec<u8>> = Vec::new();
            for message in &all {
                if !waiting.last_mut().is_some_and(|last| join(last, message)) {
                    waiting.push(message.clone());
                }
            }
            assert!(waiting.iter().any(|it| is_train(it)));
            let sent = waiting.iter().flat_map(|it| datagrams(it));
            assert_eq!(sent.flat_map(messages).collect::<Vec<_>>(), all);
        }
    }
}

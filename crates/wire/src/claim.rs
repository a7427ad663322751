//! The datagram by which a replica or a client claims a TCP connection as its own.
//!
//! It is a header alone. Its field `client` has the challenge that the receiver wrote to the connection.

use electrode_vr::GroupId;

use crate::check::{Key, check};
use crate::codec::{DecodeError, Envelope, peek};
use crate::header::Kind;
use crate::part::{KIND, finish, front};
use crate::{CLIENT, Cookie};

/// Whether the bytes name this kind. Nothing is verified.
#[inline]
#[must_use]
pub fn is_claim(bytes: &[u8]) -> bool {
    bytes.get(KIND) == Some(&(Kind::StreamClaim as u8))
}

/// Writes a claim into `out`, which is cleared first.
pub fn encode_claim(envelope: &Envelope, challenge: u64, key: &Key, out: &mut Vec<u8>) {
    let envelope = Envelope {
        flags: 0,
        ..*envelope
    };
    finish(
        front(&envelope, Kind::StreamClaim, challenge),
        &[],
        key,
        out,
    );
}

/// Reads a claim's envelope and challenge. `key` is the group's.
///
/// # Errors
/// As [`decode`](crate::decode).
pub fn decode_claim(bytes: &[u8], key: &Key) -> Result<(Envelope, u64), DecodeError> {
    let header = peek(bytes)?;
    if check(key, bytes) != header.check.get() {
        return Err(DecodeError::WrongCheck);
    }
    if usize::from(header.sender) >= electrode_vr::MAX_REPLICAS {
        return Err(DecodeError::WrongSender(header.sender));
    }
    let envelope = Envelope {
        flags: 0,
        ..Envelope::from(header)
    };
    Ok((envelope, header.client.get()))
}

/// A client's claim. Its cookie shows that the client receives at the datagram's source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientClaim {
    /// The word that the replica wrote to the connection.
    pub challenge: u64,
    /// The replica's last cookie for this client.
    pub cookie: Cookie,
    /// Whether the connection is for replies, and not for requests.
    pub is_for_replies: bool,
}

impl ClientClaim {
    /// Writes it into `out`, which is cleared first.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let envelope = Envelope::of_client(GroupId(0));
        let mut header = front(&envelope, Kind::StreamClaim, self.challenge);
        header.commit = self.cookie.0.into();
        header.request = u64::from(self.is_for_replies).into();
        finish(header, &[], &Key::UNKEYED, out);
    }

    /// `None`: the bytes are no claim of a client, or damaged.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<ClientClaim> {
        let header = peek(bytes).ok()?;
        let is_valid = is_claim(bytes)
            && header.sender == CLIENT
            && check(&Key::UNKEYED, bytes) == header.check.get();
        is_valid.then(|| ClientClaim {
            challenge: header.client.get(),
            cookie: Cookie(header.commit.get()),
            is_for_replies: header.request.get() != 0,
        })
    }
}

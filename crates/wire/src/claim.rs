//! The datagram by which a replica claims a TCP connection as its own.
//!
//! It is a header alone. Its field `client` has the challenge that the receiver wrote to the connection.

use crate::check::{Key, check};
use crate::codec::{DecodeError, Envelope, peek};
use crate::header::Kind;
use crate::part::{KIND, finish, front};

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

//! Electrode's messages as bytes: the fixed header that the kernel parses, and the bodies.
//!
//! [`encode`] and [`decode`] are inverses. Decoding takes any bytes: it never panics, never trusts
//! a length that it hasn't checked, and names the error. Nothing here does I/O.

#![forbid(unsafe_code)]

pub mod admission;
pub mod check;
pub mod cipher;
pub mod claim;
pub mod client_keys;
pub mod codec;
pub mod header;
pub mod pack;
pub mod part;
pub mod slice;

pub use check::{Key, KeyError, Keys, check, proof};
pub use cipher::{Cipher, Salts};
pub use client_keys::{ClientKey, ClientKeyError, ClientKeys, Rights, open_reply, proves_key};
pub use codec::{
    Cookie, DecodeError, Envelope, MAX_DATAGRAM, MAX_MESSAGE, MAX_RESULT, Packet, Question,
    ReplyRef, ReplyView, decode, decode_challenge, decode_reply, decode_reply_by, encode,
    encode_challenge, encode_in_segments, encode_message, encode_reply, encode_reply_of,
    encode_request, peek, put_cookie, read_verified, write_message, write_reply,
};
pub use header::{
    CLIENT, ENTRY_HEADER_BYTES, EntryHeader, FLAG_AGAIN, FLAG_BROADCAST, FLAG_CLIENT, FLAG_KERNEL,
    FLAG_NUMBER, FLAG_PACKS, HEADER_BYTES, Header, Kind,
};

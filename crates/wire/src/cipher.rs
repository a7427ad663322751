//! Encrypts messages (docs/internals/security.md, "The construction").
//!
//! An encrypted message keeps its header, with [`FLAG_ENCRYPTED`]. A trailer follows the ciphertext:
//!
//! ```text
//! | salt (12) | number (4) | tag (16) |
//! ```
//! The salt selects the sender's key of AES-GCM, and the number is the nonce.

mod layout;
#[cfg_attr(not(feature = "encryption"), path = "cipher/absent.rs")]
mod primitives;
#[cfg(all(test, feature = "encryption"))]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use electrode_vr::rules::{Rule, kept};
use zerocopy::byteorder::little_endian::U32;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::check::{BULK_BYTES, CHECK, Key, check};
use crate::codec::{DecodeError, peek};
use crate::header::{FLAG_ENCRYPTED, HEADER_BYTES, Kind};
use layout::Layout;
pub(crate) use primitives::gmac;
use primitives::{Aead, Root};

/// Whether this build can encrypt.
pub const IS_BUILT: bool = cfg!(feature = "encryption");

/// An encrypted message is so many bytes longer.
pub const TRAILER_BYTES: usize = size_of::<Trailer>();

const TAG_BYTES: usize = 16;

/// A sender takes the next salt after so many messages or bytes, well within AES-GCM's limits.
const MOST_MESSAGES: u32 = 1 << 24;
const MOST_BYTES: u64 = 1 << 36;

/// The keys of so many salts are kept. Deriving one again takes about a microsecond.
const KNOWN_SALTS: usize = 1024;

type Salt = [u8; 12];

/// The end of an encrypted message, or of a Prepare's last op.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub struct Trailer {
    /// Selects the key.
    pub salt: Salt,
    /// The nonce.
    pub number: U32,
    /// GCM's tag.
    pub tag: [u8; TAG_BYTES],
}

impl Trailer {
    /// That of a whole encrypted message. Nothing is verified.
    #[must_use]
    pub fn of(message: &[u8]) -> Option<Trailer> {
        let place = is_encrypted(message).then(|| Layout::default().find_trailer(message))??;
        Trailer::read_from_bytes(&message[place]).ok()
    }
}

/// Whether the bytes have [`FLAG_ENCRYPTED`]. Nothing is verified.
#[inline]
#[must_use]
pub fn is_encrypted(message: &[u8]) -> bool {
    const FLAGS: usize = core::mem::offset_of!(crate::Header, flags);
    message
        .get(FLAGS)
        .is_some_and(|it| it & FLAG_ENCRYPTED != 0)
}

/// A source of salts that never repeat. Clones share it.
#[derive(Clone)]
pub struct Salts(Arc<([u8; 16], AtomicU64)>);

impl Salts {
    /// `random` has to be new at each start, and so must not come from a disk.
    #[must_use]
    pub fn new(random: [u8; 16]) -> Salts {
        let random = if kept(Rule::SaltsOfThisStart) {
            random
        } else {
            [0; 16]
        };
        Salts(Arc::new((random, AtomicU64::new(0))))
    }

    fn next(&self) -> Salt {
        let (random, taken) = &*self.0;
        let number = taken.fetch_add(1, Ordering::Relaxed).to_le_bytes();
        let bytes = Root::of(random).map(|root| root.derive(b"salt", &number));
        let bytes = bytes.expect("only a cipher asks, and this build has one");
        *bytes.first_chunk().expect("it has 16 bytes")
    }
}

impl fmt::Debug for Salts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Salts(..)")
    }
}

/// Encrypts and decrypts with one secret. Clones share the nonces, so they never use the same one.
#[derive(Clone)]
pub struct Cipher(Arc<Shared>);

struct Shared {
    secret: Key,
    mac_key: Key,
    root: Root,
    salts: Salts,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    sending: Option<Sending>,
    receiving: BTreeMap<Salt, Box<Aead>>,
    layout: Layout,
}

/// This sender's key, and how much it has been used.
struct Sending {
    salt: Salt,
    key: Aead,
    messages: u32,
    bytes: u64,
}

impl Cipher {
    /// `None`: the key is no secret, or this build can't encrypt.
    #[must_use]
    pub fn new(secret: Key, salts: &Salts) -> Option<Cipher> {
        let root = Root::of(&secret.0).filter(|_| secret != Key::UNKEYED)?;
        Some(Cipher(Arc::new(Shared {
            secret,
            mac_key: Key(root.derive(b"mac", &[])),
            root,
            salts: salts.clone(),
            state: Mutex::default(),
        })))
    }

    /// The key that it was made of.
    #[must_use]
    pub fn secret(&self) -> Key {
        self.0.secret
    }

    /// The key of the checks. It isn't the secret, so a receiver that doesn't decrypt refuses every
    /// message, and never takes ciphertext for an op.
    #[must_use]
    pub fn mac_key(&self) -> Key {
        self.0.mac_key
    }

    /// Encrypts and signs an encoded message, whatever its check is. Between replicas a message without a
    /// body is only signed, like those of the programs.
    ///
    /// # Panics
    /// The bytes are no encoded message.
    pub fn encrypt(&self, message: &mut Vec<u8>) {
        let kind = peek(message).expect("it was just encoded").kind;
        if message.len() > HEADER_BYTES || kind == Kind::Request as u8 || kind == Kind::Reply as u8
        {
            let State {
                sending, layout, ..
            } = &mut *self.state();
            sending.take_if(|it| it.messages >= MOST_MESSAGES || it.bytes >= MOST_BYTES);
            let sending = sending.get_or_insert_with(|| self.next_key());
            let number = sending.messages;
            sending.messages += u32::from(kept(Rule::NonceUsedOnce));
            sending.bytes += message.len() as u64;
            let place = layout.add_trailer(message).expect("it was just encoded");
            let trailer = Trailer {
                salt: sending.salt,
                number: number.into(),
                tag: layout.change(message, |clear, text| {
                    sending.key.encrypt(number, clear, text)
                }),
            };
            message[place].copy_from_slice(trailer.as_bytes());
        }
        let check = self.check(message);
        message[CHECK].copy_from_slice(&check.to_le_bytes());
    }

    /// Whether a whole message has the check that [`Cipher::encrypt`] gives it.
    #[must_use]
    pub fn has_signed(&self, message: &[u8]) -> bool {
        peek(message).is_ok_and(|header| header.check.get() == self.check(message))
    }

    /// Decrypts a message into `out`, for [`read_verified`](crate::read_verified). It doesn't look at the
    /// check, which a Prepare in slices lacks.
    ///
    /// # Errors
    /// [`DecodeError::WrongCheck`]: the message is damaged, or of another secret.
    pub fn decrypt(&self, message: &[u8], out: &mut Vec<u8>) -> Result<(), DecodeError> {
        let State {
            receiving, layout, ..
        } = &mut *self.state();
        let place = layout.find_trailer(message);
        let trailer = place.and_then(|place| Trailer::read_from_bytes(&message[place]).ok());
        let Trailer { salt, number, tag } = trailer.ok_or(DecodeError::WrongCheck)?;
        if receiving.len() >= KNOWN_SALTS && !receiving.contains_key(&salt) {
            receiving.clear();
        }
        let key = receiving.entry(salt);
        let key = key.or_insert_with(|| Box::new(self.0.root.aead(&salt)));
        out.clear();
        out.extend_from_slice(message);
        let is_authentic = layout.change(out, |clear, text| {
            key.decrypt(number.get(), clear, text, tag)
        });
        let removed = is_authentic.then(|| layout.remove_trailer(out));
        removed.flatten().ok_or(DecodeError::WrongCheck)
    }

    /// The programs check all bytes of a short message. Of a long one the tag covers the body, so the check
    /// needs only the header, and the trailer with its padding.
    fn check(&self, message: &[u8]) -> u64 {
        const END: usize = TRAILER_BYTES + 8;
        if message.len() <= BULK_BYTES || !is_encrypted(message) {
            return check(&self.0.mac_key, message);
        }
        let mut ends = [0; HEADER_BYTES + END];
        ends[..HEADER_BYTES].copy_from_slice(&message[..HEADER_BYTES]);
        ends[HEADER_BYTES..].copy_from_slice(&message[message.len() - END..]);
        check(&self.0.mac_key, &ends)
    }

    fn next_key(&self) -> Sending {
        let salt = self.0.salts.next();
        Sending {
            salt,
            key: self.0.root.aead(&salt),
            messages: 0,
            bytes: 0,
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // A nonce is counted before it is used, so a panic leaves none to be used again.
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Those of one secret are equal.
impl PartialEq for Cipher {
    fn eq(&self, other: &Cipher) -> bool {
        self.0.secret == other.0.secret
    }
}

impl Eq for Cipher {}

impl fmt::Debug for Cipher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Cipher(..)")
    }
}

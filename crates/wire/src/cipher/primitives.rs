//! HKDF-SHA-256 and AES-128-GCM, from ring.

use ring::aead::{AES_128_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Prk, Salt};

use super::TAG_BYTES;

/// A secret from which keys are derived.
pub(super) struct Root(Prk);

/// A key of AES-GCM.
pub(super) struct Aead(LessSafeKey);

impl Root {
    /// `None`: this build has no encryption.
    #[allow(clippy::unnecessary_wraps, reason = "the other build's is None")]
    pub(super) fn of(secret: &[u8; 16]) -> Option<Root> {
        let salt = Salt::new(HKDF_SHA256, b"electrode encryption 1");
        Some(Root(salt.extract(secret)))
    }

    pub(super) fn derive(&self, purpose: &[u8], context: &[u8]) -> [u8; 16] {
        let (mut bytes, info) = ([0; 16], [purpose, context]);
        let expanded = self.0.expand(&info, &AES_128_GCM);
        (expanded.and_then(|it| it.fill(&mut bytes))).expect("AES-128 has keys of 16 bytes");
        bytes
    }

    pub(super) fn aead(&self, salt: &[u8]) -> Aead {
        let key = UnboundKey::new(&AES_128_GCM, &self.derive(b"aead", salt));
        Aead(LessSafeKey::new(key.expect("it has 16 bytes")))
    }
}

impl Aead {
    /// The caller uses each number once.
    pub(super) fn encrypt(&self, number: u32, clear: &[u8], text: &mut [u8]) -> [u8; TAG_BYTES] {
        let tag = (self.0).seal_in_place_separate_tag(nonce(number), Aad::from(clear), text);
        let tag = tag.expect("messages are far below GCM's limit");
        tag.as_ref().try_into().expect("GCM's tags have 16 bytes")
    }

    pub(super) fn decrypt(
        &self,
        number: u32,
        clear: &[u8],
        text: &mut [u8],
        tag: [u8; TAG_BYTES],
    ) -> bool {
        (self.0)
            .open_in_place_separate_tag(nonce(number), Aad::from(clear), tag.into(), text, 0..)
            .is_ok()
    }
}

/// The GMAC of bytes under a key of 16 bytes, with the nonce 0.
pub(crate) fn gmac(key: &[u8], bytes: &[u8]) -> Option<[u8; TAG_BYTES]> {
    let key = LessSafeKey::new(UnboundKey::new(&AES_128_GCM, key).ok()?);
    Some(Aead(key).encrypt(0, bytes, &mut []))
}

fn nonce(number: u32) -> Nonce {
    let mut bytes = [0; 12];
    bytes[..4].copy_from_slice(&number.to_le_bytes());
    Nonce::assume_unique_for_key(bytes)
}

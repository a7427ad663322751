//! The primitives in a build without encryption: no key can be made.

use super::TAG_BYTES;

pub(super) enum Root {}

pub(super) enum Aead {}

impl Root {
    pub(super) fn of(_: &[u8; 16]) -> Option<Root> {
        None
    }

    pub(super) fn derive(&self, _: &[u8], _: &[u8]) -> [u8; 16] {
        match *self {}
    }

    pub(super) fn aead(&self, _: &[u8]) -> Aead {
        match *self {}
    }
}

impl Aead {
    pub(super) fn encrypt(&self, _: u32, _: &[u8], _: &mut [u8]) -> [u8; TAG_BYTES] {
        match *self {}
    }

    pub(super) fn decrypt(&self, _: u32, _: &[u8], _: &mut [u8], _: [u8; TAG_BYTES]) -> bool {
        match *self {}
    }
}

pub(crate) fn gmac(_: &[u8], _: &[u8]) -> Option<[u8; TAG_BYTES]> {
    None
}

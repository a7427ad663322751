//! SipHash-2-4 over 64-bit words, as the authenticator computes it (`electrode_wire::check`;
//! Aumasson & Bernstein, 2012).

use bpf_asm::lang::*;

/// A key in registers.
pub(super) type Key = (u64, u64);

/// Copies a key from memory that user space may change.
#[function]
pub(super) fn key_of(words: &[u64; 2]) -> Key {
    (words[0], words[1])
}

/// The state of one hash.
#[derive(Typed)]
pub(super) struct SipHash {
    v0: u64,
    v1: u64,
    v2: u64,
    v3: u64,
}

impl SipHash {
    #[function]
    pub(super) fn new(key: Key) -> SipHash {
        SipHash {
            v0: key.0 ^ 0x736f_6d65_7073_6575,
            v1: key.1 ^ 0x646f_7261_6e64_6f6d,
            v2: key.0 ^ 0x6c79_6765_6e65_7261,
            v3: key.1 ^ 0x7465_6462_7974_6573,
        }
    }

    /// Adds one word.
    #[function]
    pub(super) fn word(&mut self, word: u64) {
        self.v3 ^= word;
        self.round();
        self.round();
        self.v0 ^= word;
    }

    /// Ends the hash of so many bytes. `rest` has those after the last whole word.
    #[function]
    pub(super) fn finish(&mut self, rest: u64, bytes: u64) -> u64 {
        self.word(rest | bytes << 56);
        self.v2 ^= 0xff;
        for _ in build_time!(0..4) {
            self.round();
        }
        self.v0 ^ self.v1 ^ self.v2 ^ self.v3
    }

    #[function]
    fn round(&mut self) {
        self.v0 += self.v1;
        self.v1 = self.v1.rotate_left(13) ^ self.v0;
        self.v0 = self.v0.rotate_left(32);
        self.v2 += self.v3;
        self.v3 = self.v3.rotate_left(16) ^ self.v2;
        self.v0 += self.v3;
        self.v3 = self.v3.rotate_left(21) ^ self.v0;
        self.v2 += self.v1;
        self.v1 = self.v1.rotate_left(17) ^ self.v2;
        self.v2 = self.v2.rotate_left(32);
    }
}

//! Maps by a connection's number. A command looks its connection up about twenty times.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

use electrode_vr::random::GAMMA;

pub(crate) type ById<T> = HashMap<u64, T, BuildHasherDefault<Spread>>;

/// The server counts the numbers up itself, so one multiplication spreads them.
#[derive(Default)]
pub(crate) struct Spread(u64);

impl Hasher for Spread {
    fn write(&mut self, _: &[u8]) {
        unreachable!("the keys are of type `u64`");
    }

    #[inline]
    fn write_u64(&mut self, id: u64) {
        self.0 = id.wrapping_mul(GAMMA);
    }

    #[inline]
    fn finish(&self) -> u64 {
        self.0 ^ self.0 >> 32
    }
}

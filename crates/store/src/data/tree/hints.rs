//! Where a prefetch has lately seen a key, so that the search which follows needn't compare on the way down.
//!
//! All trees of a thread share the hints, and changes leave them as they are. So a search checks the key that it finds.

use std::cell::Cell;

use super::MOST;

const HINTS: usize = 512;

const LEVEL_BITS: u32 = MOST.ilog2();

/// A hint has a path in its lowest bits, and the others from the key's hash.
const PATH: u64 = (1 << (9 * LEVEL_BITS)) - 1;

thread_local! {
    static LATEST: [Cell<u64>; HINTS] = const { [const { Cell::new(0) }; HINTS] };
}

/// The index in each node from the root down. That of a deeper tree than it has room for leads to another item.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Hint(u64);

impl Hint {
    /// Adds the index at the next level.
    #[inline]
    pub(super) fn push(&mut self, level: u32, at: usize) {
        self.0 |= (at as u64).unbounded_shl(level * LEVEL_BITS) & PATH;
    }

    /// Takes the index at the highest level that is left.
    #[inline]
    pub(super) fn pop(&mut self) -> usize {
        let at = (self.0 % MOST as u64).to_le_bytes()[0];
        self.0 >>= LEVEL_BITS;
        at.into()
    }

    /// The index in the leaf, after those of all inner nodes were taken.
    #[inline]
    pub(super) fn rest(self) -> usize {
        self.0 as usize
    }

    /// Keeps it for the key with this hash.
    #[inline]
    pub(super) fn remember(self, hash: u64) {
        LATEST.with(|hints| hints[slot(hash)].set(hash & !PATH | self.0));
    }

    #[inline]
    pub(super) fn recall(hash: u64) -> Option<Hint> {
        let known = LATEST.with(|hints| hints[slot(hash)].get());
        ((known ^ hash) & !PATH == 0).then_some(Hint(known & PATH))
    }
}

#[inline]
fn slot(hash: u64) -> usize {
    let [low, high, ..] = hash.to_le_bytes();
    usize::from(u16::from_le_bytes([low, high])) % HINTS
}

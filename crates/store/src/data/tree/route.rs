//! The way from a tree's root to a leaf.

use super::MOST;

const LEVEL_BITS: u32 = MOST.ilog2();

/// The index in each inner node from the root down, for up to 25 levels. Each level takes many times the insertions of
/// the one before.
///
/// It is a number, since the processor stalls when it copies an array whose bytes it has just written one by one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Route(u128);

impl Route {
    /// Adds the index at the next level.
    #[inline(always)]
    pub(super) fn push(&mut self, level: u32, at: usize) {
        debug_assert!(at < MOST);
        self.0 |= (at as u128) << (level * LEVEL_BITS);
    }

    /// Takes the index at the highest level that is left.
    #[inline(always)]
    pub(super) fn pop(&mut self) -> usize {
        let at = self.0 as usize % MOST;
        self.0 >>= LEVEL_BITS;
        at
    }
}

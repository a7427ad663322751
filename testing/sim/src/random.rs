//! A seeded sequence of numbers: the only source of chance here, so that a seed reproduces a run.

use electrode_vr::random::{GAMMA, SplitMix64};

/// A sequence, and what is drawn from it.
#[derive(Clone, Debug)]
pub struct Random(SplitMix64);

impl Random {
    /// The sequence of this seed.
    #[must_use]
    pub fn new(seed: u64) -> Random {
        let start = seed.wrapping_mul(GAMMA) ^ 0x5851_f42d_4c95_7f2d;
        Random(SplitMix64(start))
    }

    /// A sequence of its own, so that the draws of one part don't shift those of the others.
    pub fn fork(&mut self) -> Random {
        Random::new(self.next())
    }

    /// The next number.
    #[expect(
        clippy::should_implement_trait,
        reason = "it never ends, so it is no iterator"
    )]
    pub fn next(&mut self) -> u64 {
        self.0.next()
    }

    /// A number below `bound`, or 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound.max(1)
    }

    /// An index below `bound`, or 0.
    pub fn index(&mut self, bound: usize) -> usize {
        usize::try_from(self.below(bound as u64)).expect("below a usize")
    }

    /// True `permille` times in a thousand.
    pub fn chance(&mut self, permille: u64) -> bool {
        permille > 0 && self.below(1000) < permille
    }

    /// True `count` times in ten million.
    pub fn rarely(&mut self, count: u64) -> bool {
        count > 0 && self.below(10_000_000) < count
    }

    /// One of these.
    pub fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.index(from.len())]
    }
}

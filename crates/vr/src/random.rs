//! Random numbers that needn't be secret: for jitter, nonces, tokens and simulations.

/// The step of SplitMix64: 2^64 divided by the golden ratio. It is odd and spreads consecutive numbers, so hashes
/// multiply by it too. Stored digests depend on it.
pub const GAMMA: u64 = 0x9e37_79b9_7f4a_7c15;

/// SplitMix64 (Steele, Lea and Flood, "Fast splittable pseudorandom number generators", OOPSLA
/// 2014): equal seeds give equal sequences.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct SplitMix64(pub u64);

impl SplitMix64 {
    /// The next number.
    #[expect(
        clippy::should_implement_trait,
        reason = "it never ends, so it is no iterator"
    )]
    pub fn next(&mut self) -> u64 {
        self.skip(1);
        mixed(self.0)
    }

    /// Skips so many numbers.
    pub fn skip(&mut self, count: u64) {
        self.0 = (self.0).wrapping_add(count.wrapping_mul(GAMMA));
    }
}

/// The mixing of SplitMix64: another number for each number, and far from those of its neighbours.
#[must_use]
pub fn mixed(word: u64) -> u64 {
    let mut mixed = word;
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The numbers that the paper's own implementation (Java's `SplittableRandom`) gives for this
    /// seed.
    #[test]
    fn the_sequence_is_the_published_one() {
        let mut random = SplitMix64(1_234_567);
        let first: [u64; 3] = core::array::from_fn(|_| random.next());
        assert_eq!(
            first,
            [
                6_457_827_717_110_365_317,
                3_203_168_211_198_807_973,
                9_817_491_932_198_370_423
            ]
        );
    }
}

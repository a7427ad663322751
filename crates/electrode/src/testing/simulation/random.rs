//! The random numbers that generators of operations use.

/// A sequence of random numbers that the seed determines. Use no other source in a generator, or
/// the seed won't reproduce a failure. For another library's generator, seed it with
/// [`Random::next_u64`].
#[derive(Clone, Debug)]
pub struct Random(electrode_sim::Random);

impl Random {
    /// The sequence of this seed.
    #[must_use]
    pub fn new(seed: u64) -> Random {
        Random(electrode_sim::Random::new(seed))
    }

    /// Any number.
    pub fn next_u64(&mut self) -> u64 {
        self.0.next()
    }

    /// A number below `bound`; 0 if the bound is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.0.below(bound)
    }

    /// True in one of `n` calls, on average.
    pub fn one_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }

    /// One of the items.
    ///
    /// # Panics
    /// There is none.
    #[track_caller]
    pub fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        assert!(!items.is_empty(), "`pick` needs at least one item");
        items[self.0.index(items.len())].clone()
    }

    /// Any bytes of this length.
    pub fn bytes(&mut self, length: usize) -> Vec<u8> {
        let byte = |_| self.next_u64().to_le_bytes()[0];
        (0..length).map(byte).collect()
    }
}

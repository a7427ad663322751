//! Zipf's distribution: a few keys get most requests. The key of rank k has a share in proportion
//! to 1 / k^0.99, as in YCSB (Cooper et al., Benchmarking Cloud Serving Systems with YCSB, 2010).
//!
//! The sampler is "rejection-inversion" (Hörmann and Derflinger, Rejection-Inversion to Generate
//! Variates from Monotone Discrete Distributions, 1996). It draws from a continuous curve that can
//! be inverted, rounds to a rank, and tries again in the few cases where curve and steps differ. It
//! needs no table, so it starts at once and takes the same few bytes for any number of keys.

use super::numbers::Numbers;

const EXPONENT: f64 = 0.99;

/// A sampler of ranks.
#[derive(Clone, Copy, Debug)]
pub(super) struct Zipf {
    count: f64,
    /// The range in which points of the integral are drawn.
    low: f64,
    high: f64,
    /// A rank that lies above its point by no more than this needs no further test.
    surely: f64,
}

impl Zipf {
    /// Ranks from 0 to `count` - 1.
    pub(super) fn new(count: u32) -> Zipf {
        let count = f64::from(count);
        Zipf {
            count,
            low: integral(1.5) - 1.0,
            high: integral(count + 0.5),
            surely: 2.0 - inverse(integral(2.5) - density(2.0)),
        }
    }

    /// Draws a rank. The most frequent one is 0.
    pub(super) fn draw(&self, numbers: &mut Numbers) -> u32 {
        loop {
            let area = self.high + numbers.fraction() * (self.low - self.high);
            let point = inverse(area);
            let rank = point.round().clamp(1.0, self.count);
            if rank - point <= self.surely || area >= integral(rank + 0.5) - density(rank) {
                // The rank is whole, and no more than the count, which was a u32.
                return rank as u32 - 1;
            }
        }
    }
}

fn density(x: f64) -> f64 {
    x.powf(-EXPONENT)
}

/// The integral of [`density`], up to a constant.
fn integral(x: f64) -> f64 {
    x.powf(1.0 - EXPONENT) / (1.0 - EXPONENT)
}

/// The inverse of [`integral`].
fn inverse(area: f64) -> f64 {
    (area * (1.0 - EXPONENT)).powf(1.0 / (1.0 - EXPONENT))
}

#[cfg(test)]
mod tests {
    use super::*;

    const DRAWS: u32 = 400_000;

    /// Compares the counts with the definition by a chi-squared test. The seed is fixed, so the
    /// result is always the same.
    fn check(count: u32) {
        let zipf = Zipf::new(count);
        let mut numbers = Numbers::new(7);
        let mut seen = vec![0_u32; count as usize];
        for _ in 0..DRAWS {
            seen[zipf.draw(&mut numbers) as usize] += 1;
        }
        let weight = |rank: usize| ((rank + 1) as f64).powf(-EXPONENT);
        let total: f64 = (0..seen.len()).map(weight).sum();
        let terms = seen.iter().enumerate().map(|(rank, seen)| {
            let expected = f64::from(DRAWS) * weight(rank) / total;
            (f64::from(*seen) - expected).powi(2) / expected
        });
        let chi_squared: f64 = terms.sum();
        let free = f64::from(count - 1);
        // A true sampler exceeds its mean by four standard deviations once in thousands of seeds.
        let limit = free + 4.0 * (2.0 * free).sqrt();
        assert!(chi_squared < limit, "{count}: {chi_squared} of {limit}");
    }

    #[test]
    fn ranks_are_as_frequent_as_the_definition_says() {
        for count in [2, 3, 10, 100, 5000] {
            check(count);
        }
    }

    #[test]
    fn the_largest_count_works_too() {
        let zipf = Zipf::new(u32::MAX);
        let mut numbers = Numbers::new(1);
        let ranks: Vec<u32> = (0..DRAWS).map(|_| zipf.draw(&mut numbers)).collect();
        let share = |below: u32| {
            let count = ranks.iter().filter(|rank| **rank < below).count();
            count as f64 / f64::from(DRAWS)
        };
        // The sum of all weights is about 25.4 (Euler and Maclaurin).
        assert!((0.037..0.042).contains(&share(1)), "{}", share(1));
        assert!((0.45..0.6).contains(&share(1 << 16)), "{}", share(1 << 16));
        assert!(share(1 << 31) < 1.0);
    }
}

//! Order statistics of a few samples.

use std::cmp::Ordering;

/// The median; of an even number of samples, the upper one. The default if there are none.
pub fn median<T: Copy + Default + PartialOrd>(samples: impl IntoIterator<Item = T>) -> T {
    let sorted = sorted(samples);
    sorted.get(sorted.len() / 2).copied().unwrap_or_default()
}

/// The smallest sample that at least this share (in thousandths) of all don't exceed.
pub fn quantile<T: Copy + PartialOrd>(
    samples: impl IntoIterator<Item = T>,
    permille: usize,
) -> Option<T> {
    let sorted = sorted(samples);
    let rank = (sorted.len() * permille).div_ceil(1000);
    sorted.get(rank.saturating_sub(1)).copied()
}

/// Sorts the samples; NaN comes last.
fn sorted<T: PartialOrd>(samples: impl IntoIterator<Item = T>) -> Vec<T> {
    let is_nan = |sample: &T| sample.partial_cmp(sample) != Some(Ordering::Equal);
    let mut samples: Vec<T> = samples.into_iter().collect();
    samples.sort_unstable_by(|a, b| a.partial_cmp(b).unwrap_or(is_nan(a).cmp(&is_nan(b))));
    samples
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quantile_is_one_of_what_was_measured() {
        let at = |permille| quantile((1..=30).rev(), permille).unwrap();
        assert_eq!([at(500), at(900), at(990), at(1000)], [15, 27, 30, 30]);
        assert_eq!(quantile(0..0, 500), None);
        assert_eq!(median([f64::NAN, 3.0, 1.0, 2.0]), 3.0);
        assert_eq!(median(0..0), 0);
    }
}

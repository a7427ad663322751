//! The histogram of commit times.

/// The upper bounds of the counts, in microseconds. One more count has the rest.
pub const BOUNDS: [u64; 14] = [
    50, 100, 200, 500, 1_000, 2_000, 5_000, 10_000, 20_000, 50_000, 100_000, 200_000, 500_000,
    1_000_000,
];

/// The time within which this share of the ops was decided, in microseconds; `None` if there were
/// none. Between two bounds it is estimated.
#[must_use]
pub fn quantile(counts: &[u64], share: f64) -> Option<f64> {
    let total: u64 = counts.iter().sum();
    let wanted = total as f64 * share;
    let mut below = 0.0;
    for (at, count) in counts.iter().enumerate() {
        let count = *count as f64;
        if count > 0.0 && below + count >= wanted {
            let least = if at == 0 { 0 } else { BOUNDS[at - 1] } as f64;
            let most = BOUNDS.get(at).map_or(least, |bound| *bound as f64);
            return Some(least + (most - least) * (wanted - below) / count);
        }
        below += count;
    }
    None
}

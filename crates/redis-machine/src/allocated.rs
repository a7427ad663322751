//! The bytes of the store's allocations between two passes of defragmentation.
//!
//! Only a pass adds them up, and a snapshot or a steady load can delay the next pass for long.

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Allocated {
    /// The footprint at the first step of the present pass.
    begun_at: Option<u64>,
    /// The last sum, and the mean footprint while it was added up.
    last: Option<(u64, u64)>,
}

impl Allocated {
    /// Takes the pass's latest sum, and the present footprint.
    pub(crate) fn after_step(&mut self, sum: Option<u64>, footprint: u64, is_over: bool) {
        let first = *self.begun_at.get_or_insert(footprint);
        if let Some(sum) = sum.filter(|sum| self.last.is_none_or(|(known, _)| known != *sum)) {
            self.last = Some((sum, first.midpoint(footprint)));
        }
        if is_over {
            self.begun_at = None;
        }
    }

    /// The last sum in proportion to this footprint. Growth counts as no more than its footprint.
    pub(crate) fn at(&self, footprint: u64) -> u64 {
        let Some((sum, then)) = self.last.filter(|(_, then)| *then > 0) else {
            return footprint;
        };
        let scaled = u128::from(sum) * u128::from(footprint) / u128::from(then);
        let most = sum.saturating_add(footprint.saturating_sub(then));
        u64::try_from(scaled).map_or(most, |scaled| scaled.min(most))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sum_follows_the_data_during_a_pass_and_after_it() {
        let mut allocated = Allocated::default();
        assert_eq!(allocated.at(500), 500);
        // A store that is nearly empty has more bytes than its footprint.
        allocated.after_step(Some(3000), 100, true);
        assert_eq!([100, 10_100].map(|it| allocated.at(it)), [3000, 13_000]);
        allocated.after_step(Some(3000), 10_000, false);
        allocated.after_step(Some(14_000), 30_000, false);
        // The second walk only moves data.
        allocated.after_step(Some(14_000), 90_000, true);
        let sums = [0, 20_000, 100_000].map(|it| allocated.at(it));
        assert_eq!(sums, [0, 14_000, 70_000]);
    }
}

//! The pause after a part of the fast path has failed, before it is tried again.

/// A pause of `FIRST` nanoseconds, which doubles with each failure up to `LONGEST`.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Backoff<const FIRST: u64, const LONGEST: u64> {
    /// The latest pause; 0 without a failure.
    latest: u64,
}

impl<const FIRST: u64, const LONGEST: u64> Backoff<FIRST, LONGEST> {
    /// Counts a failure, and returns the pause after it.
    pub(super) fn fail(&mut self) -> u64 {
        self.latest = (2 * self.latest).clamp(FIRST, LONGEST);
        self.latest
    }

    /// Forgets the failures. Returns whether there were any.
    pub(super) fn reset(&mut self) -> bool {
        std::mem::take(&mut self.latest) > 0
    }
}

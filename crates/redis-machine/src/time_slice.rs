//! The time for which ops may be executed before the replica serves its clients and peers again.

use std::cell::Cell;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

const LENGTH: Duration = Duration::from_millis(1);

/// Ops that have run for this long in one step can't pause, as when a replica replaces its state.
const STALL: Duration = Duration::from_millis(100);

/// The time that ops have taken in this step of the event loop. Without a clock it is never used up.
#[derive(Debug, Default)]
pub struct TimeSlice {
    clock: Cell<Option<fn() -> Duration>>,
    used: Cell<Duration>,
    last: Cell<Duration>,
    /// The time of all earlier slices; `None` until the event loop has begun.
    earlier: Cell<Option<Duration>>,
}

impl TimeSlice {
    /// The clock outside the simulator.
    #[must_use]
    pub fn real_time() -> Duration {
        static START: LazyLock<Instant> = LazyLock::new(Instant::now);
        START.elapsed()
    }

    /// Times ops by this clock. The caller then has to [renew](TimeSlice::renew) the slice in each step.
    pub fn set_clock(&self, clock: fn() -> Duration) {
        self.clock.set(Some(clock));
    }

    /// Begins the next slice.
    pub fn renew(&self) {
        self.earlier.set(Some(self.total()));
        self.last.set(self.used.take());
    }

    /// The time that ops took in the slice before this one.
    #[must_use]
    pub fn last(&self) -> Duration {
        self.last.get()
    }

    /// Whether ops may be waiting for their turn, so that the replica must not sleep.
    #[must_use]
    pub fn has_yielded(&self) -> bool {
        self.last() >= LENGTH || self.is_used_up()
    }

    pub(crate) fn is_used_up(&self) -> bool {
        self.used.get() >= LENGTH
    }

    /// The time that all ops have taken.
    pub(crate) fn total(&self) -> Duration {
        self.earlier.get().unwrap_or_default() + self.used.get()
    }

    /// Whether the event loop gets no turn between ops: the replica replays its log, or they can't pause.
    pub(crate) fn is_stalled(&self) -> bool {
        self.earlier.get().is_none() || self.used.get() >= STALL
    }

    pub(crate) fn charge<T>(&self, work: impl FnOnce() -> T) -> T {
        let now = || self.clock.get().map_or(Duration::ZERO, |clock| clock());
        let (start, result) = (now(), work());
        self.used.update(|used| used + now().saturating_sub(start));
        result
    }
}

//! The clocks that a simulated state machine sees. A seed lasts about a second, so this adds long stretches of time, and
//! steps of the wall clock.

use super::Random;
use crate::{Context, UnixTime};

/// One op in so many comes after a long stretch, and as many after a step.
const RARELY: u64 = 12;

/// Those last up to 2^35 ms, which is 400 days.
const LONGEST: u64 = 35;

pub(super) struct Clocks {
    random: Random,
    /// What stretches have added to both clocks, and steps to the wall clock, in milliseconds.
    stretched: u64,
    stepped: i64,
    /// The log's time never decreases.
    latest: UnixTime,
}

impl Clocks {
    pub(super) fn new(seed: u64) -> Clocks {
        Clocks {
            random: Random::new(seed),
            stretched: 0,
            stepped: 0,
            latest: UnixTime(0),
        }
    }

    fn span(&mut self) -> u64 {
        let bits = 10 + self.random.below(LONGEST - 9);
        match self.random.one_in(RARELY) {
            true => self.random.below(1 << bits),
            false => 0,
        }
    }

    /// The next op's context, and whether a stretch has come before it. `ignores_steps` is about its elapsed clock.
    pub(super) fn next(&mut self, mut context: Context, ignores_steps: bool) -> (Context, bool) {
        let (stretch, step) = (self.span(), self.span().cast_signed());
        self.stretched += stretch;
        self.stepped += if self.random.one_in(2) {
            step
        } else {
            -step / 16
        };
        let wall = (context.time.0 + self.stretched).saturating_add_signed(self.stepped);
        self.latest = self.latest.max(UnixTime(wall));
        context.time = self.latest;
        context.elapsed = match ignores_steps {
            true => context.elapsed + self.stretched,
            false => self.latest.0,
        };
        (context, stretch > 0)
    }
}

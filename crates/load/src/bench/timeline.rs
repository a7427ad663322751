//! Values over time, in bounded memory.

use std::time::Duration;

use super::schedule::nanos;

/// The most steps of a timeline: two hours of seconds.
const MAX_STEPS: usize = 7200;

/// Steps of equal width. When there would be too many, each pair becomes one, twice as wide.
#[derive(Debug)]
pub struct Timeline {
    /// The width in nanoseconds.
    width: u64,
    steps: Vec<Step>,
}

/// The replies that came within a step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Step {
    /// Their number.
    pub replies: u64,
    /// The 99th percentile of their latencies, in nanoseconds. Where steps became one, it is that
    /// of the slowest.
    pub p99: u64,
}

impl Step {
    /// Adds another part of the same step.
    pub(super) fn merge(&mut self, other: Step) {
        self.replies += other.replies;
        self.p99 = self.p99.max(other.p99);
    }
}

impl Timeline {
    /// A timeline whose steps have this width as long as it isn't full.
    pub(super) fn new(width: Duration) -> Timeline {
        Timeline {
            width: nanos(width),
            steps: Vec::new(),
        }
    }

    /// The step at a time after the start.
    pub(super) fn at(&mut self, since: Duration) -> &mut Step {
        let since = nanos(since);
        while since / self.width >= MAX_STEPS as u64 {
            self.widen();
        }
        let index = usize::try_from(since / self.width).unwrap_or(MAX_STEPS);
        if self.steps.len() <= index {
            self.steps.resize(index + 1, Step::default());
        }
        &mut self.steps[index]
    }

    /// The width of all steps. The end of the run may cut the last one short.
    pub fn width(&self) -> Duration {
        Duration::from_nanos(self.width)
    }

    /// All steps up to the last one with a reply.
    pub fn steps(&self) -> &[Step] {
        &self.steps
    }

    fn widen(&mut self) {
        let pairs = self.steps.chunks(2).map(|pair| {
            let mut sum = Step::default();
            pair.iter().for_each(|step| sum.merge(*step));
            sum
        });
        self.steps = pairs.collect();
        self.width *= 2;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_run_has_wider_steps_and_loses_no_reply() {
        let mut timeline = Timeline::new(Duration::from_secs(1));
        let seconds = 3 * MAX_STEPS as u64;
        for second in 0..seconds {
            let p99 = if second == 4001 { 9 } else { 5 };
            let step = Step { replies: 2, p99 };
            timeline.at(Duration::from_secs(second)).merge(step);
        }
        assert_eq!(timeline.width(), Duration::from_secs(4));
        assert_eq!(timeline.steps().len() as u64, seconds / 4);
        for (index, step) in timeline.steps().iter().enumerate() {
            let p99 = if index == 1000 { 9 } else { 5 };
            assert_eq!(*step, Step { replies: 8, p99 }, "{index}");
        }
    }

    #[test]
    fn a_time_without_replies_is_empty_however_long_it_is() {
        let mut timeline = Timeline::new(Duration::from_millis(100));
        timeline.at(Duration::from_millis(250)).replies += 1;
        assert_eq!(timeline.steps().len(), 3);
        assert_eq!(timeline.steps()[1], Step::default());
        timeline.at(Duration::from_secs(1_000_000)).replies += 1;
        assert!(timeline.steps().len() <= MAX_STEPS);
        let replies: u64 = timeline.steps().iter().map(|step| step.replies).sum();
        assert_eq!(replies, 2);
    }
}

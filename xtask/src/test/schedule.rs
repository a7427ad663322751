//! Runs suites in two lanes, so that no CPU idles while real groups wait for their timeouts.
//!
//! The foreground runs the system tests, and beside them the other tests that depend on real time. The
//! background has the lowest priority: it compiles the remaining test binaries, and runs the tests
//! that only compute. Tests that need the CPUs to themselves run one at a time. They mostly wait,
//! so those of the system tests come first, while the background has most work.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::{panic, thread};

use anyhow::{Context, Result};

use super::report::Report;
use super::suite::{Size, Suite, Suites};
use super::tiers::{self, Lane, Tier};

/// Work other than suites, which a lane also does.
pub(super) type Checks<'c> = &'c (dyn Fn(&mut Report) -> Result<()> + Sync);

/// One run of tests.
#[derive(Clone, Copy)]
pub(super) struct Schedule<'s> {
    pub(super) suites: &'s Suites,
    /// The choice of tests, by `package/target::name`.
    pub(super) chosen: &'s (dyn Fn(&str) -> bool + Sync),
    pub(super) size: Size,
    /// Checks that depend on real time. They follow the foreground's suites.
    pub(super) foreground: Checks<'s>,
    /// Checks that only compute. They precede the background's suites.
    pub(super) background: Checks<'s>,
}

impl<'s> Schedule<'s> {
    /// A run without checks, and with random searches at a tenth of their size.
    pub(super) fn of(suites: &'s Suites, chosen: &'s (dyn Fn(&str) -> bool + Sync)) -> Self {
        Schedule {
            suites,
            chosen,
            size: Size::Tenth,
            foreground: &|_| Ok(()),
            background: &|_| Ok(()),
        }
    }

    pub(super) fn run(&self, report: &mut Report) -> Result<()> {
        // The number of suites that the background has begun. The foreground takes some when it is done.
        let begun = AtomicUsize::new(0);
        let compute = |report: &mut Report| {
            let suites: Vec<_> = self.suites.all()?.collect();
            while let Some(suite) = suites.get(begun.fetch_add(1, Ordering::Relaxed)) {
                self.run_suite(suite, Lane::Background, report)?;
            }
            Ok(())
        };
        let foreground = |report: &mut Report| {
            self.run_suite(&self.suites.system, Lane::Exclusive, report)?;
            let system =
                |report: &mut Report| self.run_suite(&self.suites.system, Lane::Foreground, report);
            let others = |report: &mut Report| {
                let mut suites = self.suites.await_others()?.iter();
                suites.try_for_each(|suite| self.run_suite(suite, Lane::Foreground, report))
            };
            at_once(&system, &others, report)?;
            (self.foreground)(report)?;
            for suite in self.suites.others()? {
                self.run_suite(suite, Lane::Exclusive, report)?;
            }
            compute(report)
        };
        let background = |report: &mut Report| {
            self.suites.others()?;
            (self.background)(report)?;
            compute(report)
        };
        in_lanes(&foreground, &background, report)
    }

    /// Runs the chosen tests that a suite has in this lane.
    fn run_suite(&self, suite: &Suite, lane: Lane, report: &mut Report) -> Result<()> {
        let is_due = |test: &&str| {
            let name = suite.qualified(test);
            tiers::lane(&name) == lane && tiers::of(&name) != Tier::Child && (self.chosen)(&name)
        };
        let tests = suite.tests.iter().map(String::as_str);
        let is_small = |test: &&str| {
            self.size == Size::Full && tiers::of(&suite.qualified(test)) == Tier::Deferred
        };
        let (small, others): (Vec<_>, _) = tests.filter(is_due).partition(is_small);
        for (tests, size) in [(small, Size::Tenth), (others, self.size)] {
            // Without a name, a binary would run all its tests.
            if !tests.is_empty() {
                report.suite(&suite.title(), &suite.run(&tests, size, lane)?);
            }
        }
        Ok(())
    }
}

/// Runs both at once. The background's processes get only the CPU time that the foreground's leave.
fn in_lanes(foreground: Checks<'_>, background: Checks<'_>, report: &mut Report) -> Result<()> {
    let lowered = |report: &mut Report| {
        // On Linux a thread has its own priority, and its child processes inherit that.
        let lowered = rustix::process::setpriority_process(None, 19);
        // The foreground waits for the background's build, so that runs in any case.
        background(report)?;
        lowered.context("lowering the priority")
    };
    at_once(foreground, &lowered, report)
}

/// Runs the second in a thread of its own.
fn at_once(first: Checks<'_>, second: Checks<'_>, report: &mut Report) -> Result<()> {
    thread::scope(|scope| {
        let lane = scope.spawn(|| {
            let mut own = Report::default();
            second(&mut own).map(|()| own)
        });
        first(report)?;
        let joined = lane.join();
        report.merge(joined.unwrap_or_else(|cause| panic::resume_unwind(cause))?);
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::sync::Barrier;

    use super::*;
    use crate::tools::output_of;

    #[test]
    fn both_lanes_run_at_once_and_count_and_only_the_background_has_the_lowest_priority() {
        let niceness = || output_of(&mut Command::new("nice")).unwrap();
        let usual = niceness();
        let both = Barrier::new(2);
        let lane = |name: &str, expected: &str, report: &mut Report| {
            both.wait();
            assert_eq!(niceness(), expected);
            report.check(name, Err(anyhow::anyhow!("a failure")));
            Ok(())
        };
        let mut report = Report::default();
        in_lanes(
            &|report| lane("first", &usual, report),
            &|report| lane("second", "19\n", report),
            &mut report,
        )
        .unwrap();
        let failures = report.failures().unwrap_err().to_string();
        assert_eq!(failures, "FAILED first, second");
    }
}

//! Runs suites one after the other, and those that only compute beside the last.

use std::{panic, thread};

use anyhow::Result;

use super::report::Report;
use super::suite::{Mode, Suite};
use super::tiers::COMPUTING;

/// A suite with those of its tests that are to run.
pub(super) type Planned<'s> = (&'s Suite, Vec<&'s str>);

pub(super) fn run(mut planned: Vec<Planned<'_>>, mode: Mode, report: &mut Report) -> Result<()> {
    let Some((last, last_tests)) = planned.pop() else {
        return Ok(());
    };
    // At full size they take longer than the last suite, and use all CPUs.
    let (beside, before): (Vec<_>, Vec<_>) = planned
        .into_iter()
        .partition(|(suite, _)| mode != Mode::Full && COMPUTING.contains(&suite.name.as_str()));
    for (suite, tests) in before {
        report.suite(&suite.title(), &suite.run(&tests, mode, || ())?);
    }
    let outcome = thread::scope(|scope| {
        let mut computing = Some(scope.spawn(|| -> Result<()> {
            for (suite, tests) in beside {
                report.suite(&suite.title(), &suite.run(&tests, Mode::Beside, || ())?);
            }
            Ok(())
        }));
        let mut computed = Ok(());
        let mut join = || {
            if let Some(thread) = computing.take() {
                computed = thread.join().unwrap_or_else(|it| panic::resume_unwind(it));
            }
        };
        let outcome = last.run(&last_tests, mode, &mut join);
        join();
        computed.and(outcome)
    })?;
    report.suite(&last.title(), &outcome);
    Ok(())
}

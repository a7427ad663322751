//! Runs the simulator's faults on the real kernel for 90 seconds: real replicas, bad links and
//! dying processes. The histories have to be linearizable. `cargo xtask chaos` runs it for longer,
//! on more replicas.

use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use electrode_chaos::{Plan, run};
use electrode_lab::root_or_skip;

/// The time limit for a group to recover. It is long because the machine may be busy.
const HEALING: Duration = Duration::from_secs(150);

/// The number of kinds of faults that may be missing, because a busy machine may not get to them.
/// `cargo xtask chaos` allows none.
const MISSED: usize = 4;

#[test]
fn ninety_seconds_of_chaos_break_nothing_that_was_promised() {
    if !root_or_skip("90 seconds of chaos on real replicas") {
        return;
    }
    // CHAOS_SEED=7 cargo test ... runs another seed.
    let seed = std::env::var("CHAOS_SEED").ok();
    let seed = seed.map_or(1, |seed| seed.parse().expect("CHAOS_SEED is a number"));
    let mut plan = Plan::new(seed, crate::ELECTRODE.into());
    plan.keep = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("chaos-{seed}"));
    plan.healing = HEALING;
    let report = run(&plan).unwrap();
    // This bypasses the harness's capture, because the report is worth reading even if the test
    // passes.
    let _ = writeln!(std::io::stderr(), "{report}");
    let kept = &report.kept;
    assert_eq!(
        report.violation, None,
        "history, timeline and logs: {kept:?}"
    );
    let missed = &report.never_happened;
    assert!(missed.len() <= MISSED, "never happened: {missed:?}");
}

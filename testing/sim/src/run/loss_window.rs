//! With adaptive durability all disks get slow, and then fast again. `checks::adaptive` judges the window of loss.

use std::rc::Rc;

use electrode_vr::LOSS_WINDOW_NS;

use super::loaded::begin;
use super::power_cuts::plan_with_receipts;
use super::{Failure, Report, broken, guarded_by, report, run_for};
use crate::Programs;
use crate::checks::adaptive::WINDOW;
use crate::checks::{Rule, Violation};
use crate::plan::MS;
use crate::random::Random;
use crate::world::World;

const FOLLOWS_DISKS: Rule = Rule {
    name: "a group commits by receipts while its disks are fast enough for the window of loss, and only then",
    source: WINDOW.source,
};

/// The milliseconds of a sync, on both sides of each threshold. Seeds take them in turn.
const SYNC_MS: [u64; 8] = [300, 15, 120, 45, 700, 60, 90, 200];

fn set_disks(world: &mut World, sync_ns: u64) {
    for node in 0..world.plan.replicas {
        world.disk(node).sync_ns = sync_ns;
    }
}

fn disks_reason(world: &World) -> Option<&'static str> {
    (0..world.plan.replicas).find_map(|node| world.process(node)?.core().disks_reason())
}

/// Fails if receipts commit in the next half second, or if they are `expected` to and don't within 6 s. A probation lasts up
/// to 4 s, and the pause after a disk that counted as hung 5 s.
fn expect_receipts(world: &mut World, expected: bool, when: &str) -> Result<(), Violation> {
    let before = world.checks.adaptive.by_receipts;
    for _ in 0..if expected { 12 } else { 1 } {
        if world.checks.adaptive.by_receipts == before {
            run_for(world, 500 * MS)?;
        }
    }
    let commits = world.checks.adaptive.by_receipts - before;
    if (commits > 0) != expected {
        let reason = disks_reason(world);
        let text =
            format!("{commits} commits by receipts {when}; the primary's reason: {reason:?}");
        return Err(broken(FOLLOWS_DISKS, text));
    }
    Ok(())
}

/// Runs the seed's speed of the disks.
///
/// # Errors
/// Receipts commit beyond the window, or not at all on fast disks, or another rule is broken.
pub fn run_loss_window(seed: u64, programs: &Rc<Programs>) -> Result<Report, Failure> {
    let mut random = Random::new(seed);
    let mut plan = plan_with_receipts(seed, &mut random);
    // The bound on ops must not end the receipts before the window does.
    plan.limits.undurable_ops = 4096;
    // Nor must a barrier, which one op in 23 is.
    plan.think = 120 * MS;
    let sync_ns = SYNC_MS[seed as usize % SYNC_MS.len()] * MS;
    guarded_by(&plan, programs, false, &mut None, |world| {
        begin(world, 300 * MS + random.below(20 * MS))?;
        set_disks(world, sync_ns);
        run_for(world, 800 * MS)?;
        // An op waits for the running sync and its own, so speeds in between may go either way.
        let is_fast = 4 * sync_ns < LOSS_WINDOW_NS;
        if is_fast || sync_ns > LOSS_WINDOW_NS {
            expect_receipts(
                world,
                is_fast,
                &format!("with syncs of {} ms", sync_ns / MS),
            )?;
        }
        // Disks that take no time at all would come before the receipts.
        set_disks(world, 10 * MS);
        // The syncs of a checkpoint that has begun are all still slow.
        run_for(world, 6 * sync_ns)?;
        expect_receipts(world, true, "after the disks got fast again")?;
        Ok(report(world))
    })
}

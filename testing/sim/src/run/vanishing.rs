//! Files vanish at any replicas, also while they start, change the view or fetch the state. A while later the power
//! is cut, and each start has to find all that was durable.

use std::rc::Rc;

use super::{Failure, Report, checked, demand_answers, demand_progress, guarded_by, judge, report};
use crate::nic::Programs;
use crate::plan::{Acceleration, MS, Plan};

/// Runs one seed.
///
/// # Errors
/// A rule was broken.
pub fn run_vanishing_files(seed: u64, programs: &Rc<Programs>) -> Result<Report, Failure> {
    let mut plan = Plan::of(seed, 300, Acceleration::Seeded).without_faults();
    (plan.disk, plan.replacement, plan.think) = (true, false, 20 * MS);
    plan.disk_delay = plan.disk_delay.max(MS);
    guarded_by(&plan, programs, false, &mut None, |world| {
        world.heal();
        demand_progress(world)?;
        let nodes = 0..world.plan.replicas;
        for _ in 0..3 {
            let earlier: Vec<_> = nodes.clone().map(|node| world.disk(node).copy()).collect();
            for _ in 0..4 {
                let node = world.anybody();
                if world.chance(300) {
                    world.isolate(node);
                } else if world.chance(500) {
                    world.join_network();
                } else if let Some(leader) = world.leader() {
                    world.hand_over(leader);
                }
                let pause = if world.chance(500) { 2 * MS } else { 60 * MS };
                world.run_until(world.now + pause);
                for node in nodes.clone() {
                    if world.process(node).is_some() && world.chance(400) {
                        world.vanish_files(node, &earlier[node]);
                    }
                }
            }
            world.heal();
            world.run_until(world.now + 300 * MS);
            demand_progress(world)?;
            world.check_promises();
            world.power_cut();
            checked(world)?;
        }
        demand_progress(world)?;
        demand_answers(world)?;
        judge(world)?;
        Ok(report(world))
    })
}

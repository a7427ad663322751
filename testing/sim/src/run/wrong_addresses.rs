//! Replicas restart with an address that no other machine reaches, and ask the group to list it.

use std::rc::Rc;

use electrode_vr::{ReplicaId, Wish};

use super::loaded::begin;
use super::power_cuts::plan_with_receipts;
use super::{Failure, Report, broken, demand_progress, guarded_by, report, run_for};
use crate::Programs;
use crate::checks::Rule;
use crate::plan::MS;
use crate::random::Random;

const REACHED: Rule = Rule {
    name: "a group lists a member only at an address that it has reached",
    source: "docs/internals/protocol.md, rule 34",
};

/// What a machine's own name may give: lines of a hosts file, a bridge for containers, and an outdated record.
const WRONG: [&str; 4] = [
    "127.0.1.1:7000",
    "[::1]:7000",
    "172.17.0.1:7000",
    "10.0.0.99:7000",
];

/// One replica after the other asks for such an address, and then returns at its real one.
///
/// # Errors
/// The group lists the address, a replica doesn't return, or another rule is broken.
pub fn run_wrong_addresses(seed: u64, programs: &Rc<Programs>) -> Result<Report, Failure> {
    let mut random = Random::new(seed);
    let mut plan = plan_with_receipts(seed, &mut random);
    (plan.checks_moves, plan.think) = (true, 40 * MS);
    guarded_by(&plan, programs, false, &mut None, |world| {
        begin(world, 300 * MS)?;
        for address in WRONG {
            let node = random.index(plan.replicas);
            let wish = Wish::Move {
                replica: ReplicaId(u8::try_from(node).expect("few replicas")),
                address: address.to_owned(),
            };
            world.crash(node, None);
            world.operator.was_refused = false;
            for _ in 0..20 {
                run_for(world, 50 * MS)?;
                world.send_to_all(&wish);
            }
            if !world.lists_addresses() || !world.operator.was_refused {
                return Err(broken(REACHED, format!("{wish:?}: {}", world.describe())));
            }
            world.start(node);
            demand_progress(world)?;
        }
        Ok(report(world))
    })
}

//! Groups on links that are narrow or long. Writers are slowed or a backup lags, and the view stays.

use std::rc::Rc;

use super::loaded::{begin, plan};
use super::{Failure, Report, broken, checked, guarded_by, report};
use crate::checks::{Rule, Violation};
use crate::nic::Programs;
use crate::plan::{MS, Plan};
use crate::world::{Link, World};

const SOURCE: &str = "docs/internals/protocol.md, rule 44";
const STAYS: Rule = Rule {
    name: "a narrow link causes no view change",
    source: SOURCE,
};
const USED: Rule = Rule {
    name: "writes get most of what the best majority's links allow",
    source: SOURCE,
};
const CATCHES_UP: Rule = Rule {
    name: "a backup whose link has room for the writes catches up",
    source: SOURCE,
};
const RISES: Rule = Rule {
    name: "a group raises its level however far its backups are",
    source: SOURCE,
};
const SAYS_SO: Rule = Rule {
    name: "a backup that lags says so",
    source: SOURCE,
};

/// The backup whose link is narrow.
const NARROW: usize = 2;
/// The nanoseconds between two looks at the group, and the looks of a second.
const STEP: u64 = 100 * MS;
const SECOND: usize = 10;

/// What is wrong with the links.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Narrow {
    /// Clients write more than any link carries.
    All,
    /// They fill 60 % of one backup's link, which is down for a second.
    Outage,
    /// The same on a wide link with a long delay.
    Far,
    /// A backup loses its state, and its link takes several timeouts for one message.
    Recovery,
    /// Clients write three times as much as one backup's link carries.
    Overloaded,
    /// Both backups are 160 ms away, and clients write more than their links carry.
    Long,
}

impl Narrow {
    /// All of them.
    pub const CASES: [Narrow; 6] = [
        Narrow::All,
        Narrow::Outage,
        Narrow::Far,
        Narrow::Recovery,
        Narrow::Overloaded,
        Narrow::Long,
    ];

    fn plan(self, seed: u64) -> Plan {
        let mut plan = plan(seed);
        (plan.large, plan.think, plan.limits.op_bytes) = (9000, 20 * MS, 256 << 10);
        // Appends to few keys would exceed the cost of a transaction.
        plan.keys = 500;
        // The log isn't trimmed, so that its length shows what was written.
        plan.limits.checkpoint_bytes = 1 << 32;
        match self {
            Narrow::All => {
                (plan.large, plan.clients, plan.pipeline, plan.think) = (40_000, 8, 4, 200 * MS)
            }
            Narrow::Long => {
                (plan.large, plan.clients, plan.pipeline, plan.think) = (9000, 16, 8, MS);
                plan.level = crate::machine::ELAPSED;
            }
            Narrow::Recovery => (plan.large, plan.think) = (40_000, 600 * MS),
            Narrow::Far => plan.limits.chunk_bytes = 16 << 10,
            // The log is too short for the backup, which then needs checkpoints.
            Narrow::Overloaded if seed % 2 == 1 => {
                (plan.limits.checkpoint_bytes, plan.limits.chunk_bytes) = (32 << 10, 4 << 10);
                plan.keys = 60;
            }
            Narrow::Outage | Narrow::Overloaded => {}
        }
        plan
    }
}

/// The commit number at each look so far.
struct Watch(Vec<u64>);

impl Watch {
    fn run(&mut self, world: &mut World, looks: usize) -> Result<(), Violation> {
        for _ in 0..looks {
            world.run_until(world.now + STEP);
            checked(world)?;
            self.0.push(world.checks.committed().last().0);
            if world.checks.views.len() > 1 {
                return Err(broken(STAYS, world.describe()));
            }
        }
        Ok(())
    }

    /// The ops of the last looks.
    fn ops(&self, looks: usize) -> u64 {
        self.0[self.0.len() - 1] - self.0[self.0.len() - 1 - looks]
    }

    /// Whether the backup lacks an op that was committed so many looks ago.
    fn lags(&self, world: &World, looks: usize) -> bool {
        let op = world.process(NARROW).map_or(0, |it| it.core().op().0);
        !world.is_normal(NARROW) || op < self.0[self.0.len().saturating_sub(1 + looks)]
    }

    fn until_caught_up(&mut self, world: &mut World, seconds: usize) -> Result<(), Violation> {
        for _ in 0..seconds * SECOND {
            self.run(world, 1)?;
            if !self.lags(world, 2) {
                return Ok(());
            }
        }
        Err(broken(CATCHES_UP, world.describe()))
    }
}

fn require_share(got: u64, possible: u64) -> Result<(), Violation> {
    match 5 * got >= 4 * possible {
        true => Ok(()),
        false => Err(broken(USED, format!("{got} of {possible}"))),
    }
}

/// The links are long from the start, so the group has to raise its level over them.
fn fill_long_links(world: &mut World) -> Result<Report, Violation> {
    const RATE: u64 = 400_000;
    world
        .links
        .extend([1, 2].map(|to| (to, Link::new(RATE, 160 * MS))));
    begin(world, 4000 * MS)?;
    let primary = |world: &World| {
        world
            .leader()
            .and_then(|it| world.process(it))
            .map(|it| it.core().snapshot())
    };
    let level = world.process(0).map(|it| it.core().epoch().level());
    if level != Some(world.plan.level) {
        return Err(broken(RISES, world.describe()));
    }
    let (before, views) = (
        primary(world).map_or(0, |it| it.log_bytes),
        world.checks.views.len(),
    );
    world.run_until(world.now + 3000 * MS);
    checked(world)?;
    if world.checks.views.len() > views {
        return Err(broken(STAYS, world.describe()));
    }
    require_share(
        (primary(world).map_or(0, |it| it.log_bytes) - before) as u64,
        3 * RATE,
    )?;
    Ok(report(world))
}

/// Runs a group without other faults.
///
/// # Errors
/// A rule was broken.
pub fn run_narrow_links(
    seed: u64,
    narrow: Narrow,
    programs: &Rc<Programs>,
) -> Result<Report, Failure> {
    guarded_by(&narrow.plan(seed), programs, false, &mut None, |world| {
        world.tcp.is_narrow = true;
        if narrow == Narrow::Long {
            return fill_long_links(world);
        }
        begin(world, 500 * MS)?;
        let mut watch = Watch(Vec::new());
        let log_bytes = |world: &World| {
            world
                .process(1)
                .map_or(0, |it| it.core().snapshot().log_bytes as u64)
        };
        world.links.insert(NARROW, Link::new(1 << 30, 0));
        watch.run(
            world,
            if narrow == Narrow::All {
                1
            } else {
                2 * SECOND + 1
            },
        )?;
        let rate = world.links[&NARROW].carried / 2;
        match narrow {
            Narrow::All => {
                const RATE: u64 = 140_000;
                world
                    .links
                    .extend([1, 2].map(|to| (to, Link::new(RATE, 0))));
                let before = log_bytes(world);
                watch.run(world, 10 * SECOND)?;
                require_share(log_bytes(world) - before, 10 * RATE)?;
            }
            Narrow::Outage | Narrow::Far => {
                let link = match narrow {
                    Narrow::Far => Link::new(100 * rate, 100 * MS),
                    _ => Link::new(rate * 5 / 3, 0),
                };
                world.links.insert(NARROW, link);
                world.isolate(NARROW);
                watch.run(world, SECOND)?;
                world.join_network();
                watch.until_caught_up(world, 5)?;
            }
            Narrow::Long => unreachable!("it has a run of its own"),
            Narrow::Recovery => {
                world.links.insert(NARROW, Link::new(200_000, 0));
                world.crash(NARROW, Some(MS));
                watch.until_caught_up(world, 15)?;
            }
            Narrow::Overloaded => {
                let usual = watch.ops(2 * SECOND);
                world.links.insert(NARROW, Link::new(rate / 3, 0));
                for _ in 0..6 * SECOND {
                    watch.run(world, 1)?;
                    let says_so = world
                        .process(NARROW)
                        .is_some_and(|it| it.health() != electrode_driver::Health::Serving);
                    if watch.lags(world, 2 * SECOND) && !says_so {
                        return Err(broken(SAYS_SO, world.describe()));
                    }
                }
                require_share(watch.ops(6 * SECOND), 3 * usual)?;
            }
        }
        Ok(report(world))
    })
}

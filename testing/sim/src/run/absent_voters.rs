//! A majority loses power while the other voters are away, and an operator lets it go on without them. They return at any
//! moment, in any state.

use std::rc::Rc;

use electrode_vr::{OpNumber, Replica, ReplicaId, View, Wish};

use super::loaded::begin;
use super::power_cuts::plan_with_receipts;
use super::{Failure, PROGRESS, Report, broken, guarded_by, report};
use crate::Programs;
use crate::checks::adaptive::CUT;
use crate::checks::{Rule, Violation};
use crate::disk::Disk;
use crate::machine::WithLedger;
use crate::plan::{MS, US};
use crate::process::Process;
use crate::random::Random;
use crate::world::World;

const PERMITTED: Rule = Rule {
    name: "a majority goes on without absent voters when an operator permits that, and only then",
    source: "docs/internals/adaptive.md, rule 55",
};
const ONLY_UNSYNCED: Rule = Rule {
    name: "such a view keeps what a quorum has synced, and an absent voter saves the rest",
    source: PERMITTED.source,
};
const ARCHIVED: Rule = Rule {
    name: "no loss takes back what an archive has",
    source: "docs/internals/adaptive.md, rule 56",
};

/// A machine that is away for so many nanoseconds returns only when the run starts it.
const FOR_LONG: u64 = 3_600_000 * MS;

/// What becomes of the absent voters at the power cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    PoweredOff,
    /// The process keeps running, with all that it has executed.
    CutOff,
    /// A primary's log is complete at its next start.
    Killed,
    /// It returns at once with an empty disk, and can't recover.
    Wiped,
}

/// What follows the power cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Course {
    /// The absent voters return when the group has gone on.
    LateReturn,
    /// They return while the permission is on its way.
    Race,
    /// The old primary is back, complete, just before the permission.
    EarlyReturn,
    /// A bare majority loses another voter as its view starts, and needs the old primary, which has kept running.
    Needed,
    /// One of a bare majority has an unverified log.
    Unverified,
    /// After a late return the same machines fail again, and the old permission is replayed.
    Replay,
}

const COURSES: [Course; 7] = [
    Course::LateReturn,
    Course::Race,
    Course::EarlyReturn,
    Course::Needed,
    Course::Unverified,
    Course::Replay,
    Course::LateReturn,
];

/// Runs the world. The other checkers end at a recorded loss, and this run goes on.
fn run_past_loss(world: &mut World, nanoseconds: u64) -> Result<(), Violation> {
    let end = world.now + nanoseconds;
    world.run_until(end);
    if world
        .violation()
        .is_some_and(|violation| violation.rule == CUT)
    {
        world.checks.accept_cut();
        world.run_until(end);
    }
    world.violation().cloned().map_or(Ok(()), Err)
}

fn cores(world: &World) -> impl Iterator<Item = &Replica<'_>> {
    (0..world.plan.replicas).filter_map(|node| world.process(node).map(Process::core))
}

/// The op of the last loss in any log.
fn logged_loss(world: &World) -> Option<OpNumber> {
    cores(world).filter_map(Replica::logged_loss).max()
}

/// Runs until the condition holds, for at most this time. Returns whether it holds.
fn run_until(
    world: &mut World,
    nanoseconds: u64,
    mut condition: impl FnMut(&mut World) -> bool,
) -> Result<bool, Violation> {
    let end = world.now + nanoseconds;
    while !condition(world) {
        if world.now >= end {
            return Ok(false);
        }
        run_past_loss(world, 10 * MS)?;
    }
    Ok(true)
}

struct Outage {
    absent: Vec<usize>,
    fate: Fate,
}

impl Outage {
    fn present(&self, world: &World) -> Vec<usize> {
        (0..world.plan.replicas)
            .filter(|node| !self.absent.contains(node))
            .collect()
    }

    fn named(&self) -> Vec<ReplicaId> {
        let index = |node: &usize| ReplicaId(u8::try_from(*node).expect("few replicas"));
        self.absent.iter().map(index).collect()
    }

    /// Cuts the power. Returns the last committed op that a quorum had synced.
    fn strike(&self, world: &mut World, random: &mut Random) -> Result<OpNumber, Violation> {
        // The absent voters' disks are ahead meanwhile.
        let hang = random.pick(&[0, 30 * MS, 70 * MS]);
        for node in self.present(world) {
            world.hang_disk(node, world.now + hang + MS);
        }
        run_past_loss(world, hang)?;
        let nodes = 0..world.plan.replicas;
        let mut synced: Vec<_> = nodes
            .map(|node| world.disk(node).book.durable_op())
            .collect();
        synced.sort_unstable();
        for node in self.present(world) {
            world.power_off(node, 2 * MS + random.below(300 * MS));
        }
        for node in self.absent.iter().copied() {
            match self.fate {
                Fate::PoweredOff => world.power_off(node, FOR_LONG),
                Fate::CutOff => world.isolate(node),
                Fate::Killed => world.crash(node, None),
                Fate::Wiped => {
                    world.power_off(node, 400 * MS);
                    *world.disk(node) = Disk::default();
                }
            }
        }
        world.checks.adaptive.may_report = true;
        Ok(synced[world.plan.faults()].min(world.checks.committed().last()))
    }

    fn permit(&self, world: &mut World, last_normal: Option<View>) {
        let absent = self.named();
        world.send_to_all(&Wish::StartWithout {
            absent,
            last_normal,
        });
    }

    /// Waits until the majority lacks only the permission, and returns its last normal view.
    fn await_request(&self, world: &mut World) -> Result<View, Violation> {
        run_past_loss(world, 1500 * MS)?;
        world.operator.waiting = None;
        run_until(world, 3000 * MS, |world| {
            self.permit(world, None);
            world.operator.waiting.is_some()
        })?;
        let is_reported = cores(world).any(|core| core.awaited_voters() == self.named());
        let waiting = world.operator.waiting.filter(|_| is_reported);
        waiting.ok_or_else(|| broken(PERMITTED, format!("nobody waits: {}", world.describe())))
    }

    /// Permits the view until the majority has committed the record of the loss.
    fn go_on(&self, world: &mut World, view: View) -> Result<(), Violation> {
        let present = self.present(world);
        let goes_on = run_until(world, 5000 * MS, |world| {
            self.permit(world, Some(view));
            let has_loss = |node: &usize| {
                world
                    .process(*node)
                    .is_some_and(|up| up.core().loss().is_some())
            };
            present.iter().all(has_loss)
        })?;
        goes_on
            .then_some(())
            .ok_or_else(|| broken(PERMITTED, world.describe()))
    }

    /// Permits the view, and lets a backup fail before it acknowledges that. The absent voters have to take its place.
    fn replace_survivor(&self, world: &mut World, view: View) -> Result<(), Violation> {
        for step in 0..50_000 {
            if logged_loss(world).is_some() {
                break;
            }
            if step % 100 == 0 {
                self.permit(world, Some(view));
            }
            run_past_loss(world, 100 * US)?;
        }
        let is_backup = |node: &usize| {
            world
                .process(*node)
                .is_some_and(|up| up.core().logged_loss().is_none())
        };
        if let Some(backup) = self.present(world).into_iter().find(is_backup) {
            world.crash(backup, None);
        }
        world.join_network();
        // Rule 55 lets the group wait for another voter if a disk's checkpoint is beyond the new log's commit number.
        let commit = cores(world)
            .filter(|core| core.logged_loss().is_some())
            .map(Replica::commit)
            .min();
        if cores(world).any(|core| Some(core.highest_checkpoint()) > commit) {
            return Ok(());
        }
        let has_loss = |world: &mut World| cores(world).all(|core| core.loss().is_some());
        let goes_on = run_until(world, 8000 * MS, has_loss)?;
        goes_on
            .then_some(())
            .ok_or_else(|| broken(PROGRESS, world.describe()))
    }

    /// Sends this permission for a while, which must start no view with a loss.
    fn permit_in_vain(&self, world: &mut World, view: Option<View>) -> Result<(), Violation> {
        let before = logged_loss(world);
        let has_started = run_until(world, 2000 * MS, |world| {
            self.permit(world, view.or(world.operator.waiting));
            logged_loss(world) > before
        })?;
        if has_started {
            return Err(broken(
                PERMITTED,
                format!("a loss is recorded: {}", world.describe()),
            ));
        }
        Ok(())
    }
}

/// All replicas return, and reach the same log and state without further writes. Returns the op of their latest loss.
fn converge(world: &mut World) -> Result<OpNumber, Violation> {
    world.heal();
    world.give_clients(0);
    let agree = |world: &mut World| {
        let ends: Vec<_> = cores(world).map(Replica::observe).collect();
        let ends: Vec<_> = ends
            .iter()
            .map(|end| (end.op, end.commit, end.log_digest, end.state_digest))
            .collect();
        world.works() && ends.iter().all(|end| *end == ends[0] && end.0 == end.1)
    };
    if !run_until(world, 8000 * MS, agree)? {
        return Err(broken(PROGRESS, world.describe()));
    }
    Ok(cores(world)
        .map(Replica::latest_loss)
        .max()
        .unwrap_or_default())
}

fn live(world: &mut World, course: Course, random: &mut Random) -> Result<(), Violation> {
    begin(world, 400 * MS + random.below(20 * MS))?;
    let outage = outage(world, course, random);
    let synced = outage.strike(world, random)?;
    if course == Course::Unverified {
        let disk = world.disk(outage.present(world)[0]);
        disk.files.tamper("durable", None);
        disk.book.unmarked();
        run_past_loss(world, 1500 * MS)?;
        outage.permit_in_vain(world, None)?;
        if !world.operator.was_refused {
            return Err(broken(
                PERMITTED,
                format!("no refusal: {}", world.describe()),
            ));
        }
        return converge(world).map(drop);
    }
    let view = outage.await_request(world)?;
    let archived = world.archiver.as_ref().and_then(|archiver| archiver.end);
    let held = |node: &usize| (*node, world.disk(*node).book.durable_op());
    let held: Vec<_> = outage.absent.iter().map(held).collect();
    if random.chance(500) {
        world.give_clients(0);
    }
    match course {
        Course::EarlyReturn => {
            world.heal();
            run_past_loss(world, 10 * MS)?;
            outage.permit_in_vain(world, Some(view))?;
        }
        Course::Needed => outage.replace_survivor(world, view)?,
        Course::Race => {
            let lead = random.below(4 * MS);
            outage.permit(world, Some(view));
            run_past_loss(world, lead)?;
            // The new primary may be the only replica that has entered its view.
            if let Some(leader) = world.leader().filter(|_| random.chance(500)) {
                world.power_off(leader, 1500 * MS);
            }
            world.join_network();
            outage.absent.iter().for_each(|node| world.start(*node));
            run_past_loss(world, 2000 * MS)?;
        }
        _ => {
            outage.go_on(world, view)?;
            run_past_loss(world, random.pick(&[0, 100 * MS, 1500 * MS]))?;
        }
    }
    let cut = converge(world)?;
    if cut == OpNumber(0) {
        return Ok(());
    }
    if cut <= synced {
        let text = format!("op {synced} was synced, and the loss is recorded at op {cut}");
        return Err(broken(ONLY_UNSYNCED, text));
    }
    if let Some(end) = archived.filter(|end| end.op >= cut) {
        let text = format!(
            "the archive has op {}, and the loss is recorded at op {cut}",
            end.op
        );
        return Err(broken(ARCHIVED, text));
    }
    for (node, op) in held {
        let has_saved = world
            .checks
            .saved
            .iter()
            .any(|saved| saved.0 == node && saved.1 >= op);
        if op >= cut && !has_saved {
            let text = format!("replica {node} has dropped its ops {cut} to {op}");
            return Err(broken(ONLY_UNSYNCED, text));
        }
    }
    // Their disks must not bring the lost ops back.
    outage
        .absent
        .iter()
        .for_each(|node| world.power_off(*node, MS));
    converge(world)?;
    if course == Course::Replay {
        world.give_clients(1_000_000);
        run_past_loss(world, 600 * MS)?;
        outage.strike(world, random)?;
        outage.await_request(world)?;
        outage.permit_in_vain(world, Some(view))?;
        converge(world)?;
    }
    Ok(())
}

fn outage(world: &World, course: Course, random: &mut Random) -> Outage {
    let (replicas, most) = (world.plan.replicas, world.plan.faults());
    let leader = world.leader().unwrap_or_default();
    let any_fate = random.pick(&[
        Fate::PoweredOff,
        Fate::CutOff,
        Fate::CutOff,
        Fate::Killed,
        Fate::Wiped,
    ]);
    let any_first = leader + random.pick(&[0, 0, 1, 2]);
    let any_count = 1 + random.index(most);
    let (first, count, fate) = match course {
        Course::EarlyReturn => (leader, any_count, Fate::Killed),
        Course::Needed => (leader, most, Fate::CutOff),
        Course::Unverified => (any_first, most, Fate::PoweredOff),
        Course::Replay => (any_first, any_count, Fate::PoweredOff),
        Course::LateReturn | Course::Race => (any_first, any_count, any_fate),
    };
    let mut absent: Vec<usize> = (first..first + count).map(|node| node % replicas).collect();
    absent.sort_unstable();
    Outage { absent, fate }
}

/// Runs the seed's outage.
///
/// # Errors
/// Rule 55 or 56 of docs/internals/adaptive.md doesn't hold.
pub fn run_absent_voters(seed: u64, programs: &Rc<Programs>) -> Result<Report, Failure> {
    let mut random = Random::new(seed);
    let mut plan = plan_with_receipts(seed, &mut random);
    // A replica with an empty disk must not begin another group.
    (plan.archives, plan.explicit_bootstrap) = (true, false);
    plan.limits.undurable_ops = random.pick(&[256, 1024]);
    if cfg!(electrode_mutations) {
        // That build has too few quorum slots for the padding's Prepares.
        plan.programs.fill(Default::default());
    }
    let course = COURSES[seed as usize % COURSES.len()];
    if course == Course::Needed {
        // The old primary's last checkpoint must not be ahead of the others' state.
        plan.limits.checkpoint_ops = 1000;
    }
    guarded_by(&plan, programs, false, &mut None, |world| {
        live(world, course, &mut random).map(|()| report(world))
    })
}

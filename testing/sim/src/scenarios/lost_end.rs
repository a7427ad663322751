//! A log loses its end while another replica is behind, and those two start first.

use electrode_vr::Status;

use super::{held, nothing_lost_and_works, quiet_as};
use crate::plan::{Acceleration, MS, Plan};
use crate::random::Random;
use crate::world::World;

/// Three replicas on disk, which take no checkpoint within a test.
fn three(seed: u64) -> World {
    let mut plan = Plan::of(seed, 100_000, Acceleration::None)
        .without_faults()
        .on_disk();
    (plan.replicas, plan.programs) = (3, vec![plan.programs[0]; 3]);
    plan.limits.checkpoint_ops = 100_000;
    quiet_as(plan)
}

fn run_for(world: &mut World, ms: u64) {
    world.run_until(world.now + ms * MS);
}

#[test]
fn a_log_without_its_marker_and_end_starts_no_view_with_a_replica_that_is_behind() {
    for (seed, short, behind) in [(1, 1, 2), (2, 2, 1), (3, 0, 2), (4, 1, 2)] {
        let (mut world, intact) = (three(seed), 3 - short - behind);
        world.crash(behind, None);
        run_for(&mut world, 300);
        world.crash(short, None);
        world.crash(intact, None);
        let disk = world.disk(short);
        disk.lose_marker_and_end(&mut Random::new(seed));
        world.start(behind);
        // The second start must not take the log for sound.
        for _ in 0..2 {
            world.crash(short, None);
            world.start(short);
            run_for(&mut world, 1000);
            held(&world);
            let (status, _) = world.process(short).unwrap().core().status_and_view();
            assert_ne!(status, Status::Normal);
        }
        world.start(intact);
        nothing_lost_and_works(&mut world);
    }
}

#[test]
fn a_group_whose_markers_are_all_lost_starts_when_all_replicas_are_up() {
    let mut world = three(5);
    for node in 0..3 {
        world.crash(node, Some(MS));
        let disk = world.disk(node);
        disk.files.tamper("durable", None);
        disk.book.unmarked();
    }
    nothing_lost_and_works(&mut world);
    assert!((0..3).all(|node| !world.disk(node).book.is_unverified));
}

#[test]
fn a_replica_that_returns_to_a_group_without_its_committed_ops_saves_them() {
    // The group's new log is shorter than the lost one, or longer.
    for (seed, meanwhile_ms) in [(6, 400), (7, 2500)] {
        let mut world = three(seed);
        world.crash(2, None);
        let old = world.disk(1).copy();
        run_for(&mut world, 1000);
        let committed = world.checks.committed().last();
        world.crash(1, None);
        // Its marker catches up.
        run_for(&mut world, 1000);
        world.crash(0, None);
        *world.disk(1) = old;
        world.checks.may_lose_ops = true;
        world.start(1);
        world.start(2);
        run_for(&mut world, meanwhile_ms);
        world.start(0);
        run_for(&mut world, 1000);
        assert!(
            matches!(world.checks.saved[..], [(0, op)] if op >= committed),
            "{:?} of {committed}: {}",
            world.checks.saved,
            world.describe()
        );
        // If its checkpoint has them, it rejoins when the group has passed that.
        let state = world.describe();
        assert!(
            world.works() || state.contains("commit number is at least"),
            "{state}"
        );
        assert!(world.is_normal(1) && world.is_normal(2), "{state}");
    }
}

//! A group whose time its caller advances, so that several can run side by side as a cluster.

use std::rc::Rc;

use electrode_driver::Health;
use electrode_store::level;

use super::{Failure, caught, checked};
use crate::nic::Programs;
use crate::plan::{Acceleration, Plan};
use crate::process::Journal;
use crate::service::{Service, plan_for};
use crate::world::World;

/// A group with a service. The checkers judge each of its steps.
pub struct Stepped {
    world: World,
    /// When the next fault comes; `None`: the group is healed.
    fault_at: Option<u64>,
}

impl std::fmt::Debug for Stepped {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for line in &self.world.trace.lines {
            writeln!(
                f,
                "{:>12.6} {:?}  {}",
                line.at as f64 / 1e6,
                line.node,
                line.text
            )?;
        }
        f.write_str(&self.world.describe())
    }
}

impl Stepped {
    /// Starts the group of a seed, at the latest level and without faults. If it is traced, `Debug` shows all events.
    #[must_use]
    pub fn new(
        seed: u64,
        acceleration: Acceleration,
        service: Rc<dyn Service>,
        programs: &Rc<Programs>,
        is_traced: bool,
    ) -> Stepped {
        Stepped::of(
            Plan::of(seed, 0, acceleration),
            service,
            programs,
            is_traced,
        )
    }

    /// The same in disk mode, on file systems of so many bytes. The members stay.
    #[must_use]
    pub fn on_small_disks(
        seed: u64,
        bytes: u64,
        service: Rc<dyn Service>,
        programs: &Rc<Programs>,
        is_traced: bool,
    ) -> Stepped {
        let mut plan = Plan::of(seed, 0, Acceleration::Seeded).on_disk();
        plan.changes = 0;
        let mut group = Stepped::of(plan, service, programs, is_traced);
        (0..group.replicas()).for_each(|node| group.enlarge_disk(node, bytes));
        group
    }

    /// The number of its replicas.
    #[must_use]
    pub fn replicas(&self) -> usize {
        self.world.plan.replicas
    }

    /// An operator adds space to a replica's disk.
    pub fn enlarge_disk(&mut self, node: usize, bytes: u64) {
        self.world
            .fault(Some(node), || format!("its disk gains {bytes} bytes"));
        self.world.disk(node).volume.enlarge(bytes);
    }

    /// Another program takes all but so many bytes of it.
    pub fn fill_disk(&mut self, node: usize, left: u64) {
        self.world.fault(Some(node), || {
            format!("its disk is filled up to {left} bytes")
        });
        let disk = self.world.disk(node);
        disk.volume.fill(&disk.files, left);
    }

    /// That program gives them back.
    pub fn empty_disk(&mut self, node: usize) {
        self.world
            .fault(Some(node), || "its disk is emptied".to_owned());
        self.world.disk(node).volume.empty();
    }

    fn journals(&self) -> impl Iterator<Item = &Journal> {
        (0..self.replicas()).filter_map(|node| self.world.process(node)?.equipment.journal.as_ref())
    }

    /// Whether the log of a replica waits for room.
    #[must_use]
    pub fn waits_for_room(&self) -> bool {
        self.journals().any(Journal::waits_for_room)
    }

    /// The replicas whose disk needs more space, whatever is deleted.
    #[must_use]
    pub fn full_disks(&self) -> Vec<usize> {
        let is_full = |node: &usize| {
            let process = self.world.process(*node);
            process
                .and_then(|it| it.equipment.journal.as_ref())
                .is_some_and(Journal::is_full)
        };
        (0..self.replicas()).filter(is_full).collect()
    }

    /// Whether every replica serves, and has room on its disk.
    #[must_use]
    pub fn all_serve(&self) -> bool {
        let serves = |node| {
            self.world
                .process(node)
                .is_some_and(|it| it.health() == Health::Serving)
        };
        (0..self.replicas()).all(serves) && !self.journals().any(Journal::is_low)
    }

    fn of(
        plan: Plan,
        service: Rc<dyn Service>,
        programs: &Rc<Programs>,
        is_traced: bool,
    ) -> Stepped {
        let mut plan = plan_for(plan, [level::LATEST; 2], service);
        // Each front has a second session, for the other groups' requests.
        plan.limits.sessions += plan.replicas;
        plan.flood = 0;
        let mut world = World::new(plan, Rc::clone(programs), is_traced);
        world.set_calm(true);
        Stepped {
            world,
            fault_at: None,
        }
    }

    /// Lets faults happen from now on, or repairs all.
    pub fn set_faulty(&mut self, is_faulty: bool) {
        match (self.fault_at, is_faulty) {
            (None, true) => {
                self.world.set_calm(false);
                self.fault_at = Some(self.world.now);
            }
            (Some(_), false) => {
                self.world.heal();
                self.fault_at = None;
            }
            _ => {}
        }
    }

    /// Runs until this simulated nanosecond.
    ///
    /// # Errors
    /// A rule was broken.
    pub fn run_until(&mut self, until: u64) -> Result<(), Failure> {
        let (world, fault_at) = (&mut self.world, &mut self.fault_at);
        let ran = caught(|| {
            world.run_until(until);
            if fault_at.is_some_and(|at| at <= until) {
                *fault_at = Some(until + world.fault_gap());
                world.clog();
                world.delay_disks();
                world.stop_some();
                match world.leader().filter(|_| world.whim(100)) {
                    Some(leader) => world.hand_over(leader),
                    None => world.break_something(),
                }
            }
            checked(world)
        });
        ran.flatten().map_err(|violation| Failure {
            seed: self.world.plan.seed,
            at: until,
            violation,
            state: String::new(),
        })
    }
}

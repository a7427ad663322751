//! A front in the simulator: code that runs in each replica's process beside the driver, with a state
//! machine and clients of its own. The Redis port is tested this way (`tests/sim/redis.rs`), so that
//! this crate needn't depend on it.

use std::cell::RefCell;
use std::fmt::Debug;
use std::net::SocketAddr;
use std::rc::Rc;

use electrode_driver::LocalClient;
use electrode_store::Kv;
use electrode_vr::CoreMachine;

use crate::nic::Programs;
use crate::plan::{Acceleration, Plan};
use crate::run::{Failure, Report, run, run_traced};

/// The store of one process.
pub type Store = Rc<RefCell<dyn CoreMachine<Snapshot = Kv>>>;

/// A replica's process that starts.
#[derive(Clone, Copy, Debug)]
pub struct Started {
    /// The replica's index.
    pub replica: usize,
    /// A random number.
    pub entropy: u64,
    /// Whether it has a log or a saved state.
    pub has_state: bool,
    /// Whether the seed's clocks allow read leases.
    pub read_leases: bool,
    /// Whether they allow leases for backups too.
    pub backup_leases: bool,
}

/// The fronts of all replicas, and their clients.
pub trait Service: Debug {
    /// The store and the front for a process that starts.
    fn start(self: Rc<Self>, started: Started) -> (Store, Box<dyn Port>);
    /// Lets the clients act at this simulated nanosecond. Once they are told to finish, returns whether
    /// they have.
    fn tick(&self, now: u64, finishes: bool) -> bool;
    /// A replica's clock has jumped ahead, as after a suspension.
    fn on_clock_jump(&self);
    /// Judges what the clients saw.
    ///
    /// # Errors
    /// What is wrong with it.
    fn verdict(&self) -> Result<(), String>;
}

/// The front of one process. It ends with the process.
pub trait Port: LocalClient {
    /// Whether a client or a datagram waits for it.
    fn is_ready(&self) -> bool;
    /// A datagram arrives.
    fn deliver(&mut self, from: SocketAddr, datagram: &[u8]);
    /// The datagrams that it has sent since the last call.
    fn take_sent(&mut self) -> Vec<(SocketAddr, Vec<u8>)>;
}

/// Runs a service through the faults of a seed. The replicas start with a release of the first level,
/// and are upgraded one by one if the second is higher. With `trace` the run's timeline is printed.
///
/// # Errors
/// A rule was broken, or the service's verdict is bad.
pub fn run_service(
    seed: u64,
    (levels, trace): ([u32; 2], bool),
    service: Rc<dyn Service>,
    programs: &Rc<Programs>,
) -> Result<Report, Failure> {
    let mut plan = plan_for(Plan::of(seed, 0, Acceleration::Seeded), levels, service);
    if seed < ADAPTIVE_SEEDS {
        plan = plan.in_usual_setup();
    }
    if !trace {
        return run(&plan, programs);
    }
    let traced = run_traced(&plan, programs, 0);
    print!("{}", traced.timeline);
    traced.outcome
}

/// From this seed on, a service's group has adaptive durability. Its checkers allow no loss, so primaries keep their tails.
pub const ADAPTIVE_SEEDS: u64 = 1 << 32;

pub(crate) fn plan_for(mut plan: Plan, levels: [u32; 2], service: Rc<dyn Service>) -> Plan {
    if plan.seed >= ADAPTIVE_SEEDS {
        plan = Plan {
            loses_tails: false,
            ..plan.adaptive()
        };
    }
    if crate::Random::new(plan.seed ^ 0xba5e).chance(400) {
        plan = plan.reading_everywhere();
    }
    // These have workloads and checkers of their own, made for the ledger's clients.
    (plan.coordination, plan.divergence) = (false, false);
    if plan.only_loss {
        (plan.only_loss, plan.loss) = (false, 100);
    }
    [plan.level, plan.later_level] = levels;
    plan.upgrade = plan.level < plan.later_level;
    plan.limits.session_requests = 64;
    plan.limits.sessions += plan.replicas;
    plan.service = Some(service);
    plan
}

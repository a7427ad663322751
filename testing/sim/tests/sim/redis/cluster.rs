//! Two or three groups as a cluster, each with the faults of a seed of its own. An operator moves slots all the time,
//! and clients follow the redirections. Between the groups, requests are lost, repeated and delayed.

mod clients;
mod history;
mod network;
mod replicas;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use electrode_redis_server::cluster::Plan;
use electrode_sim::{Acceleration, Failure, Programs, Random, Rule, Stepped, Violation};
use electrode_store::cluster::{Cluster, Phase, Shard, SlotMap};
use electrode_store::slot::{SLOTS, slot_of};

use super::{Counts, MS};
use clients::Clients;
use network::Network;
use replicas::{Group, Process};

/// What a test of many seeds has to have seen.
#[cfg(not(electrode_mutations))]
pub(super) const KINDS: [&str; 10] = [
    "cancelled",
    "counted",
    "deleted",
    "expired",
    "moves",
    "redirected",
    "restarted",
    "thawed",
    "tokens",
    "unknown",
];

const HOLDS: Rule = Rule {
    name: "a cluster's clients see one sequential store for each key",
    source: "docs/internals/cluster.md",
};

const NAME: &str = "sim";

/// The hash tags of all keys.
const TAGS: [&str; 3] = ["{a}", "{b}", "{c}"];

/// The groups' clocks advance together by so much.
const STEP: u64 = MS / 2;

/// When the faults end, and how long the cluster then has to finish.
const FAULTS_END: u64 = 2000 * MS;
const FINISHED_IN: u64 = 15_000 * MS;

fn slot(tag: usize) -> u16 {
    slot_of(TAGS[tag].as_bytes())
}

/// What the replicas, the network and the clients all see.
#[derive(Debug, Default)]
struct Shared {
    now: Cell<u64>,
    /// The last process of each replica, by its group and its index.
    processes: RefCell<BTreeMap<(Shard, usize), Rc<Process>>>,
    /// Each group's state after its last op that any replica has executed, with that op's number, and whether it
    /// has other groups' keys.
    states: RefCell<BTreeMap<Shard, (u64, Cluster, bool)>>,
    /// Ops that a group has executed, and that may come again.
    executed: RefCell<Vec<(Shard, Vec<u8>)>>,
    /// When a replica's clock last jumped ahead.
    jumped: Cell<u64>,
    counts: RefCell<Counts>,
    violation: RefCell<Option<String>>,
}

impl Shared {
    fn count(&self, kind: &'static str) {
        *self.counts.borrow_mut().entry(kind).or_default() += 1;
    }

    fn fail(&self, text: String) {
        self.violation.borrow_mut().get_or_insert(text);
    }

    /// The groups that serve a slot.
    fn owners(&self, slot: u16) -> Vec<Shard> {
        let states = self.states.borrow();
        let owning = states
            .values()
            .filter(|(_, it, _)| it.is_member() && it.map.owner(slot) == it.shard);
        owning.map(|(_, it, _)| it.shard).collect()
    }

    fn on_state(&self, op: u64, new: &Cluster, has_foreign_keys: bool) {
        let mut states = self.states.borrow_mut();
        if states.get(&new.shard).is_some_and(|known| known.0 >= op) {
            return;
        }
        let old = states.insert(new.shard, (op, new.clone(), has_foreign_keys));
        drop(states);
        let old = old
            .as_ref()
            .and_then(|it| Some((it.1.current_move()?, it.1.own.attempt)));
        if let Some((before, attempt)) = old {
            match (
                before.phase,
                new.moves
                    .iter()
                    .find(|it| it.id == before.id)
                    .map(|it| it.phase),
            ) {
                (_, Some(Phase::Done)) => self.count("moves"),
                (_, Some(Phase::Cancelled)) => self.count("cancelled"),
                (_, Some(Phase::Failed)) => {
                    self.fail(format!("a move has failed: {:?}", new.moves))
                }
                (_, Some(Phase::Copying)) if attempt.is_some() && attempt != new.own.attempt => {
                    self.count("restarted")
                }
                (Phase::Frozen, Some(Phase::Copying)) => self.count("thawed"),
                _ => {}
            }
        }
        if let Some(slot) = (0..TAGS.len())
            .map(slot)
            .find(|it| self.owners(*it).len() > 1)
        {
            self.fail(format!(
                "slot {slot} has the owners {:?}",
                self.owners(slot)
            ));
        }
    }

    /// Whether all groups agree, and nothing is left of any move.
    fn is_at_rest(&self, groups: usize) -> bool {
        let states = self.states.borrow();
        let is_idle = |(_, it, has_foreign_keys): &(u64, Cluster, bool)| {
            it.is_member()
                && it.current_move().is_none()
                && it.import.is_none()
                && !has_foreign_keys
                && it.map == states[&0].1.map
        };
        states.len() == groups && states.values().all(is_idle)
    }
}

/// Runs a seed, and returns how often each kind of event has happened.
pub(crate) fn run(seed: u64, programs: &Rc<Programs>) -> Result<Counts, Failure> {
    let (mut random, shared) = (Random::new(seed ^ 0xc1a5), Rc::new(Shared::default()));
    let count: Shard = random.pick(&[2, 2, 3]);
    let acceleration = if random.chance(100) {
        Acceleration::Seeded
    } else {
        Acceleration::None
    };
    let (boundary, batch_bytes) = (
        random.pick(&[SLOTS / 2, SLOTS]),
        random.pick(&[120, 600, 8000]),
    );
    let start = |shard: Shard| {
        let plan = Plan {
            name: NAME.into(),
            shards: None,
            resolved: Vec::new(),
            shard,
            map: SlotMap::first(|slot| Shard::from(slot >= boundary)),
            addresses: format!("host:{shard}"),
            others: (0..count)
                .filter(|it| *it != shard)
                .map(|it| (it, format!("host:{it}")))
                .collect(),
        };
        let shared = Rc::clone(&shared);
        Stepped::new(
            3 * seed + u64::from(shard),
            acceleration,
            Rc::new(Group {
                plan,
                batch_bytes,
                shared,
            }),
            programs,
            std::env::var_os("TRACE").is_some(),
        )
    };
    let mut groups: Vec<_> = (0..count).map(start).collect();
    let (mut network, mut clients) = (
        Network::new(random.fork()),
        Clients::new(&mut random, count),
    );
    for now in (STEP..).step_by(STEP as usize) {
        shared.now.set(now);
        // Each group, and the network, has bad times and good ones.
        if now % (100 * MS) == 0 && now >= 200 * MS {
            let mut is_faulty = || now < FAULTS_END && random.chance(400);
            groups
                .iter_mut()
                .for_each(|group| group.set_faulty(is_faulty()));
            network.is_faulty = is_faulty();
        }
        for group in &mut groups {
            group
                .run_until(now)
                .map_err(|failure| Failure { seed, ..failure })?;
        }
        network.tick(&shared);
        let has_finished = clients.tick(&shared, &mut network, now >= FAULTS_END);
        let is_late = now > FAULTS_END + FINISHED_IN;
        let late =
            || is_late.then(|| format!("the healed cluster doesn't finish: {:?}", shared.states));
        if let Some(text) = shared.violation.take().or_else(late) {
            let (violation, state) = (Violation { rule: HOLDS, text }, format!("{groups:?}"));
            return Err(Failure {
                seed,
                at: now,
                violation,
                state,
            });
        }
        if has_finished {
            break;
        }
    }
    Ok(shared.counts.take())
}

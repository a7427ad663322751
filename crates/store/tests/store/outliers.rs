//! Three replicas of a full cache take different memory for the same data, and report it.

use electrode_store::batch::{Commands, Header, Kind, Marks, Unit};
use electrode_store::{Kv, Reload, Voter, level, settings};
use electrode_test_commands::Random;
use electrode_vr::{
    ClientId, Context, OpNumber, Pieces as _, SplitMix64, StateMachine as _, UnixTime,
};

const KEYS: usize = 400;

const HEADER: Header = Header {
    kind: Kind::Batch,
    marks: Marks::empty(),
    seed: 0,
};

#[derive(Clone)]
struct Cache {
    replicas: [Kv; 3],
    context: Context,
    primary: u8,
    /// The replica that doesn't respond. It still executes ops, as it will when it catches up.
    absent: Option<u8>,
}

fn loaded(kv: &Kv) -> Kv {
    let (mut snapshot, mut loaded) = (Kv::default(), Kv::default());
    snapshot.add(&kv.piece(0, usize::MAX >> 1)).unwrap();
    loaded.restore(snapshot).unwrap();
    loaded
}

impl Cache {
    /// Each replica has sorted sets that were trimmed, and have stayed trees.
    fn new(level: u32) -> Cache {
        let mut cache = Cache {
            replicas: Default::default(),
            context: Context::new(OpNumber(0), ClientId(1), UnixTime(1)).at_level(level),
            primary: 0,
            absent: None,
        };
        let members = (0..130).map(|it| format!("{it} {it:x>60}"));
        let members = members.collect::<Vec<_>>().join(" ");
        for key in 0..KEYS {
            cache.run(&format!("zadd {key} {members}"));
            cache.run(&format!("zremrangebyrank {key} 0 9"));
        }
        cache.set_limit(1 << 30);
        cache
    }

    /// Replica 2 is absent while the others restart, and the cache is full without it.
    fn full_without_the_large_replica(level: u32) -> Cache {
        let mut cache = Cache::new(level);
        cache.absent = Some(2);
        cache.restart(0);
        cache.restart(1);
        cache.fill();
        assert!(cache.allocated(2) > cache.allocated(0) / 2 * 3);
        cache
    }

    fn apply(&mut self, op: &[u8]) -> Vec<u8> {
        self.context.op.0 += 1;
        let [result, others @ ..] = self
            .replicas
            .each_mut()
            .map(|kv| kv.apply(&self.context, op));
        let state = |kv: &Kv| (kv.digest(), kv.footprint(), kv.is_full());
        assert!(others.iter().all(|other| *other == result));
        assert!(self.replicas.iter().all(|kv| state(kv) == state(self.kv())));
        result
    }

    /// Returns whether the command was accepted.
    fn run(&mut self, line: &str) -> bool {
        let mut commands = Commands::default();
        commands.push(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        let unit = Unit {
            commands: commands.list(),
            ..Unit::default()
        };
        let result = self.apply(&unit.to_op(HEADER.marks, 0));
        !result.windows(4).any(|it| it == b"OOM ")
    }

    fn kv(&self) -> &Kv {
        &self.replicas[usize::from(self.primary)]
    }

    fn allocated(&self, index: usize) -> u64 {
        self.replicas[index].allocated_bytes()
    }

    fn set_limit(&mut self, limit: u64) {
        let mut stage = self.kv().stage(&self.context, 0, false);
        for (name, value) in [
            (settings::QUOTA, "0"),
            (settings::POLICY, "allkeys-random"),
            (settings::SINCE, "1"),
            (settings::MEMORY_LIMIT, &limit.to_string()),
        ] {
            stage.call_internal(&[b"hset", settings::KEY, name.as_bytes(), value.as_bytes()]);
        }
        self.apply(&stage.into_ops(HEADER, b"")[0]);
        self.settle();
    }

    /// Lowers the limit to just above the footprint.
    fn fill(&mut self) {
        self.set_limit((self.kv().footprint() + (16 << 20)) / 5 * 6 + 150_000);
    }

    /// Reports and evicts until nothing is due. The primary evicts at once after each report.
    fn settle(&mut self) {
        let present = 0b111 & !self.absent.map_or(0, |index| 1 << index);
        for round in 0..1000 {
            let report = |index: u8| {
                let voter = match index == self.primary {
                    true => Voter::Primary {
                        index,
                        quorum: 2,
                        backups: present & !(1 << index),
                    },
                    false => Voter::Backup(index),
                };
                self.replicas[usize::from(index)].measurement(voter)
            };
            let voters = std::iter::once(self.primary).chain(0..3);
            let mut reports = voters
                .filter(|it| Some(*it) != self.absent)
                .filter_map(report);
            let Some(op) = self
                .kv()
                .eviction_op(round)
                .or(reports.next().map(|it| it.op(0)))
            else {
                return;
            };
            self.apply(&op);
        }
        panic!("the reports never end");
    }

    fn restart(&mut self, index: usize) {
        self.replicas[index] = loaded(&self.replicas[index]);
        self.settle();
    }

    /// Reports go on between its steps.
    fn reload(&mut self, index: usize) {
        let mut reload = Reload::default();
        while !self.replicas[index].reload(&mut reload, 200_000) {
            self.settle();
        }
        self.settle();
    }

    fn set_roles(&mut self, primary: u8, absent: Option<u8>) {
        (self.primary, self.absent) = (primary, absent);
        self.settle();
    }
}

#[test]
fn a_large_replica_that_returns_evicts_keys_only_below_level_7() {
    let keys = [level::MEASURED, level::LATEST].map(|level| {
        let mut cache = Cache::full_without_the_large_replica(level);
        cache.set_roles(0, None);
        assert!(cache.run("set new key"));
        cache.kv().len()
    });
    assert!(keys[0] < KEYS / 3 * 2 && keys[1] == KEYS + 1, "{keys:?}");
}

#[test]
fn its_surplus_refuses_growth_while_the_quorum_needs_it_and_until_it_has_reloaded() {
    for primary in [0, 2] {
        let mut cache = Cache::full_without_the_large_replica(level::LATEST);
        cache.set_roles(0, None);
        cache.set_roles(primary, Some(1));
        let gap = cache.allocated(2) - cache.allocated(0);
        assert_eq!([0, 2].map(|index| cache.kv().surplus_of(index)), [0, gap]);
        assert!(!cache.run("set new key") && cache.run("del 0"));
        assert!(loaded(cache.kv()).is_full());
        cache.reload(2);
        assert!(cache.allocated(2) < cache.allocated(0) / 50 * 51);
        assert!(cache.kv().surplus_of(2) == 0 && cache.run("set new key"));
        assert_eq!(cache.kv().len(), KEYS);
    }
}

#[test]
fn memory_that_has_counted_still_counts_when_the_others_shrink() {
    let mut cache = Cache::new(level::LATEST);
    cache.fill();
    let footprint = cache.kv().footprint();
    cache.restart(1);
    cache.set_roles(0, Some(2));
    assert!(cache.kv().surplus_of(0) > 0 && cache.run("set new key"));
    cache.restart(2);
    cache.set_roles(1, None);
    assert!(cache.kv().footprint().abs_diff(footprint) < footprint / 100);
    cache.reload(0);
    assert!(cache.kv().footprint() < footprint / 3 * 2);
    assert_eq!(cache.kv().len(), KEYS + 1);
}

#[test]
fn no_change_of_roles_lets_one_replica_evict_a_key() {
    let mut full = Cache::full_without_the_large_replica(level::LATEST);
    full.set_roles(0, None);
    for seed in 0..electrode_testkit::cases(40) {
        let (mut cache, mut random) = (full.clone(), Random(SplitMix64(seed)));
        for step in 0..12 {
            // A replica reports before it leads: a primary's first report can't be told from a growth of all.
            let candidates = (0..3).filter(|it| Some(*it) != cache.absent);
            let candidates: Vec<u8> = candidates.collect();
            let primary = candidates[random.below(candidates.len())];
            let absent = Some(random.below(4) as u8).filter(|it| *it < 3 && *it != primary);
            cache.set_roles(primary, absent);
            assert_eq!(cache.kv().len(), KEYS, "seed {seed}, step {step}");
        }
    }
}

#[test]
fn the_estimate_of_level_7_leaves_a_measured_footprint_as_it_was() {
    let mut cache = Cache::new(level::MEASURED);
    cache.restart(0);
    cache.fill();
    let footprint = cache.kv().footprint();
    cache.context = cache.context.at_level(level::LATEST);
    assert!(cache.run("del missing"));
    assert_eq!(
        [cache.kv(), &loaded(cache.kv())].map(Kv::footprint),
        [footprint; 2]
    );
    cache.settle();
    assert!(cache.kv().len() == KEYS && cache.kv().footprint() == footprint);
}

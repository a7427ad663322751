//! Two replicas execute the same ops. Only the first one chooses keys.

use electrode_vr::{ClientId, Context, OpNumber, Pieces as _, StateMachine, UnixTime};

use super::*;
use crate::answer::{Answer, Answers};
use crate::batch::commands::put_words;
use crate::batch::{Commands, Header, Kind, Marks, Outcome, Results, Unit};
use crate::kv::{KvOp, KvResult};

/// Room for about 1,000 keys of [`Pair::set`].
const QUOTA: u64 = 100_000;

struct Pair {
    primary: Kv,
    backup: Kv,
    ops: u64,
}

fn header(kind: Kind) -> Vec<u8> {
    let (marks, seed) = (Marks::empty(), 0);
    Header { kind, marks, seed }.encode().to_vec()
}

impl Pair {
    fn new(policy: Policy) -> Pair {
        Pair::with_quota(policy, QUOTA)
    }

    fn with_quota(policy: Policy, bytes: u64) -> Pair {
        let [primary, backup] = [(); 2].map(|()| Kv::with_quota(bytes).evicting(policy));
        Pair {
            primary,
            backup,
            ops: 0,
        }
    }

    fn apply(&mut self, op: &[u8]) -> Vec<u8> {
        self.ops += 1;
        let context = Context::new(OpNumber(self.ops), ClientId(1), UnixTime(1)).at_level(2);
        let result = self.primary.apply(&context, op);
        assert_eq!(result, self.backup.apply(&context, op));
        assert_eq!(self.primary.digest(), self.backup.digest());
        result
    }

    /// Runs a command. False: it failed.
    fn run(&mut self, db: u8, line: &str) -> bool {
        let (mut commands, mut op) = (Commands::default(), header(Kind::Batch));
        commands.push(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        let commands = commands.list();
        let unit = Unit {
            db,
            commands,
            ..Unit::default()
        };
        unit.write(&mut op);
        let result = self.apply(&op);
        let outcome = Results::decode(&result).unwrap().next();
        let Some(Outcome::Executed { answers, .. }) = outcome else {
            panic!("{outcome:?}");
        };
        !matches!(Answers::new(answers).next(), Some(Answer::Error(_)))
    }

    /// Writes a key, and evicts as the front does.
    fn set(&mut self, db: u8, key: &str, options: &str) -> bool {
        let done = self.run(db, &format!("set {key} {}{options}", "v".repeat(66)));
        while let Some(op) = self.primary.eviction_op(self.ops) {
            self.apply(&op);
        }
        done
    }

    /// How many of the keys with this prefix and these numbers exist.
    fn count(&self, db: u8, prefix: &str, numbers: std::ops::Range<u32>) -> usize {
        let key = |number| format!("{prefix}{number}").into_bytes();
        let exists = |number: &u32| self.primary.describe(db, &key(*number)).is_some();
        numbers.filter(exists).count()
    }
}

#[test]
fn lru_keeps_what_another_replica_reads_and_what_is_new() {
    for policy in [Policy::AllKeysLru, Policy::VolatileLru] {
        let mut pair = Pair::new(policy);
        (0..100).for_each(|number| assert!(pair.set(3, &format!("hot{number}"), " ex 99")));
        let mut reports = 0;
        for number in 0..4000 {
            assert!(pair.set([0, 3][number % 2], &format!("k{}", number / 2), " ex 99"));
            assert!(pair.primary.used_bytes() < QUOTA);
            for key in [format!("hot{}", number % 100), "hot0".into()] {
                let used = pair.backup.note_use(3, key.as_bytes());
                reports += used.map_or(0, |it| pair.apply(&Kv::uses_op(0, &[it])).len());
            }
        }
        assert_eq!(pair.count(3, "hot", 0..100), 100, "{policy}");
        for db in [0, 3] {
            assert_eq!(pair.count(db, "k", 1800..2000), 200, "{policy}");
            assert_eq!(pair.count(db, "k", 0..1000), 0, "{policy}");
        }
        assert!(reports < 4400, "the hottest key is rarely reported");
        assert!(pair.primary.used_bytes() > QUOTA * 99 / 100);
        assert_eq!(pair.backup.evicted_keys(), 4100 - pair.backup.len() as u64);
    }
}

/// What OBJECT FREQ returns for a key of database 0, as a local read.
fn frequency(kv: &Kv, key: &str) -> i64 {
    let (mut commands, mut buffer) = (Commands::default(), Vec::new());
    commands.push(&[b"OBJECT", b"FREQ", key.as_bytes()]);
    let unit = Unit {
        commands: commands.list(),
        ..Unit::default()
    };
    match kv.read_unit(&unit, (kv.read_index(0), 0, false), &mut buffer) {
        Outcome::Executed { answers, .. }
            if let Some(Answer::Integer(counter)) = Answers::new(answers).next() =>
        {
            counter
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn lfu_keeps_what_another_replica_has_read_often_while_new_keys_pass() {
    for policy in [Policy::AllKeysLfu, Policy::VolatileLfu] {
        let (mut pair, mut reports) = (Pair::new(policy), 0);
        (0..100).for_each(|number| assert!(pair.set(0, &format!("hot{number}"), " ex 9999")));
        for number in 0..10_000 {
            let used = pair
                .backup
                .note_use(0, format!("hot{}", number % 100).as_bytes());
            reports += used.map_or(0, |it| pair.apply(&Kv::uses_op(0, &[it])).len());
        }
        assert!(reports < 1500, "{reports} reports");
        for number in 0..3000 {
            let key = format!("k{number}");
            let created = pair.backup.note_write(0, key.as_bytes());
            pair.apply(&Kv::uses_op(0, created.as_slice()));
            assert!(pair.set(0, &key, " ex 9999"));
        }
        assert_eq!(pair.count(0, "hot", 0..100), 100, "{policy}");
        assert_eq!(pair.count(0, "k", 0..1000), 0, "{policy}");
        let hot = frequency(&pair.primary, "hot0");
        assert!((7..20).contains(&hot) && hot == frequency(&pair.backup, "hot0"));
        assert_eq!(frequency(&pair.primary, "k2999"), 5);
        assert!(!pair.run(0, "object freq hot0"), "the log doesn't know it");
        let later = Context::new(OpNumber(pair.ops), ClientId(1), UnixTime(180_001));
        pair.primary.advance(&later.at_level(2));
        assert_eq!(frequency(&pair.primary, "hot0"), hot - 3);
    }
}

#[test]
fn locks_stay_and_a_store_with_nothing_to_evict_refuses_writes() {
    for (policy, name) in NAMES.into_iter().skip(1) {
        assert_eq!((name.parse(), &*policy.to_string()), (Ok(policy), name));
        let mut pair = Pair::new(policy);
        assert!(pair.set(0, "lock:0", " ex 1") && pair.set(0, "kept0", ""));
        for number in 0..1500 {
            assert!(pair.set(0, &format!("k{number}"), &format!(" ex {}", 9000 - number)));
        }
        assert!(pair.primary.used_bytes() < QUOTA, "{policy}");
        if policy == Policy::VolatileTtl {
            assert_eq!(pair.count(0, "k", 0..700), 700);
        }
        let kept = (1..2000).take_while(|number| match policy.takes_all_keys() {
            true => pair.set(0, &format!("lock:{number}"), " ex 1"),
            false => pair.set(0, &format!("kept{number}"), ""),
        });
        let kept = kept.count();
        assert!((900..1100).contains(&kept), "{policy}: {kept}");
        let prefix = ["kept", "lock:"][usize::from(policy.takes_all_keys())];
        assert_eq!(pair.count(0, prefix, 0..2000), kept + 1, "{policy}");
        assert_eq!(pair.count(0, "lock:", 0..1), 1, "{policy}");
        assert_eq!(pair.count(0, "k", 0..1500), 0, "{policy}");
    }
}

#[test]
fn an_eviction_spares_locks_changed_keys_and_those_no_longer_in_the_way() {
    let mut pair = Pair::new(Policy::AllKeysLru);
    for key in ["lock:0", "k0", "k1", "k2", "k0"] {
        pair.set(0, key, "");
    }
    let mut op = header(Kind::Evict);
    op.extend((pair.primary.used_bytes() - 1).to_le_bytes());
    for (version, key) in (1_u64..).zip(["lock:0", "k0", "k1", "k2"]) {
        put_words(&[&[0], key.as_bytes(), &version.to_le_bytes()], &mut op);
    }
    for length in Header::BYTES..=op.len() {
        pair.apply(&op[..length]);
    }
    assert_eq!((pair.primary.len(), pair.count(0, "k", 1..2)), (3, 0));
}

#[test]
fn a_group_of_level_1_refuses_writes_and_knows_no_eviction() {
    let mut kv = Kv::with_quota(10).evicting(Policy::AllKeysLru);
    let context = Context::new(OpNumber(1), ClientId(1), UnixTime(1));
    let (key, value) = (&b"k"[..], &b"v"[..]);
    let put = KvOp::Put { key, value }.encode();
    for (level, expected) in [
        (1, KvResult::Stored),
        (1, KvResult::Full),
        (2, KvResult::Stored),
    ] {
        assert_eq!(kv.eviction_op(0), None);
        let result = kv.apply(&context.at_level(level), &put);
        assert_eq!(KvResult::decode(&result), Ok(expected));
    }
    let op = kv.eviction_op(0).unwrap();
    for (level, keys) in [(1, 1), (2, 0)] {
        kv.apply(&context.at_level(level), &op);
        assert_eq!(kv.len(), keys);
    }
}

#[test]
fn the_records_of_reads_do_not_outgrow_the_store() {
    for policy in [Policy::AllKeysLru, Policy::AllKeysLfu] {
        let mut pair = Pair::new(policy);
        (0..100).for_each(|number| assert!(pair.set(0, &number.to_string(), "")));
        let hashes: Vec<_> = (0..1000).map(|number| number << 50).collect();
        pair.apply(&Kv::uses_op(0, &hashes));
        assert!((100..140).contains(&pair.primary.uses.len()), "{policy}");
        let unused = std::mem::take(&mut pair.backup).evicting(Policy::NoEviction);
        pair.backup = pair.primary.clone();
        assert!(pair.run(0, "flushall"));
        for mut kv in [pair.primary, unused] {
            let mut pass = crate::Defragmentation::default();
            while !kv.defragment(&mut pass, 1) {}
            assert!(kv.uses.len() < 10, "{policy} with {} keys", kv.len());
        }
    }
}

/// Large samples take runs of neighbours, and neighbours may be equally old.
#[test]
fn a_burst_of_writes_evicts_old_keys_in_any_order_of_their_names() {
    for policy in [Policy::AllKeysLru, Policy::VolatileLru] {
        for stride in [1, 7919, 29_999] {
            let mut pair = Pair::with_quota(policy, 10 * QUOTA);
            let key = |number: usize| format!("k{:05}", number * stride % 30_000);
            for number in 0..30_000 {
                assert!(match number % 300 {
                    299 => pair.set(0, &key(number), " ex 99"),
                    _ => pair.run(0, &format!("set {} {:066} ex 99", key(number), 0)),
                });
            }
            assert!(pair.primary.used_bytes() < 10 * QUOTA);
            let latest = (0..30_000).rev().take(pair.primary.len());
            let exists = |number| pair.primary.describe(0, key(number).as_bytes()).is_some();
            let kept = latest.take_while(|number| exists(*number)).count();
            assert!(
                kept > pair.primary.len() * 2 / 3,
                "{policy}, {stride}: {kept}"
            );
        }
    }
}

#[test]
fn an_op_evicts_only_what_the_settings_allow_when_it_is_executed() {
    for (quota, policy, evicts) in [
        ("100000", "allkeys-random", true),
        ("0", "allkeys-random", false),
        ("200000", "allkeys-random", false),
        ("100000", "noeviction", false),
        ("100000", "volatile-random", false),
    ] {
        let mut pair = Pair::new(Policy::AllKeysRandom);
        for number in 0..1200 {
            assert!(pair.run(0, &format!("set {number} {}", "v".repeat(66))));
        }
        let op = pair.primary.eviction_op(1).unwrap();
        let line = format!("hset settings since 1 maxmemory {quota} maxmemory-policy {policy}");
        let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
        let context = Context::new(OpNumber(pair.ops + 1), ClientId(1), UnixTime(1)).at_level(2);
        let mut stage = pair.primary.stage(&context, 0, false);
        stage.call_internal(&words);
        let (kind, marks) = (Kind::Batch, Marks::empty());
        for effects in stage.into_ops(
            Header {
                kind,
                marks,
                seed: 0,
            },
            b"",
        ) {
            pair.apply(&effects);
        }
        pair.apply(&op);
        assert_eq!(pair.count(0, "", 0..1200) < 1200, evicts, "{line}");
    }
}

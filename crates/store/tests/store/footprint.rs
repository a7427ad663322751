//! Expiry that keeps up, the memory limit, and a snapshot that arrives in a file.

use std::sync::{Arc, Mutex};

use electrode_store::batch::{Commands, Header, Kind, Marks, Unit};
use electrode_store::{Kv, KvResult, Spool, Voter, level, settings};
use electrode_test_commands::{Workload, all_shapes};
use electrode_vr::{
    ClientId, Context, CoreMachine as _, OpNumber, Pieces as _, StateMachine as _, UnixTime,
};

use crate::support::{Reply, Store};

const HEADER: Header = Header {
    kind: Kind::Batch,
    marks: Marks::empty(),
    seed: 0,
};

fn store_with(fields: &[(&str, &str)]) -> Store {
    let mut store = Store {
        time: 1000,
        ..Store::default()
    };
    configure(&mut store, fields);
    store
}

fn configure(store: &mut Store, fields: &[(&str, &str)]) {
    let (op, time) = (OpNumber(store.op + 1), UnixTime(store.time));
    let context = Context::new(op, ClientId(1), time).at_level(level::LATEST);
    let mut stage = store.kv.stage(&context, 0, false);
    let usual = [
        (settings::QUOTA, "0"),
        (settings::POLICY, "noeviction"),
        (settings::SINCE, "1"),
    ];
    for (name, value) in usual.iter().chain(fields) {
        stage.call_internal(&[b"hset", settings::KEY, name.as_bytes(), value.as_bytes()]);
    }
    store.apply(&stage.into_ops(HEADER, b"")[0]);
}

/// Executes the lines as one op. Returns whether none was refused for lack of memory.
fn batch(store: &mut Store, lines: impl Iterator<Item = String>) -> bool {
    let (mut commands, mut op) = (Commands::default(), HEADER.encode().to_vec());
    lines.for_each(|line| commands.push(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>()));
    let commands = commands.list();
    Unit {
        commands,
        ..Unit::default()
    }
    .write(&mut op);
    !store.apply(&op).windows(4).any(|it| it == b"OOM ")
}

#[test]
fn expiry_keeps_up_with_long_batches() {
    for line in [
        "set k# v px 5",
        "hsetex h# px 5 fields 2 a 1 b 2",
        "hsetex h px 5 fields 1 f# 1",
    ] {
        let (mut store, mut sizes) = (store_with(&[]), Vec::new());
        for round in 0..40 {
            store.time += 1;
            batch(
                &mut store,
                (0..500).map(|it| line.replace('#', &format!("{round:02}:{it}"))),
            );
            sizes.push(store.kv.used_bytes());
        }
        assert!(sizes[39] <= sizes[10], "{line}: {sizes:?}");
    }
}

#[test]
fn expired_keys_cause_no_refusal_and_no_eviction() {
    for policy in ["noeviction", "allkeys-random"] {
        let mut store = store_with(&[(settings::QUOTA, "1000000"), (settings::POLICY, policy)]);
        let mut short_lived = (0..).map(|it| format!("set {it} v px 5"));
        while store.kv.used_bytes() < 990_000 {
            assert!(batch(&mut store, short_lived.by_ref().take(100)));
        }
        store.time += 10;
        for round in 0..9 {
            let value = "v".repeat(1000);
            assert!(batch(
                &mut store,
                (0..100).map(|it| format!("set live:{round}:{it} {value}"))
            ));
            assert_eq!(store.kv.eviction_op(round), None, "{policy}");
        }
    }
}

#[test]
fn a_memory_limit_refuses_or_evicts_by_the_footprint() {
    for (policy, bytes) in [
        ("noeviction", 100),
        ("allkeys-lru", 100),
        ("allkeys-lru", 20_000),
    ] {
        // The port refuses a limit as low as this; the store doesn't.
        let mut store = store_with(&[
            (settings::MEMORY_LIMIT, "25000000"),
            (settings::POLICY, policy),
        ]);
        let (most, value) = (store.kv.most_footprint().unwrap(), "v".repeat(bytes));
        let refused = (0..most / bytes as u64 / 20).filter(|round| {
            let is_taken = batch(
                &mut store,
                (0..30).map(|it| format!("set {round}:{it} {value}")),
            );
            while let Some(op) = store.kv.eviction_op(store.op) {
                store.apply(&op);
            }
            !is_taken
        });
        assert_eq!(refused.count() > 0, policy == "noeviction");
        assert!(store.kv.footprint().abs_diff(most) < most / 50, "{policy}");
        assert_eq!(store.kv.quota(), None);
        store.run(&["flushall"]);
        assert_eq!(store.kv.footprint(), 0);
    }
}

#[test]
fn full_disks_refuse_growth_and_allow_deletion() {
    let mut store = store_with(&[(settings::DISK_FULL, "yes")]);
    assert!(
        matches!(store.reply(&["set", "a", "1"]), Reply::Error(it) if it.starts_with("MISCONF"))
    );
    assert_eq!(store.reply(&["del", "a"]), Reply::Integer(0));
    assert_eq!(store.kv.credit(10).ops, 0);
}

#[derive(Debug, Default)]
struct File(Mutex<Vec<u8>>);

impl Spool for File {
    fn write_at(&self, offset: u64, bytes: &[u8]) -> std::io::Result<()> {
        let mut file = self.0.lock().unwrap();
        file.truncate(offset as usize);
        file.extend(bytes);
        Ok(())
    }

    fn read_at(&self, offset: u64, count: usize) -> std::io::Result<Vec<u8>> {
        Ok(self.0.lock().unwrap()[offset as usize..][..count].to_vec())
    }
}

#[test]
fn a_snapshot_in_a_file_is_the_same_and_holds_no_keys() {
    let mut store = store_with(&[]);
    let lines = [
        "set a# 1 px 100",
        "hsetex h px 100 fields 1 f# 1",
        "rpush l #",
        "copy l l# db 3",
    ];
    batch(
        &mut store,
        (0..600).map(|it| lines[it % 4].replace('#', &it.to_string())),
    );
    let bytes = store.kv.piece(0, usize::MAX);
    let sent = store.kv.read_from(Arc::new(File(bytes.clone().into())));
    assert!(sent.is_empty() && sent.piece(0, usize::MAX) == bytes && !store.kv.has_clones());
    assert_eq!(sent.digest(), store.kv.digest());
    let (mut snapshot, mut old) = (Kv::spooling(Arc::new(File::default())), store_with(&[]));
    old.run(&["set", "old", "1"]);
    for piece in bytes.chunks(777) {
        snapshot.add(piece).unwrap();
        if snapshot.length() == 777 {
            assert!(old.kv.restore(snapshot.clone()).is_err() && old.kv.len() == 1);
        }
    }
    assert!(snapshot.is_empty() && snapshot.piece(0, usize::MAX) == bytes);
    assert_eq!(snapshot.digest(), store.kv.digest());
    old.kv.restore(snapshot).unwrap();
    assert_eq!(old.kv, store.kv);
}

#[test]
fn a_snapshot_in_a_file_has_the_digest_of_any_values() {
    for seed in 0..electrode_testkit::cases(60) {
        let mut store = store_with(&[]);
        let mut workload = Workload::new(seed, 64 << 10);
        for call in (0..150).flat_map(|_| workload.calls()) {
            run_long(&mut store, &call, false);
        }
        store.run(&["setrange", "chunks", "200000", "x"]);
        let mut snapshot = Kv::spooling(Arc::new(File::default()));
        snapshot.add(&store.kv.piece(0, usize::MAX)).unwrap();
        assert_eq!(snapshot.digest(), store.kv.digest(), "seed {seed}");
    }
}

/// Executes a call as a long op, alone or in a transaction.
fn run_long(store: &mut Store, words: &[String], atomic: bool) {
    let header = Header {
        marks: Marks::LONG,
        ..HEADER
    };
    let (mut commands, mut op) = (Commands::default(), header.encode().to_vec());
    commands.push(&words.iter().map(String::as_bytes).collect::<Vec<_>>());
    let commands = commands.list();
    Unit {
        atomic,
        commands,
        ..Unit::default()
    }
    .write(&mut op);
    store.apply(&op);
}

#[test]
fn beyond_the_ceiling_no_command_adds_more_than_a_deadline_or_a_consumer() {
    const DEADLINE: u64 = 54;
    const CONSUMERS: u64 = 500;
    for seed in 0..6 {
        let (mut store, mut workload) = (store_with(&[]), Workload::new(seed, 200));
        (0..1500).for_each(|_| run_long(&mut store, &workload.call(), false));
        run_long(
            &mut store,
            &["setrange", "ballast", "26000000", "x"].map(String::from),
            false,
        );
        configure(&mut store, &[(settings::MEMORY_LIMIT, "25000000")]);
        for (turn, shape) in all_shapes().flat_map(|it| [it; 4]).enumerate() {
            let (kv, words) = (store.kv.clone(), workload.call_of(shape));
            let mut copy = Store {
                kv,
                op: store.op,
                time: store.time,
            };
            run_long(&mut copy, &words, turn % 2 == 1);
            assert!(
                copy.kv.footprint()
                    <= store.kv.footprint()
                        + if shape.starts_with('x') {
                            CONSUMERS
                        } else {
                            DEADLINE
                        },
                "seed {seed}: {words:?}"
            );
        }
    }
}

#[test]
fn pending_entries_count_for_the_limit_and_a_new_worker_can_take_them_over() {
    let mut store = store_with(&[]);
    batch(&mut store, (0..1000).map(|_| "xadd s * a b".to_owned()));
    batch(&mut store, ["xgroup create s g 0".to_owned()].into_iter());
    let before = store.kv.footprint();
    assert!(batch(
        &mut store,
        ["xreadgroup group g old count 900 streams s >".to_owned()].into_iter()
    ));
    assert!(store.kv.footprint() - before > 900 * 100);
    run_long(
        &mut store,
        &["setrange", "ballast", "26000000", "x"].map(String::from),
        false,
    );
    configure(&mut store, &[(settings::MEMORY_LIMIT, "25000000")]);
    let mut is_taken = |line: &str| batch(&mut store, [line.to_owned()].into_iter());
    assert!(!is_taken("xreadgroup group g new count 1 streams s >"));
    assert!(is_taken("xautoclaim s g a-longer-name 0 0"));
    assert!(is_taken(
        "xreadgroup group g third noack count 1 streams s >"
    ));
}

/// `#` is a number of 7 digits, `%` is that of its hundred, and `?` is 16 random digits.
#[test]
fn data_takes_little_memory_and_no_more_than_its_footprint() {
    const COUNT: u64 = 6000;
    for (line, most) in [
        ("set ? ?", 60),
        ("set ??12345 ?", 82),
        ("set key:00000# ?", 46),
        ("set shop:session:00000000000000000# ?", 50),
        ("set ? text??????", 160),
        ("set ? ????????", 195),
        ("set ? ? ex 100", 68),
        ("set ?????? ??????? ex 100", 420),
        ("hset user:# name n# age 42 city Berlin", 100),
        ("hset h% # #", 14),
        ("hset h ? ?", 44),
        ("hset h ? ??????", 175),
        ("hsetex h ex 100 fields 1 ? ?", 105),
        ("hsetex # ex 100 fields 1 a b", 130),
        ("hsetex # ex 100 fields 2 ?? web x?? ios", 330),
        ("zadd # 1 ?????????????????", 380),
        ("hset # text ?????????????????", 380),
        ("sadd s% #", 8),
        ("sadd s ?", 24),
        ("zadd z% # #", 12),
        ("zadd z # ?", 56),
        ("zadd z # ????", 175),
        ("rpush l #", 6),
        ("rpush l ?????????????????????", 362),
        ("lpush l ?????????????????????", 362),
        ("xadd x * sensor # temperature 21 humidity 40 status ok", 30),
        ("xadd # * a b", 350),
    ] {
        let mut store = Store::default();
        let mut lines = (0..COUNT).map(|number| {
            let (random, number) = (
                electrode_vr::SplitMix64(number).next(),
                1_000_000 + number * 1021 % COUNT,
            );
            let line = line
                .replace('#', &number.to_string())
                .replace('%', &(number / 100).to_string());
            line.replace('?', &format!("{random:016x}"))
        });
        (0..COUNT / 100).for_each(|_| assert!(batch(&mut store, lines.by_ref().take(100))));
        let (bytes, footprint) = (store.kv.allocated_bytes(), store.kv.footprint());
        let each = [bytes, footprint].map(|all| all.div_ceil(COUNT));
        println!("{line}: bytes and footprint {each:?}");
        assert!(bytes <= footprint.min(most * COUNT), "{line}");
    }
}

#[test]
fn keys_of_any_size_fit_their_footprint_and_fill_their_leaves_after_a_restart() {
    const COUNT: u64 = 3000;
    for key in [8, 37, 80, 81] {
        for value in (0..140).step_by(7).chain([128, 129, 255]) {
            let mut store = Store::default();
            let mut lines = (0..COUNT).map(|number| {
                let random = electrode_vr::SplitMix64(number).next() >> 32;
                format!("set {random:x<key$x} {:0value$}", 0)
            });
            (0..COUNT / 100).for_each(|_| assert!(batch(&mut store, lines.by_ref().take(100))));
            let (mut snapshot, mut restored) = (Kv::default(), Kv::default());
            snapshot.add(&store.kv.piece(0, usize::MAX)).unwrap();
            restored.restore(snapshot).unwrap();
            let [before, after] = [&store.kv, &restored].map(Kv::allocated_bytes);
            let footprint = store.kv.footprint();
            assert!(
                before <= footprint && after <= before + before / 50,
                "{key}, {value}: {before} and {after} of {footprint}"
            );
        }
    }
}

#[test]
fn level_5_lowers_the_footprint_and_a_snapshot_keeps_that() {
    let (mut kv, context) = (
        Kv::default(),
        Context::new(OpNumber(1), ClientId(1), UnixTime(1)),
    );
    let (key, value) = (&[7; 37], &[7; 16]);
    kv.apply(
        &context.at_level(level::CHAINS),
        &electrode_store::KvOp::Put { key, value }.encode(),
    );
    assert_eq!(kv.footprint(), 212);
    kv.advance(&context.at_level(level::FINGERPRINTS));
    let mut restored = Kv::default();
    restored.add(&kv.piece(0, usize::MAX)).unwrap();
    assert_eq!([kv.footprint(), restored.footprint()], [93; 2]);
}

#[test]
fn a_measurement_counts_from_level_6_and_data_beyond_the_limit_can_be_deleted() {
    let mut store = store_with(&[]);
    // The estimate is too low for hashes with a field that is too long for a page.
    let field = "f".repeat(260);
    for round in 0..80 {
        let lines = (0..100).map(|key| format!("hset {round}:{key} {field} v"));
        assert!(batch(&mut store, lines));
    }
    let estimate = store.kv.footprint();
    let limit = (estimate + (16 << 20) + 1000) / 4 * 5;
    configure(&mut store, &[(settings::MEMORY_LIMIT, &limit.to_string())]);
    let measurement = store.kv.measurement(Voter::Primary {
        index: 0,
        quorum: 1,
        backups: 0,
    });
    let op = measurement.unwrap().op(0);

    let context = Context::new(OpNumber(store.op), ClientId(1), UnixTime(store.time));
    let result = store.kv.apply(&context.at_level(level::FINGERPRINTS), &op);
    assert_eq!(result, KvResult::BadOperation.encode());
    assert!(store.kv.footprint() == estimate && !store.kv.is_full());

    store.apply(&op);
    assert!(store.kv.footprint() == store.kv.allocated_bytes() && store.kv.is_full());
    assert_eq!(store.reply(&["del", "0:0"]), Reply::Integer(1));
}

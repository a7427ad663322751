//! Two stores and the ops between them, step by step. The simulator adds replication, faults and real timing.

mod mistakes;
mod patches;
mod scan;

use electrode_vr::{
    ClientId, Context, CoreMachine as _, OpNumber, Pieces as _, StateMachine as _, UnixTime,
};

use super::*;
use crate::answer::{Answer, Answers};
use crate::batch::{Commands, Header, Kind, Marks, Outcome, Results, Unit};
use crate::slot::{PAUSED, SLOTS, slot_of};
use crate::{Kv, KvOp, level};

/// A group whose clocks are set by hand.
struct Group {
    store: Kv,
    context: Context,
}

impl Group {
    fn new(elapsed: u64) -> Group {
        let context = Context::new(OpNumber(1), ClientId(7), UnixTime(1000));
        let (store, mut context) = (Kv::default(), context.at_level(level::SETTINGS));
        context.elapsed = elapsed;
        Group { store, context }
    }

    /// After each op the store goes on from its snapshot, so nothing can live only in memory.
    fn apply(&mut self, op: &[u8]) -> Vec<u8> {
        let result = self.store.apply(&self.context, op);
        let (mut copy, digest) = (Kv::default(), self.store.digest());
        copy.add(&self.store.piece(0, usize::MAX)).unwrap();
        self.store.restore(copy).unwrap();
        assert_eq!(self.store.digest(), digest);
        result
    }

    fn ask(&mut self, op: &Op<'_>) -> Reply {
        Reply::decode(&self.apply(&op.encode(1, false)))
    }

    #[track_caller]
    fn done(&mut self, op: &Op<'_>) {
        assert_eq!(self.ask(op), Reply::Done);
    }

    fn cluster(&self) -> &Cluster {
        self.store.cluster().unwrap()
    }

    fn advance(&mut self, transition: Transition) -> Reply {
        let step = self.cluster().step;
        self.ask(&Op::Advance { step, transition })
    }

    fn learn(&mut self, other: &Group) {
        let known = self.cluster().peers.get(&other.cluster().shard);
        let replaces = Some(known.map(|it| it.profile.incarnation));
        self.done(&Op::Learn {
            report: other.cluster().report(),
            replaces,
        });
    }

    /// The items of the answers to commands, which semicolons separate, or the refusal.
    fn run(&mut self, lines: &str) -> String {
        let mut commands = Commands::default();
        (lines.split(';'))
            .for_each(|it| commands.push(&it.split(' ').map(str::as_bytes).collect::<Vec<_>>()));
        let (kind, marks, atomic) = (Kind::Batch, Marks::LONG, true);
        let mut op = Header {
            kind,
            marks,
            seed: 1,
        }
        .encode()
        .to_vec();
        Unit {
            atomic,
            commands: commands.list(),
            ..Unit::default()
        }
        .write(&mut op);
        let result = self.apply(&op);
        let text = |item| match item {
            Answer::Bulk(bytes) => bytes.escape_ascii().to_string(),
            other => format!("{other:?}"),
        };
        match Results::decode(&result).unwrap().next().unwrap() {
            Outcome::Executed { answers, .. } => Answers::new(answers)
                .map(text)
                .collect::<Vec<_>>()
                .join(" "),
            Outcome::Refused(error) => error.to_owned(),
            other => panic!("{other:?}"),
        }
    }

    fn propose(&mut self, shard: Shard, incarnation: u64) -> Reply {
        let (name, map) = ("c".into(), SlotMap::first(|_| 0));
        self.ask(&Op::Propose {
            name,
            shard,
            incarnation,
            map,
        })
    }

    fn join(&mut self, map: SlotMap) {
        self.done(&Op::Join {
            incarnation: self.cluster().own.incarnation,
            map,
        });
    }
}

/// The first has all slots, and these keys. The second has none, and another elapsed clock.
fn pair(keys: &str) -> (Group, Group) {
    let (mut source, mut target) = (Group::new(9_000_000), Group::new(50));
    source.run(keys);
    for (shard, group) in [(0, &mut source), (1, &mut target)] {
        assert_eq!(group.propose(shard, 10 + u64::from(shard)), Reply::Done);
        group.join(SlotMap::first(|_| 0));
    }
    source.learn(&target);
    target.learn(&source);
    (source, target)
}

fn all() -> Ranges {
    vec![(0, SLOTS - 1)].try_into().unwrap()
}

fn begin(source: &mut Group, target: &mut Group, batch_bytes: usize) -> Copier {
    assert!(matches!(
        source.ask(&Op::Migrate(vec![(all(), 1)])),
        Reply::Queued(_)
    ));
    assert_eq!(source.advance(Transition::Begin(5)), Reply::Done);
    let (report, size) = (source.cluster().report(), source.store.size_of(&all()));
    assert_eq!(size.bytes, source.store.used_bytes());
    target.done(&Op::Import {
        report,
        slots: all(),
        size,
    });
    Copier::new(&source.store, all(), 5, batch_bytes)
}

fn send_round(copier: &mut Copier, source: &Group, target: &mut Group, seals: bool) {
    assert!(copier.follow(&source.store));
    copier.take_changes(seals);
    loop {
        let op = copier.next_batch(1, source.store.elapsed(), seals);
        assert_eq!(Reply::decode(&target.apply(&op)), Reply::Done);
        if copier.is_round_over() {
            return;
        }
    }
}

fn finish(copier: &mut Copier, source: &mut Group, target: &mut Group) {
    assert_eq!(source.advance(Transition::Freeze), Reply::Done);
    send_round(copier, source, target, true);
    assert_eq!(source.advance(Transition::Release), Reply::Done);
    target.learn(source);
}

fn many(count: usize, each: impl Fn(usize) -> String, separator: &str) -> String {
    (0..count).map(each).collect::<Vec<_>>().join(separator)
}

#[test]
fn every_type_arrives_whole_in_batches_of_any_size_and_is_hidden_until_then() {
    let keys = format!(
        "set s {};rpush l {};hset h b 1 a 2;hset big {};hpexpire big 500 fields 1 f7;zadd z 1 a;sadd m a;xadd x 1-1 a b;\
         xgroup create x g 0;xreadgroup group g ann streams x >;set t 1 px 900;set w 1 pxat 5000;set gone 1",
        "x".repeat(700),
        many(40, |it| "e".repeat(it * 9), " "),
        many(90, |it| format!("f{it} {it}"), " "),
    );
    let reads = "get s;lrange l 0 -1;hgetall h;hgetall big;zscore z a;smembers m;xinfo groups x;pexpiretime w;exists gone;dbsize";
    for batch_bytes in [40, 300, 1 << 20] {
        let (mut source, mut target) = pair(&keys);
        let mut copier = begin(&mut source, &mut target, batch_bytes);
        send_round(&mut copier, &source, &mut target, false);
        assert_eq!(
            target.run("dbsize;keys *;scan 0 count 99;randomkey"),
            "Integer(0) Array(0) Array(2) 0 Array(0) Null"
        );
        assert_eq!(target.run("get s"), "MOVED 3828 shard 0");
        assert_eq!(
            (
                target.store.credit(10).ops,
                target.store.space.count_prefix(b"b")
            ),
            (0, 0)
        );
        // The last one changes the stream without a new version.
        source.run("del gone;lpop l;xreadgroup group g ann streams x 0");
        let before = source.run(reads);
        finish(&mut copier, &mut source, &mut target);
        assert_eq!(target.run(reads), before);
        assert_eq!(
            target.run("pttl t;hpttl big fields 1 f7"),
            "Integer(901) Array(1) Integer(501)"
        );
        let native = source.apply(&KvOp::Get { key: b"s" }.encode());
        assert_eq!(crate::slot::refusal_in(&native), Some("MOVED 3828 shard 1"));
        assert_eq!(
            (&*source.run("dbsize"), source.store.has_foreign_keys()),
            ("Integer(0)", true)
        );
        source.done(&Op::Purge);
        assert!(source.store.is_empty() && target.store.keys_in_slot(slot_of(b"s")).1.eq([b"s"]));
    }
}

#[test]
fn the_channels_of_a_slot_stay_with_the_source_until_the_move_ends() {
    let (mut source, mut target) = pair("set a 1");
    let mut copier = begin(&mut source, &mut target, 100);
    let owners =
        |groups: [&Group; 2]| groups.map(|it| it.store.foreign_channel(7).map(|it| it.shard));
    assert_eq!(owners([&source, &target]), [None, Some(0)]);
    finish(&mut copier, &mut source, &mut target);
    assert_eq!(owners([&source, &target]), [Some(1), None]);
}

#[test]
fn a_key_that_was_seen_to_expire_is_not_back_at_the_target() {
    let (mut source, mut target) =
        pair(&(many(2200, |it| format!("set k{it} 1 px 5"), ";") + ";set last 1 px 6"));
    let mut copier = begin(&mut source, &mut target, 1 << 20);
    send_round(&mut copier, &source, &mut target, false);
    source.context.elapsed += 10;
    assert_eq!(source.run("get last"), "Null");
    assert!(matches!(
        source.advance(Transition::Freeze),
        Reply::Later(_)
    ));
    finish(&mut copier, &mut source, &mut target);
    assert_eq!(target.run("get last"), "Null");
}

#[test]
fn a_flush_waits_for_a_freeze_and_fails_an_import_before_that() {
    let (mut source, mut target) = pair("set a 1");
    let mut copier = begin(&mut source, &mut target, 100);
    source.advance(Transition::Freeze);
    send_round(&mut copier, &source, &mut target, true);
    for line in ["flushall", "get a"] {
        assert_eq!([source.run(line), target.run(line)], [PAUSED; 2]);
    }
    source.advance(Transition::Thaw);
    send_round(&mut copier, &source, &mut target, false);
    target.run("flushall");
    let refusal = Reply::decode(&target.apply(&copier.next_batch(1, 0, true)));
    assert_eq!(
        refusal,
        Reply::refused("FLUSHALL or FLUSHDB has removed the keys there")
    );
}

#[test]
fn a_restored_group_serves_nothing_and_its_earlier_incarnation_is_fenced() {
    let (mut source, mut target) = pair("set a 1");
    let mut restored = Group {
        store: source.store.clone(),
        context: source.context,
    };
    let mut copier = begin(&mut source, &mut target, 100);
    source.advance(Transition::Freeze);
    send_round(&mut copier, &source, &mut target, true);
    restored.context = restored.context.above(1 << 40);
    assert_eq!(restored.run("get a"), PAUSED);
    assert!(
        matches!(restored.propose(1, 20), Reply::Refused(why) if why.contains("a backup of shard 0"))
    );
    restored.propose(0, 20);
    target.learn(&restored);
    source.advance(Transition::Release);
    for replaces in [None, Some(Some(10))] {
        let late = Op::Learn {
            report: source.cluster().report(),
            replaces,
        };
        assert!(matches!(target.ask(&late), Reply::Later(_)));
    }
    restored.join(restored.cluster().map.merged(&target.cluster().map));
    target.learn(&restored);
    assert_eq!(
        [restored.run("get a"), target.run("get a")],
        ["1", "MOVED 15495 shard 0"]
    );
}

#[test]
fn a_sealed_import_is_served_without_its_source() {
    for is_replaced in [false, true] {
        let (mut source, mut target) = pair("set a 1");
        let (mut copier, mut other) = (begin(&mut source, &mut target, 100), Group::new(0));
        source.advance(Transition::Freeze);
        send_round(&mut copier, &source, &mut target, true);
        other.propose(if is_replaced { 0 } else { 2 }, 30);
        if !is_replaced {
            other.join(SlotMap::first(|_| 0));
            target.learn(&other);
        }
        source.advance(Transition::Release);
        assert_eq!(target.run("get a"), PAUSED);
        if !is_replaced {
            other.learn(&source);
        }
        target.learn(&other);
        assert_eq!(
            (&*target.run("get a"), &target.cluster().map),
            ("1", &source.cluster().map)
        );
    }
}

#[test]
fn only_an_admin_request_at_level_3_changes_the_cluster() {
    let (mut group, _) = pair("set a 1");
    let (mut op, bad) = (
        Op::Leave.encode(1, false),
        crate::KvResult::BadOperation.encode(),
    );
    group.context.level = level::BATCHES;
    assert_eq!(
        [group.apply(&op), group.apply(&Op::Report.encode(1, false))],
        [&bad[..]; 2]
    );
    (group.context.level, op[1]) = (level::SETTINGS, 0);
    assert_eq!(group.apply(&op), bad);
    assert!(group.store.cluster().is_some());
}

/// These bytes are in checkpoints and logs. They may get a successor, and must not change.
#[test]
fn the_state_and_the_ops_keep_their_encoding() {
    let (mut source, mut target) = pair("set a 1");
    let node = Node {
        index: 2,
        host: "h".into(),
        port: 9,
        is_down: true,
    };
    source.done(&Op::Describe(vec![node]));
    let mut copier = begin(&mut source, &mut target, 100);
    let (report, size) = (
        source.cluster().report(),
        Size {
            bytes: 1,
            footprint: 2,
        },
    );
    let ops = [
        Op::Import {
            report,
            slots: all(),
            size,
        },
        Op::Advance {
            step: 3,
            transition: Transition::Fail("f".into()),
        },
        Op::Purge,
    ];
    let states = [&source, &target].map(|it| crate::pipeline::put(it.cluster(), Vec::new()));
    let bytes = [
        states.concat(),
        ops.map(|it| it.encode(1, false)).concat(),
        copier.next_batch(1, 4, true),
    ];
    assert_eq!(
        bytes.map(|it| crate::data::value::hash_of(&it)),
        [
            15_693_781_324_765_834_917,
            1_665_577_025_281_136_203,
            7_747_570_170_249_268_107
        ]
    );
}

#[test]
fn a_string_that_only_level_4_can_hold_moves_in_chunks_and_only_to_that_level() {
    for level in [level::SETTINGS, level::CHAINS] {
        let (mut source, mut target) = pair("set k x");
        source.context = source.context.at_level(level::CHAINS);
        target.context = target.context.at_level(level);
        assert_eq!(source.run("setrange k 68000000 end"), "Integer(68000003)");
        let mut copier = Copier::new(&source.store, all(), 5, 50 << 20);
        begin(&mut source, &mut target, 1);
        if level == level::SETTINGS {
            let reply = Reply::decode(&target.apply(&copier.next_batch(1, 0, false)));
            assert_eq!(
                reply,
                Reply::refused("it can't read the keys: there is no such type")
            );
        } else {
            finish(&mut copier, &mut source, &mut target);
            assert_eq!(target.run("getrange k 0 0;getrange k 68000000 -1"), "x end");
        }
    }
}

#[test]
fn no_policy_chooses_a_hidden_key_to_evict() {
    use crate::Policy::{AllKeysLfu, AllKeysLru, AllKeysRandom};
    use crate::exec::quota::Quota;

    let (mut source, _) = pair(&many(
        40,
        |it| format!("set {{b}}{it} 1;set {{a}}{it} 1"),
        ";",
    ));
    let slots = vec![(slot_of(b"b"), slot_of(b"b"))].try_into().unwrap();
    source.ask(&Op::Migrate(vec![(slots, 1)]));
    for step in [
        Transition::Begin(5),
        Transition::Freeze,
        Transition::Release,
    ] {
        assert_eq!(source.advance(step), Reply::Done);
    }
    for policy in [AllKeysLfu, AllKeysLru, AllKeysRandom] {
        source.store.quota = Some(Quota {
            policy,
            ..Quota::of(1)
        });
        let op = source.store.eviction_op(1).unwrap();
        let names = |tag: &[u8]| op.windows(3).any(|bytes| bytes == tag);
        assert!(names(b"{a}") && !names(b"{b}"), "{policy:?}");
    }
}

#[test]
fn a_move_to_a_full_cache_waits_for_eviction_from_level_7_on() {
    for level in [level::MEASURED, level::SAFE_DEFAULTS] {
        let (mut source, mut target) = pair("set moved 1");
        target.context = target.context.at_level(level);
        let mut copier = begin(&mut source, &mut target, 1 << 20);
        // Clients' keys take it far beyond its quota.
        let ballast = vec![0; 1 << 20];
        let long = crate::data::value::Value::String(ballast[..].into());
        for key in 0..300_u32 {
            target.store.space.put(&key.to_le_bytes(), long.clone(), 0);
        }
        target.store.first_quota = Some(crate::exec::quota::Quota {
            policy: crate::Policy::AllKeysLfu,
            ..crate::exec::quota::Quota::of(2 << 20)
        });
        target.store.follow_settings();
        let op = copier.next_batch(1, 0, false);
        let send = |target: &mut Group| Reply::decode(&target.store.apply(&target.context, &op));
        let first = send(&mut target);
        for key in 0..300_u32 {
            target.store.space.remove(&key.to_le_bytes());
        }
        match (level, first, send(&mut target)) {
            (level::MEASURED, Reply::Refused(_), Reply::Refused(_)) => {}
            (level::SAFE_DEFAULTS, Reply::Later(_), Reply::Done) => {}
            other => panic!("{other:?}"),
        }
    }
}

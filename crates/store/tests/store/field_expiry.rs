//! Fields of hashes while time passes.

use std::ops::ControlFlow;

use electrode_store::answer::Answer;
use electrode_store::batch::{Commands, Header, Kind, Marks, Outcome, Results, Unit};
use electrode_store::pipeline::{Asker, Pipeline, PipelineResult};
use electrode_store::rdb::Import;
use electrode_store::watch::Wanted;
use electrode_store::{Kv, level};
use electrode_vr::{ClientId, Context, OpNumber, Pieces as _, StateMachine as _, UnixTime};

use crate::commands::expect;
use crate::events::published;
use crate::support::{Reply, Store};

fn events(store: &mut Store) -> String {
    let lines = published(&mut store.kv).map(|(_, line)| line.replace("__keyevent@0__:", ""));
    lines.collect::<Vec<_>>().join(", ")
}

/// Gives a hash so many fields that expire at a millisecond.
fn fill(store: &mut Store, key: &str, count: usize, time: u64) {
    for start in (0..count).step_by(500) {
        let numbers = start..count.min(start + 500);
        let front = format!("hsetex {key} pxat {time} fields {}", numbers.len());
        let line = numbers.fold(front, |line, number| format!("{line} f{number} v"));
        expect(store, &[(&line, ":1")]);
    }
}

#[test]
fn a_field_is_there_until_its_last_millisecond_is_over_and_the_key_goes_with_the_last_one() {
    let mut store = Store::default();
    expect(
        &mut store,
        &[
            ("@1000", ""),
            ("hset h a 1 b 2", ":2"),
            ("hexpire h 2 fields 2 a x", "[:1 :-2]"),
            ("hpexpiretime h fields 2 a b", "[:3000 :-1]"),
            ("hpexpireat h 5000 fields 1 b", "[:1]"),
            ("object encoding h", "listpackex"),
            ("@1600", ""),
            ("hpttl h fields 2 a b", "[:1400 :3400]"),
            ("httl h fields 2 a b", "[:1 :3]"),
            ("@3000", ""),
            ("hget h a", "1"),
        ],
    );
    assert!(store.kv.has_timers());
    store.kv.want(Wanted::ALL);
    expect(&mut store, &[("@3001", ""), ("hgetall h", "{b 2}")]);
    assert_eq!(
        (events(&mut store), store.kv.next_expiry()),
        ("hexpired h".into(), Some(2000))
    );
    expect(&mut store, &[("@5001", ""), ("exists h", ":0")]);
    assert_eq!(events(&mut store), "hexpired h, del h");
    assert!(store.kv.used_bytes() == 0 && !store.kv.has_timers());
}

#[test]
fn fields_that_wait_for_their_removal_are_absent_for_every_command() {
    let mut store = Store::default();
    // The first hash takes all removals while the commands run.
    fill(&mut store, "busy", 10_000, 50);
    fill(&mut store, "h", 9, 100);
    fill(&mut store, "gone", 3, 100);
    expect(
        &mut store,
        &[
            ("hset busy stays 1", ":1"),
            ("hset h stays 1", ":1"),
            ("rpush l h", ":1"),
            ("@101", ""),
            ("hlen h", ":1"),
            ("hget h f0", "nil"),
            ("hmget h f0 stays", "[nil 1]"),
            ("hgetall h", "{stays 1}"),
            ("hrandfield h -3", "[stays stays stays]"),
            ("hscan h 0", "[0 [stays 1]]"),
            ("httl h fields 1 f0", "[:-2]"),
            ("hpersist h fields 1 f0", "[:-2]"),
            ("hexpire h 9 fields 1 f0", "[:-2]"),
            ("hgetex h persist fields 1 f0", "[nil]"),
            ("hsetex h fxx fields 1 f0 1", ":0"),
            ("sort l by nosort get *->f0 get *->stays", "[nil 1]"),
            ("copy h copy", ":1"),
            ("hkeys copy", "[stays]"),
            ("hdel h f0", ":0"),
            ("hset h f1 1", ":1"),
            ("hsetnx h f2 1", ":1"),
            ("hincrby h f3 1", ":1"),
            ("hincrbyfloat h f4 1", "1"),
            ("hsetex h keepttl fields 1 f5 1", ":1"),
            ("httl h fields 5 f1 f2 f3 f4 f5", "[:-1 :-1 :-1 :-1 :-1]"),
            ("type gone", "+none"),
            ("keys g*", "[]"),
            ("scan 0 match g*", "[0 []]"),
            ("del gone", ":0"),
            ("lpush gone a", ":1"),
        ],
    );
    let payload = store.reply(&["dump", "h"]).into_bytes();
    let mut other = Store::default();
    other.run(&[&b"restore"[..], b"h", b"0", &payload]);
    expect(&mut other, &[("hlen h", ":6")]);
    assert_eq!(store.kv.next_expiry(), Some(0), "they still wait");
    (0..100).for_each(|_| drop(store.run(&["del", "none"])));
    assert_eq!(store.kv.next_expiry(), None);
    assert_eq!(store.kv.describe(0, b"busy"), Some(("hash", 1)));
}

#[test]
fn a_field_that_expires_aborts_a_transaction_also_before_its_removal() {
    for others in [1, 1000] {
        let mut store = Store::default();
        fill(&mut store, "busy", others, 50);
        fill(&mut store, "h", 1, 100);
        expect(&mut store, &[("hset busy a 1", ":1"), ("hset h a 1", ":1")]);
        let [_, Answer::Integer(version)] = store.run(&["watch", "h"])[..] else {
            panic!("WATCH returns versions");
        };
        let mut pipeline =
            Pipeline::transaction(Asker::default(), &[(b"h", version.cast_unsigned())]);
        assert!(pipeline.push(&["set", "k", "v"]));
        for (time, aborts) in [(0, false), (101, true)] {
            store.time = time;
            let result = store.apply(&pipeline.clone().encode());
            assert_eq!(
                matches!(PipelineResult::decode(&result), Ok(PipelineResult::Aborted)),
                aborts
            );
        }
    }
}

#[test]
fn deadlines_count_for_the_quota_and_leave_no_trace() {
    let mut store = Store::default();
    expect(&mut store, &[("hset h a 1", ":1")]);
    let before = store.kv.used_bytes();
    expect(&mut store, &[("hexpire h 9 fields 1 a", "[:1]")]);
    assert_eq!(store.kv.used_bytes(), before + 17);
    expect(
        &mut store,
        &[
            ("hpersist h fields 1 a", "[:1]"),
            ("object encoding h", "listpack"),
        ],
    );
    assert_eq!(store.kv.used_bytes(), before);
}

#[test]
fn a_snapshot_keeps_deadlines_wherever_it_is_cut() {
    let mut store = Store::default();
    fill(&mut store, "h", 70, 100);
    expect(
        &mut store,
        &[
            ("hset h a 1 b 2", ":2"),
            ("hexpire h 9 fields 1 a", "[:1]"),
            ("hset i a 1", ":1"),
        ],
    );
    for count in [1, 13, 1000] {
        let mut copy = Kv::default();
        for offset in (0..store.kv.length()).step_by(count) {
            assert_eq!(copy.length(), offset);
            copy.add(&store.kv.piece(offset, count)).unwrap();
        }
        assert!(copy == store.kv && copy.digest() == store.kv.digest());
    }
}

#[test]
fn an_import_goes_on_when_the_first_fields_of_a_hash_expire_meanwhile() {
    let (mut source, mut file) = (Store::default(), Vec::new());
    fill(&mut source, "h", 3000, 100);
    let Reply::Array(mut names) = source.reply(&["hkeys", "h"]) else {
        panic!("HKEYS returns an array");
    };
    let last = names.pop().unwrap().into_bytes();
    source.run(&[&b"hpersist"[..], b"h", b"fields", b"1", &last]);
    source.kv.write_rdb(&mut file).unwrap();
    let mut store = Store::default();
    let read = Import::default().read(&mut &file[..], &mut |restore| {
        assert_eq!(store.run(&restore.words()), [Answer::Status("OK")]);
        store.time = 101;
        ControlFlow::Continue(())
    });
    assert_eq!(read.unwrap().keys[0], 1);
    assert_eq!(
        store.reply(&["hkeys", "h"]),
        Reply::Array(vec![Reply::Bulk(last)])
    );
}

/// Replicas of release 0.2.0 execute the same log.
#[test]
fn a_full_store_at_level_2_refuses_what_is_new_as_that_release_does() {
    let mut source = Store::default();
    fill(&mut source, "h", 1, 100);
    let payload = source.reply(&["dump", "h"]).into_bytes();
    let words = |line: &'static str| line.split(' ').map(str::as_bytes).collect::<Vec<_>>();
    let no_ttl = "ERR Bad data format: a hash field has a TTL, and only keys can expire here";
    for (mut kv, call, error) in [
        (
            Kv::with_quota(0),
            words("hsetex h fields 1 a 1"),
            "ERR unknown command",
        ),
        (Kv::default(), words("set k v ifne x"), "ERR syntax error"),
        (
            Kv::default(),
            words("restore h 0 x merge"),
            "ERR syntax error",
        ),
        (
            Kv::default(),
            [words("restore h 0"), vec![&payload]].concat(),
            no_ttl,
        ),
    ] {
        let (kind, marks, mut commands) = (Kind::Batch, Marks::empty(), Commands::default());
        commands.push(&call);
        let mut op = Header {
            kind,
            marks,
            seed: 0,
        }
        .encode()
        .to_vec();
        let unit = Unit {
            atomic: true,
            commands: commands.list(),
            ..Unit::default()
        };
        unit.write(&mut op);
        let context = Context::new(OpNumber(1), ClientId(1), UnixTime(1)).at_level(level::BATCHES);
        let result = kv.apply(&context, &op);
        let answers = &Answer::Error(error).append_to(Vec::new());
        let outcome = Results::decode(&result).unwrap().next();
        assert_eq!(
            outcome,
            Some(Outcome::Executed {
                commands: 1,
                answers
            })
        );
    }
}

//! Following the changes of the store.

use std::collections::BTreeMap;

use electrode_store::batch::{Commands, Marks, Unit};
use electrode_store::kv::{MAX_VALUE_BYTES, NewValue};
use electrode_store::pipeline::{Asker, Pipeline, PipelineResult};
use electrode_store::{Kv, KvOp, KvResult, KvTxn, level};
use electrode_vr::{ClientId, Context, OpNumber, StateMachine, UnixTime};
use proptest::prelude::*;

const CONTEXT: Context = Context::new(OpNumber(1), ClientId(1), UnixTime(1000));

/// Executes commands of Redis, together as one transaction or one by one.
fn run(kv: &mut Kv, atomic: bool, commands: &[&str]) {
    let asker = Asker::default();
    let mut pipeline = match atomic {
        true => Pipeline::transaction(asker, &[]),
        false => Pipeline::new(asker),
    };
    for command in commands {
        let words: Vec<&str> = command.split(' ').collect();
        assert!(pipeline.push(&words));
    }
    let result = kv.apply(&CONTEXT, &pipeline.encode());
    let result = PipelineResult::decode(&result).unwrap();
    assert!(
        matches!(result, PipelineResult::Executed { .. }),
        "{result:?}"
    );
}

fn ask<R>(kv: &Kv, prefix: &str, after: Option<u64>, look: impl FnOnce(KvResult<'_>) -> R) -> R {
    let prefix = prefix.as_bytes();
    let answer = kv.read(&KvOp::Changes { prefix, after }.encode()).unwrap();
    look(KvResult::decode(&answer).unwrap())
}

/// The keys and what they have now, as text, and where to go on.
fn changes(kv: &Kv, prefix: &str, after: u64) -> (Vec<(String, String)>, u64) {
    ask(kv, prefix, Some(after), |result| {
        let KvResult::Changes { changes, upto, .. } = result else {
            panic!("{result:?}");
        };
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        let mut all = Vec::new();
        for change in changes {
            let new = match change.new {
                NewValue::String(value) => text(value),
                NewValue::Other => "(other)".to_owned(),
                NewValue::Nothing => "(nothing)".to_owned(),
            };
            all.push((text(change.key), new));
        }
        (all, upto)
    })
}

fn present(kv: &Kv) -> u64 {
    ask(kv, "", None, |result| match result {
        KvResult::Changes { changes, upto, .. } if changes.is_empty() => upto,
        other => panic!("{other:?}"),
    })
}

#[test]
fn changes_are_told_in_order_and_by_prefix() {
    let mut kv = Kv::default();
    run(&mut kv, false, &["set a1 x", "set b1 y", "append a1 z"]);
    run(
        &mut kv,
        true,
        &["rpush a2 1", "expire a1 100", "del a1 b1", "lpop a2"],
    );
    let (all, upto) = changes(&kv, "a", 0);
    let expected = [
        ("a1", "x"),
        ("a1", "xz"),
        ("a2", "(other)"),
        ("a1", "(nothing)"),
        ("a2", "(other)"),
        ("a2", "(nothing)"),
    ];
    let expected = expected.map(|(key, new)| (key.to_owned(), new.to_owned()));
    assert_eq!(all, expected);
    assert_eq!(upto, present(&kv));
    assert_eq!(changes(&kv, "", upto), (Vec::new(), upto));
    run(&mut kv, false, &["set a3 w"]);
    assert_eq!(
        changes(&kv, "", upto).0,
        [("a3".to_owned(), "w".to_owned())]
    );
}

#[test]
fn ops_of_every_size_keep_their_changes_in_order() {
    let mut kv = Kv::default();
    let mut expected = Vec::new();
    for count in [1, 300, 2, 75, 76, 77, 1, 1, 600, 3] {
        for length in [1, 100, 255, 256, 1000] {
            let first = expected.len();
            let pair = |number| (format!("k{number}"), format!("{number:0length$}"));
            expected.extend((first..first + count).map(pair));
            let set = |(key, value): &(String, String)| format!("set {key} {value}");
            let commands: Vec<_> = expected[first..].iter().map(set).collect();
            let commands: Vec<_> = commands.iter().map(String::as_str).collect();
            run(&mut kv, false, &commands);
        }
    }
    let mut all = Vec::new();
    let mut after = 0;
    while after < present(&kv) {
        let (more, upto) = changes(&kv, "", after);
        all.extend(more);
        after = upto;
    }
    assert!(all == expected);
}

#[test]
fn who_asks_for_what_is_forgotten_is_told_so() {
    let compacted = |kv: &Kv, after| {
        ask(kv, "", Some(after), |result| match result {
            KvResult::Compacted { present } => Some(present),
            _ => None,
        })
    };
    let mut kv = Kv::default();
    run(&mut kv, false, &["set a 1", "set b 2"]);
    let known = present(&kv);
    assert_eq!(compacted(&kv, known + 1), Some(known), "from another group");
    // A replica that fetched the state remembers nothing, and knows where it begins.
    let mut other = Kv::default();
    other.restore(kv.snapshot()).unwrap();
    assert_eq!(
        (compacted(&other, known - 1), compacted(&other, known)),
        (Some(known), None)
    );
    run(&mut kv, false, &["flushall"]);
    assert_eq!(compacted(&kv, known), Some(known + 1));
    assert_eq!(compacted(&kv, known + 1), None);
    // The memory has a bound in bytes, and one in changes.
    let known = known + 1;
    let long = "x".repeat(MAX_VALUE_BYTES);
    for at in 0..10 {
        run(&mut kv, false, &[&format!("set a {at}{}", &long[1..])]);
    }
    assert_eq!(compacted(&kv, known), Some(present(&kv)));
    let (last, upto) = changes(&kv, "", present(&kv) - 2);
    assert_eq!((last.len(), upto), (1, present(&kv) - 1), "long ones alone");
    let known = present(&kv);
    for _ in 0..70 {
        run(&mut kv, false, &["incr n"; 1000]);
    }
    assert!(compacted(&kv, known).is_some());
}

#[test]
fn a_refused_transaction_has_changed_nothing() {
    let mut kv = Kv::default();
    run(&mut kv, false, &["set a 1"]);
    let long = "y".repeat(900_000);
    run(&mut kv, false, &[&format!("set long {long}")]);
    let known = present(&kv);
    let mut pipeline = Pipeline::transaction(Asker::default(), &[]);
    for words in [&["set", "a", "2"][..], &["get", "long"], &["get", "long"]] {
        assert!(pipeline.push(words));
    }
    let result = kv.apply(&CONTEXT, &pipeline.encode());
    let result = PipelineResult::decode(&result).unwrap();
    assert!(matches!(result, PipelineResult::Refused(_)), "{result:?}");
    assert_eq!(changes(&kv, "", known), (Vec::new(), known));
}

/// What each replica remembers differs, so an answer must never get into the log.
#[test]
fn changes_are_a_read_and_no_operation() {
    let mut kv = Kv::default();
    let op = KvOp::Changes {
        prefix: b"",
        after: None,
    };
    assert!(kv.is_read(&op.encode()));
    let txn = KvTxn {
        success: vec![op],
        ..KvTxn::default()
    };
    assert!(!kv.is_read(&txn.encode()));
    for bytes in [op.encode(), txn.encode()] {
        let answer = kv.apply(&CONTEXT, &bytes);
        assert_eq!(KvResult::decode(&answer), Ok(KvResult::BadOperation));
    }
}

proptest! {
    #[test]
    fn who_follows_the_changes_has_the_same_keys(
        steps in prop::collection::vec((0..4_u8, 0..9_u8, 0..20_000_usize), 1..200),
    ) {
        let mut kv = Kv::default();
        let mut copy = BTreeMap::new();
        let mut known = 0;
        let text = |length| "v".repeat(length);
        for (what, key, length) in steps {
            match what {
                0 => run(&mut kv, false, &[&format!("set {key} {}", text(length))]),
                1 => run(&mut kv, true, &[&format!("del {key}"), "setbit bits 9 1"]),
                2 => run(&mut kv, false, &[&format!("append {key} x"), &format!("rename {key} 0")]),
                _ => {
                    let (new, upto) = changes(&kv, "", known);
                    copy.extend(new);
                    known = upto;
                }
            }
        }
        while known < present(&kv) {
            let (new, upto) = changes(&kv, "", known);
            prop_assert!(upto > known);
            copy.extend(new);
            known = upto;
        }
        copy.retain(|_, value| value != "(nothing)");
        let mut all = BTreeMap::new();
        for key in copy.keys() {
            let value = kv.value(key.as_bytes()).map(|it| String::from_utf8(it.to_vec()).unwrap());
            all.insert(key.clone(), value.unwrap());
        }
        prop_assert_eq!(kv.len(), copy.len());
        prop_assert!(copy == all);
    }
}

#[test]
fn keys_that_expire_in_a_refused_transaction_are_reported() {
    let mut store = crate::support::Store::default();
    store.run(&["set", "a", "1", "px", "5"]);
    store.run(&["set", "long", &"x".repeat(MAX_VALUE_BYTES)]);
    let known = present(&store.kv);
    let mut refused = Pipeline::transaction(Asker::default(), &[]);
    assert!(refused.push(&["set", "b", "1"]) && refused.push(&["mget", "long", "long"]));
    store.time = 10;
    store.apply(&refused.encode());
    let (told, upto) = changes(&store.kv, "", known);
    assert_eq!((told.len(), upto), (1, known + 1));
}

#[test]
fn long_values_end_only_the_watches_of_their_own_keys() {
    let apply = |kv: &mut Kv, units: &[(bool, &[&str])]| {
        let mut op = Unit::default().to_op(Marks::empty(), 1);
        for &(atomic, lines) in units {
            let mut commands = Commands::default();
            for line in lines {
                commands.push(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
            }
            Unit {
                atomic,
                commands: commands.list(),
                ..Unit::default()
            }
            .write(&mut op);
        }
        kv.apply(&CONTEXT.at_level(level::LATEST), &op);
    };
    for (ops, each) in [(1, 14), (300, 1), (20, 7), (3, 200)] {
        let (mut kv, mut expected) = (Kv::default(), Vec::new());
        apply(&mut kv, &[(false, &["setbit bloom 7000000 1"])]);
        let (start, bits) = (kv.changes(), vec!["bitfield bloom incrby u8 0 1"; each]);
        // Its reply is too long for this op, so it is undone.
        let undone = [&["set config/a undone"], &bits[..], &["get bloom"; 2]].concat();
        for number in 0..ops {
            let set = format!("set config/a {number}");
            apply(
                &mut kv,
                &[(false, &[&set]), (false, &bits), (true, &undone)],
            );
            expected.push(("config/a".to_owned(), number.to_string()));
        }
        assert_eq!(changes(&kv, "config/", start), (expected, kv.changes()));
        let has_gap = |after| {
            ask(&kv, "bloom", Some(after), |result| {
                matches!(result, KvResult::Compacted { .. })
            })
        };
        assert!(has_gap(start) && !has_gap(kv.changes() - 1));
    }
}

//! A store that follows another server, and the listing of writes.

use electrode_store::answer::Answer;
use electrode_store::batch::{Commands, Header, Kind, Marks, Outcome, Results, Unit};
use electrode_store::follow::{MOVED, NOT_EMPTY, READ_ONLY, refusal};
use electrode_store::{Kv, KvOp, KvResult, KvTxn, level, op_before};
use electrode_vr::{
    ClientId, Context, CoreMachine as _, OpNumber, Pieces as _, StateMachine, UnixTime,
};

use crate::support::Store;

/// A batch of units, each with commands between semicolons. One that starts with `!` is atomic.
fn batch(units: &[&str]) -> Vec<u8> {
    let (kind, marks) = (Kind::Batch, Marks::empty());
    let mut op = Header {
        kind,
        marks,
        seed: 1,
    }
    .encode()
    .to_vec();
    for text in units {
        let mut commands = Commands::default();
        for command in text.trim_start_matches('!').split("; ") {
            commands.push(&command.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        }
        let (atomic, commands) = (text.starts_with('!'), commands.list());
        Unit {
            atomic,
            commands,
            ..Unit::default()
        }
        .write(&mut op);
    }
    op
}

/// The refusal of an importer's unit, if there is one.
fn import(store: &mut Store, text: &str) -> Option<String> {
    match Results::decode(&store.apply(&batch(&[text])))
        .unwrap()
        .next()
        .unwrap()
    {
        Outcome::Refused(why) => Some(why.to_owned()),
        Outcome::Executed { .. } => None,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_unit_takes_effect_once_and_whole() {
    let mut store = Store::default();
    store.run(&["set", "mine", "1"]);
    assert_eq!(
        import(&mut store, "!follow  a"),
        Some(refusal(0, NOT_EMPTY))
    );
    store.run(&["del", "mine"]);
    assert_eq!(import(&mut store, "!follow  a; incr n"), None);
    assert_eq!(import(&mut store, "!follow a b; incr n"), None);
    assert_eq!(
        import(&mut store, "!follow a b; incr n"),
        Some(refusal(0, MOVED))
    );
    assert!(
        import(&mut store, "!follow b c; incr n; lpush n x")
            .unwrap()
            .starts_with("2 WRONGTYPE")
    );
    assert_eq!(import(&mut store, "!follow b "), None);
    // A dead importer's op arrives after the cut-over.
    assert_eq!(
        import(&mut store, "!follow b c; incr n"),
        Some(refusal(0, MOVED))
    );
    assert_eq!(store.run(&["incr", "n"]), [Answer::Integer(3)]);
}

#[test]
fn no_other_write_gets_in_also_after_a_state_transfer() {
    let mut store = Store::default();
    store.apply(&batch(&["!follow  a; set k 1", "del k", "!del k"]));
    let mut copy = Kv::default();
    copy.add(&store.kv.piece(0, usize::MAX)).unwrap();
    store.kv = Kv::default();
    store.kv.restore(copy).unwrap();
    assert_eq!(store.run(&["flushall"]), [Answer::Error(READ_ONLY)]);
    let delete = KvOp::Delete { key: b"k" };
    let txn = KvTxn {
        success: vec![delete],
        ..KvTxn::default()
    };
    for op in [delete.encode(), txn.encode()] {
        assert_eq!(KvResult::decode(&store.apply(&op)), Ok(KvResult::Full));
    }
    assert_eq!(store.kv.credit(20).ops, 0);
    assert_eq!(store.run(&["get", "k"]), [Answer::Bulk(b"1")]);
    assert_eq!(store.run(&["publish", "c", "m"]), [Answer::Integer(0)]);
}

#[test]
fn only_the_source_expires_keys_and_readers_do_not_see_those_that_are_due() {
    let mut store = Store {
        time: 1000,
        ..Store::default()
    };
    let late = "!follow  a; set a 1 pxat 5; set b 1; pexpireat b 5; set c 1; getex c pxat 5; \
                hset h f 1; hpexpireat h 5 fields 1 f; set gone 1 px 1";
    assert_eq!(import(&mut store, late), None);
    store.time = 2000;
    store.apply(&batch(&[]));
    assert_eq!(
        store.run(&["exists", "a", "b", "c", "h"]),
        [Answer::Integer(0)]
    );
    assert_eq!((store.kv.len(), store.kv.next_expiry()), (5, None));
    let saves = "!follow a ; persist a; persist b; persist c; hpersist h fields 1 f";
    assert_eq!(import(&mut store, saves), None);
    assert_eq!(
        store.run(&["exists", "a", "b", "c", "h"]),
        [Answer::Integer(4)]
    );
    store.apply(&batch(&[]));
    assert_eq!(store.kv.len(), 4);
}

fn at(level: u32) -> Context {
    Context::new(OpNumber(1), ClientId(1), UnixTime(1)).at_level(level)
}

#[test]
fn level_2_does_not_know_the_command() {
    let apply = |text| Kv::default().apply(&at(level::BATCHES), &batch(&[text]));
    assert_eq!(apply("!follow  a; incr n"), apply("!unknown  a; incr n"));
}

#[test]
fn a_listing_has_the_writes_that_took_effect_and_an_op_is_cut_between_transactions() {
    let list = |op: &[u8]| {
        let mut lines = Vec::new();
        Kv::default().apply_listing(&at(level::LATEST), op, &mut |it| {
            lines.push(format!(
                "{} {} {}",
                it.place,
                it.db,
                it.words[1].escape_ascii()
            ));
        });
        lines
    };
    let op = batch(&[
        "set a 1; get a; lpush a x; select 4; set b 1",
        "!set c 1; set d 1",
        "set e 1",
    ]);
    let all = ["0 0 a", "4 4 b", "5 0 c", "5 0 d", "7 0 e"];
    assert_eq!(list(&op), all);
    for (place, count) in [(4, 1), (5, 2), (7, 4)] {
        assert_eq!(list(&op_before(&op, place).unwrap()), all[..count]);
    }
    assert_eq!((op_before(&op, 6), op_before(&op, 8)), (None, None));
    // The result is too long for a reply, and the op ends early.
    let mut long = batch(&["setrange a 2000000 x; lpush a x; get a", "set b 1"]);
    let (header, _) = Header::read(&long).unwrap();
    let header = Header {
        marks: Marks::LONG,
        ..header
    }
    .encode();
    long[..header.len()].copy_from_slice(&header);
    assert!(!list(&long).contains(&"1 0 a".to_owned()) && list(&long)[0] == "0 0 a");
}

//! Databases other than 0.

use electrode_vr::{ClientId, Context, OpNumber, Pieces, StateMachine, UnixTime};

use super::ask;
use crate::Kv;
use crate::data::keyspace::INTERNAL;
use crate::kv::{KvOp, KvResult};
use crate::watch::{Event, Wanted};

fn at(time: u64) -> Context {
    let mut context = Context::new(OpNumber(1), ClientId(1), UnixTime(time)).at_level(2);
    context.elapsed = time;
    context
}

#[track_caller]
fn expect(kv: &mut Kv, lines: &[(u8, &str, &str)]) {
    for (db, line, expected) in lines {
        kv.space.select(*db);
        assert_eq!(ask(&mut kv.space, line), *expected, "{db}: {line}");
        assert_eq!(kv.space.selected(), *db);
    }
}

#[test]
fn keys_move_between_databases_and_the_internal_one_stays_apart() {
    let mut kv = Kv::default();
    kv.advance(&at(1000));
    let range = "ERR DB index is out of range";
    expect(
        &mut kv,
        &[
            (INTERNAL, "set k own", "OK"),
            (0, "set k zero px 50", "OK"),
            (1, "get k", "Null"),
            (
                0,
                "move k 0",
                "ERR source and destination objects are the same",
            ),
            (0, "move k 16", range),
            (0, "copy k k db 16", range),
            (0, "swapdb 0 16", range),
            (0, "swapdb a 1", "ERR invalid first DB index"),
            (0, "copy k k db 15", "1"),
            (0, "move k 15", "0"),
            (0, "move k 1", "1"),
            (0, "dbsize", "0"),
            (1, "pttl k", "50"),
            (1, "swapdb 1 2", "OK"),
            (1, "randomkey", "Null"),
            (2, "keys *", "Array(1) k"),
            (2, "scan 0", "Array(2) 0 Array(1) k"),
        ],
    );
    assert_eq!(kv.databases().collect::<Vec<_>>(), [(2, 1, 1), (15, 1, 1)]);
    expect(
        &mut kv,
        &[
            (2, "flushdb", "OK"),
            (15, "get k", "zero"),
            (2, "flushall", "OK"),
            (15, "get k", "Null"),
            (INTERNAL, "get k", "own"),
        ],
    );
    assert_eq!((kv.used_bytes(), kv.len()), (0, 0));
}

#[test]
fn keys_expire_in_every_database_and_only_those_of_clients_cause_events() {
    let mut kv = Kv::default();
    kv.advance(&at(1000));
    let lines = [
        (3, "set k v px 50", "OK"),
        (INTERNAL, "set k v px 20", "OK"),
    ];
    expect(&mut kv, &lines);
    let space = &mut kv.space;
    assert_eq!(space.next_deadline_in(space.clocks()), Some(21));
    assert_eq!(
        space.next_deadline_in(space.clocks().at(1021, 1021)),
        Some(0)
    );
    space.events.begin(Wanted {
        keys: true,
        ..Wanted::default()
    });
    space.begin(&at(1051));
    assert_eq!((space.selected(), space.has_deadlines()), (0, false));
    ask(space, "flushdb");
    let (event, key) = ("expired", b"k".to_vec());
    let expired = Event::Changed { db: 3, event, key };
    let mut watched = crate::watch::Watched::default();
    space.events.report(&mut watched);
    assert_eq!(watched.events, [expired, Event::Flushed { db: Some(0) }]);
}

#[test]
fn native_operations_use_database_0() {
    let mut kv = Kv::default();
    kv.advance(&at(1));
    expect(&mut kv, &[(0, "set k zero", "OK"), (1, "set k one", "OK")]);
    kv.advance(&at(2));
    kv.space.select(1);
    assert_eq!(kv.value(b"k"), Some(&b"zero"[..]));
    let count = kv.read(&KvOp::Get { key: b"k" }.encode()).unwrap();
    assert_eq!(KvResult::decode(&count), Ok(KvResult::Value(Some(b"zero"))));
    let (prefix, after) = (&[][..], Some(0));
    let op = KvOp::Changes { prefix, after }.encode();
    let told = kv.read(&op).unwrap();
    let told = KvResult::decode(&told).unwrap();
    assert!(matches!(told, KvResult::Changes { changes, upto: 2, .. } if changes.len() == 1));
    expect(&mut kv, &[(1, "swapdb 1 0", "OK")]);
    kv.advance(&at(3));
    let told = kv.read(&op).unwrap();
    assert_eq!(
        KvResult::decode(&told),
        Ok(KvResult::Compacted { present: 3 })
    );
}

#[test]
fn a_snapshot_has_every_database_and_the_digest_tells_them_apart() {
    let mut kv = Kv::default();
    kv.advance(&at(1));
    for db in [0, 2, 15, INTERNAL] {
        expect(&mut kv, &[(db, "set s v", "OK"), (db, "rpush l a b", "2")]);
    }
    for size in [1, 7, 60, 1000] {
        let mut copy = Kv::default();
        for offset in (0..kv.length()).step_by(size) {
            copy.add(&kv.piece(offset, size)).unwrap();
        }
        assert!(copy == kv && copy.digest() == kv.digest(), "{size}");
    }
    assert!(kv.piece(kv.length(), 9).is_empty());
    let mut other = kv.clone();
    expect(&mut kv, &[(0, "swapdb 2 3", "OK")]);
    expect(&mut other, &[(0, "swapdb 2 4", "OK")]);
    assert!(other != kv && other.digest() != kv.digest());
}

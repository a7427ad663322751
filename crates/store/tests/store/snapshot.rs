//! The store's snapshot: read in pieces, and put together from them.

use electrode_store::Kv;
use electrode_vr::{Pieces, RestoreError, StateMachine};
use proptest::prelude::*;

use crate::support::Store;

/// Executes commands, each given as words with spaces between them.
fn run(store: &mut Store, commands: &[String]) {
    for command in commands {
        store.run(&command.split(' ').collect::<Vec<_>>());
    }
}

/// A store with a value of each type, one of them longer than many pieces.
fn full() -> Store {
    let mut store = Store {
        time: 1000,
        ..Store::default()
    };
    let all = [
        "set string value",
        "set short-lived value px 500",
        "rpush list a b a",
        "hset hash a 1 b 2 c 3",
        "sadd set a b c",
        "zadd sorted 1.5 a -inf b 3 c",
        "xadd stream 1-1 a 1 b 2",
        "xadd stream 2-1 a 3",
        "xgroup create stream group 0",
        "xreadgroup group group one count 1 streams stream >",
    ];
    run(&mut store, &all.map(str::to_owned));
    let long = (0..500).map(|number| format!("rpush long element-{number}"));
    run(&mut store, &long.collect::<Vec<_>>());
    store
}

fn bytes(kv: &Kv) -> Vec<u8> {
    kv.piece(0, usize::MAX)
}

/// Puts a store together from the bytes of a snapshot, in pieces of this length.
fn assembled(bytes: &[u8], count: usize) -> Result<Kv, RestoreError> {
    let mut snapshot = Kv::default();
    for piece in bytes.chunks(count) {
        let before = snapshot.length();
        snapshot.add(piece)?;
        assert_eq!(snapshot.length(), before + piece.len() as u64);
    }
    let mut kv = full().kv;
    kv.restore(snapshot)?;
    Ok(kv)
}

#[test]
fn a_snapshot_is_the_same_in_pieces_of_any_length() {
    let kv = full().kv;
    let all = bytes(&kv);
    assert_eq!(all.len() as u64, kv.length());
    for count in [1, 7, 100, 5000, all.len()] {
        for offset in (0..all.len()).step_by(13) {
            let end = all.len().min(offset + count);
            assert_eq!(
                kv.piece(offset as u64, count),
                &all[offset..end],
                "{count} at {offset}"
            );
        }
        assert_eq!(kv.piece(kv.length(), count), []);
        let copy = assembled(&all, count).unwrap();
        assert_eq!(copy, kv);
        assert_eq!(copy.digest(), kv.digest());
    }
    assert_eq!(assembled(&[], 1).unwrap(), Kv::default());
}

#[test]
fn a_restored_store_goes_on_as_the_first_one() {
    let mut one = full();
    let mut other = Store {
        kv: assembled(&bytes(&one.kv), 50).unwrap(),
        ..one.clone()
    };
    for store in [&mut one, &mut other] {
        store.time = 1600;
        let more = [
            "get short-lived",
            "lpop long",
            "spop set",
            "randomkey",
            "append string s",
        ];
        run(store, &more.map(str::to_owned));
    }
    assert_eq!(one.kv, other.kv);
    assert_eq!(one.kv.digest(), other.kv.digest());
}

#[test]
fn a_snapshot_is_read_while_the_store_goes_on() {
    let mut store = full();
    let fill = |store: &mut Store, from: usize, value: &str| {
        let sets = (from..from + 200).map(|number| format!("set {} {value}", number % 30_000));
        run(store, &sets.collect::<Vec<_>>());
    };
    (0..100).for_each(|page| fill(&mut store, 200 * page, "old"));
    let (snapshot, before) = (store.kv.snapshot(), store.kv.digest());
    let (mut copy, mut at) = (Kv::default(), 0);
    while copy.length() < snapshot.length() {
        copy.add(&snapshot.piece(copy.length(), 10_000)).unwrap();
        fill(&mut store, at, "new");
        at += 200;
    }
    assert!(at > 10_000 && copy.digest() == before && store.kv.digest() != before);
    assert_eq!(copy, snapshot);
}

#[test]
fn bytes_that_are_no_snapshot_are_refused() {
    let good = bytes(&full().kv);
    let clocks = 44;
    let twice = [&good[..], &good[clocks..]].concat();
    let mut other_database = good.clone();
    other_database[clocks + 4] = 17 << 3;
    for (bytes, why) in [
        (&good[..good.len() - 1], "the last entry is cut off"),
        (&good[..clocks + 10], "the last entry is cut off"),
        (&twice, "a key comes twice"),
        (&other_database, "there is no such database"),
        (b"\x01\0\0\0\x01", "the clocks are cut off"),
        (
            &[&good[..clocks], b"\x01\0\0\0\0"].concat(),
            "a key is cut off",
        ),
    ] {
        assert_eq!(assembled(bytes, 7).unwrap_err().0, why);
    }
}

proptest! {
    /// A snapshot comes from a disk or another replica, and both may be wrong.
    #[test]
    fn damaged_bytes_cause_no_panic(
        at in any::<prop::sample::Index>(),
        byte in any::<u8>(),
        count in 1_usize..300,
    ) {
        let mut bytes = bytes(&full().kv);
        let at = at.index(bytes.len());
        bytes[at] = byte;
        let mut snapshot = Kv::default();
        let _ = bytes.chunks(count).try_for_each(|piece| snapshot.add(piece));
    }
}

#[test]
fn long_strings_of_two_levels_keep_their_digests_in_a_snapshot() {
    use electrode_store::KvOp;
    use electrode_vr::{ClientId, Context, OpNumber, UnixTime};

    let mut kv = Kv::default();
    let writes = [
        (2, "a", 255),
        (2, "b", 256),
        (2, "c", 9000),
        (3, "d", 255),
        (3, "e", 256),
        (3, "c", 9000),
    ];
    let mut digests = Vec::new();
    for (op, (level, key, length)) in (1..).zip(writes) {
        let context = Context::new(OpNumber(op), ClientId(1), UnixTime(1000)).at_level(level);
        let (key, value) = (key.as_bytes(), &vec![7; length]);
        let put = KvOp::Put { key, value };
        kv.apply(&context, &put.encode());
        let copy = assembled(&bytes(&kv), 100).unwrap();
        assert_eq!(copy.digest(), kv.digest(), "after op {op}");
        digests.push(kv.digest().0);
    }
    // Checkpoints store them.
    assert_eq!(
        [digests[2], digests[5]],
        [4_202_020_504_370_974_999, 1_244_453_460_493_661_005]
    );
}

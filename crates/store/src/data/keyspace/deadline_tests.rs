//! The order of a database's deadlines, against a sorted set of them.

use std::collections::{BTreeMap, BTreeSet};

use electrode_vr::SplitMix64;

use super::{BulkAfter, Database, Entry, Terms};
use crate::data::clocks::{Clocks, LAST_DEADLINES, clock_of};
use crate::data::tree::TOGETHER;
use crate::data::value::ValueRef;

const TERMS: Terms = Terms {
    bulk: BulkAfter(Some(0)),
    has_earlier: true,
};

/// Each key's deadline, or 0.
type Model = BTreeMap<Vec<u8>, u64>;

fn row_of(entry: Entry<'_>) -> (u64, Vec<u8>) {
    (entry.expires, entry.key.whole().to_vec())
}

fn check(database: &Database, model: &Model, random: &mut SplitMix64) {
    let expiring = model.iter().filter(|(_, expires)| **expires != 0);
    let by_key: Vec<_> = expiring
        .map(|(key, expires)| (*expires, key.clone()))
        .collect();
    let by_deadline = BTreeSet::from_iter(by_key.clone());
    assert_eq!(database.expiring(), by_key.len());
    assert!(database.by_deadline().map(row_of).eq(by_deadline.clone()));
    let first = [0, 1].map(|clock| by_deadline.iter().find(|row| clock_of(row.0) == clock));
    let first = first.into_iter().flatten().map(|row| row.0);
    assert!(database.first_deadlines().eq(first));
    for position in [0, random.next() as usize % (by_key.len() + 1), by_key.len()] {
        let found = database.entries().expiring_from(position).map(row_of);
        assert!(found.eq(by_key[position..].iter().cloned()), "{position}");
    }
    for most in [1, 2, TOGETHER, 1000] {
        let [wall, elapsed] = [(); 2].map(|()| random.next() >> (random.next() % 64).max(1));
        let time = Clocks {
            wall,
            elapsed: Some(elapsed),
            ..Clocks::default()
        };
        let passed: Vec<_> = (by_deadline.iter().filter(|row| time.has_passed(row.0))).collect();
        let on_one_clock = (passed.iter()).filter(|row| clock_of(row.0) == clock_of(passed[0].0));
        let expected = on_one_clock.take(most.min(TOGETHER)).map(|row| &row.1[..]);
        let found = database.passed(time, most);
        assert!(found.iter().map(|key| &key[..]).eq(expected), "{time:?}");
    }
}

#[test]
fn keys_expire_in_the_order_of_their_deadlines_while_nodes_split_and_join() {
    let mut random = SplitMix64(1);
    let mut database = Database::default();
    let mut model = Model::new();
    // The steps, the percentages of writes and of deadlines among them, and the number of different deadlines.
    for (steps, writes, expiring, deadlines) in [
        (40, 100, 50, 3),
        (4000, 100, 0, 1),
        (4000, 100, 1, 1000),
        (30_000, 100, 90, 1 << 30),
        (20_000, 60, 100, 2),
        (22_000, 5, 50, 50),
        (9000, 100, 0, 1),
        (30_000, 0, 0, 1),
    ] {
        let before = (database.clone(), model.clone());
        for step in 0..steps {
            let number = random.next() % 60_000;
            let length = [8, 8, 8, 40, 90][number as usize % 5];
            let mut key = format!("{number:x<length$}").into_bytes();
            let is_write = random.next() % 100 < writes;
            if !is_write && let Some((next, _)) = model.range(key.clone()..).next() {
                key = next.clone();
            }
            let clock = random.next() as usize % 2;
            let expires = match random.next() % 1000 {
                draw if draw >= 10 * expiring => 0,
                0 => LAST_DEADLINES[clock],
                _ => (clock as u64) << 63 | (1 + random.next() % deadlines),
            };
            // Long values make leaves narrow, and so the tree deep.
            let value = vec![b'v'; [120, 120, 200][step % 3]];
            let entry = Entry::new(&key, ValueRef::of(&value), expires, 1);
            match (database.place(&key), is_write) {
                (Err(place), true) => database.insert(&place, TERMS, entry),
                (Ok(place), true) if step % 2 == 0 => {
                    database.overwrite(&place, TERMS, entry, |_| {});
                }
                (Ok(place), true) => {
                    database.update(&place, TERMS, &mut |old| old.expires = expires)
                }
                (Ok(place), false) => database.remove(&place, TERMS, &key),
                (Err(_), false) => {}
            }
            if is_write {
                model.insert(key, expires);
            } else {
                model.remove(&key);
            }
            if step % (steps / 4) == 0 {
                check(&database, &model, &mut random);
            }
        }
        check(&database, &model, &mut random);
        check(&before.0, &before.1, &mut random);
    }
}

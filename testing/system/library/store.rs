//! The client of the key-value store, while the group loses its primary.

use std::thread;
use std::time::{Duration, Instant};

use electrode::store::{Change, LockOptions, Store, StoreError, Value, block_on};
use electrode::{Client, Replica, Running};
use electrode_lab::{patience, wait_until};
use electrode_store::{Kv, Null};

use super::harness::Group;

fn start(group: &Group) -> Vec<Option<Running>> {
    let replicas = (0..3).map(|index| {
        let replica = Replica::builder(Kv::default())
            .group(group.config.clone())
            .index(index)
            .state_dir(group.state_dir(index));
        Some(replica.spawn().unwrap())
    });
    let replicas = replicas.collect();
    group.wait_normal(3);
    replicas
}

fn store(group: &Group) -> Store {
    let client = Client::connect(&group.config).unwrap();
    Store::new(client.with_deadline(patience()))
}

#[test]
fn keys_are_set_compared_and_deleted() {
    let group = Group::new(1);
    let _replicas = start(&group);
    let store = store(&group);
    block_on(async {
        assert_eq!(store.get("k").await, Ok(None));
        store.put("k", "v").await.unwrap();
        assert_eq!(store.get("k").await, Ok(Some(b"v".to_vec())));
        assert_eq!(
            store.compare_and_swap("k", Some(b"x"), "w").await,
            Ok(false)
        );
        assert_eq!(store.compare_and_swap("k", Some(b"v"), "w").await, Ok(true));
        assert_eq!(store.compare_and_swap("n", None, "1").await, Ok(true));
        assert_eq!(store.delete("k").await, Ok(true));
        assert_eq!(store.delete("k").await, Ok(false));
        let long = vec![0; 2 << 20];
        let refused = store.put("k", &long).await.unwrap_err();
        assert!(!refused.outcome_unknown(), "{refused}");
        let refused = store.take("k", 1).await;
        assert_eq!(refused, Ok(1..=1), "a sequence begins with 1");
        store.put("k", "word").await.unwrap();
        let refused = store.take("k", 1).await.unwrap_err();
        assert!(matches!(refused, StoreError::Refused(_)), "{refused}");
    });
}

#[test]
fn another_state_machine_is_said_to_be_one() {
    let group = Group::new(0);
    let replica = Replica::builder(Null::default())
        .group(group.config.clone())
        .index(0)
        .state_dir(group.state_dir(0));
    let _replica = replica.spawn().unwrap();
    let store = store(&group);
    block_on(async {
        assert_eq!(store.get("k").await, Err(StoreError::NotAStore));
        assert_eq!(store.put("k", "v").await, Err(StoreError::NotAStore));
        assert_eq!(store.take("k", 1).await, Err(StoreError::NotAStore));
        let watch = store.watch("").await.map(drop);
        assert_eq!(watch, Err(StoreError::NotAStore));
        let lock = store.lock("k", LockOptions::default()).await.map(drop);
        assert_eq!(lock, Err(StoreError::NotAStore));
    });
}

/// Every number is taken once, and every change is told once and in order.
#[test]
fn sequences_and_watches_go_on_when_the_primary_dies() {
    const TAKEN: usize = 150;
    let group = Group::new(1);
    let mut replicas = start(&group);
    let mut watch = block_on(store(&group).watch("taken/")).unwrap();
    let takers: Vec<_> = (0..3)
        .map(|taker| {
            let store = store(&group);
            thread::spawn(move || {
                for _ in 0..TAKEN {
                    let numbers = block_on(store.take("ids", 3)).unwrap();
                    assert_eq!(numbers.clone().count(), 3);
                    let key = format!("taken/{:06}", numbers.start());
                    block_on(store.put(key, format!("{taker}"))).unwrap();
                }
            })
        })
        .collect();
    let mut seen: Vec<Change> = Vec::new();
    while seen.len() < 3 * TAKEN {
        if seen.len() == TAKEN {
            let primary = group.primary();
            let primary = replicas[usize::from(primary)].take().unwrap();
            primary.stop().unwrap();
        }
        seen.push(block_on(watch.next()).unwrap());
    }
    takers.into_iter().for_each(|taker| taker.join().unwrap());
    assert!(seen.is_sorted_by(|one, next| one.number < next.number));
    let mut keys: Vec<_> = seen.iter().map(|change| change.key.clone()).collect();
    keys.sort();
    let expected = (0..3 * TAKEN).map(|at| format!("taken/{:06}", 3 * at + 1).into_bytes());
    assert!(keys.into_iter().eq(expected), "each number was taken once");
    assert!(
        seen.iter()
            .all(|change| matches!(&change.value, Value::String(_)))
    );
    // Another watch can go on in the middle.
    let mut later = store(&group).watch_after("taken/", seen[9].number);
    assert_eq!(block_on(later.next()).unwrap(), seen[10]);
}

#[test]
fn one_candidate_leads_at_a_time_and_hears_when_it_can_not_any_more() {
    let group = Group::new(1);
    let mut replicas = start(&group);
    let (one, other) = (store(&group), store(&group));
    let ttl = Duration::from_secs(8);
    let options = move |name| LockOptions::default().ttl(ttl).name(name);
    let first = block_on(one.lock("lead", options("one"))).unwrap();
    assert_eq!(block_on(other.holder("lead")), Ok(Some("one".to_owned())));
    let busy = options("other").wait(Duration::from_millis(100));
    let refused = block_on(other.lock("lead", busy)).map(drop);
    assert_eq!(refused, Err(StoreError::NotFree("lead".to_owned())));

    // The lock outlives its time, and the primary.
    let primary = replicas[usize::from(group.primary())].take().unwrap();
    primary.stop().unwrap();
    let begun = Instant::now();
    while begun.elapsed() < ttl * 9 / 8 {
        assert!(first.until().is_some());
        thread::sleep(Duration::from_millis(50));
    }
    let next = thread::spawn(move || block_on(other.lock("lead", options("other"))).unwrap());
    thread::sleep(Duration::from_millis(200));
    assert!(!next.is_finished());
    let number = first.number();
    block_on(first.release()).unwrap();
    let second = next.join().unwrap();
    assert!(second.number() > number);
    assert_eq!(block_on(one.holder("lead")), Ok(Some("other".to_owned())));

    // A key that somebody deletes is a lock that is lost.
    block_on(one.delete("lock:lead")).unwrap();
    block_on(second.lost());
    assert_eq!(second.until(), None);
    drop(second);

    // Without a group the leader hears of it before somebody else could lead.
    let third = block_on(one.lock("lead", options("one"))).unwrap();
    replicas.clear();
    block_on(third.lost());
    assert!(third.until().is_some());
}

#[test]
fn the_wait_for_a_long_lock_ends_though_no_replica_answers() {
    let group = Group::new(1);
    let store = store(&group);
    let options = LockOptions::default()
        .ttl(Duration::from_secs(3600))
        .wait(Duration::from_millis(100));
    let waiting = thread::spawn(move || block_on(store.lock("long", options)).map(drop));
    wait_until("the wait ends", || waiting.is_finished());
    let refused = waiting.join().unwrap();
    assert!(
        matches!(refused, Err(StoreError::Request(_))),
        "{refused:?}"
    );
}

//! Several groups as a Redis Cluster.

mod against_redis;
mod archive;
mod catalog;
mod chaos;
mod command;
mod data;
pub(super) mod harness;
mod machines;
mod membership;
mod programs;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use electrode::store::{LockOptions, Store, StoreError, block_on};
use electrode_lab::{wait_for, wait_until};
use electrode_store::slot::slot_of;
use redis::Value;

use super::harness::StopOnDrop;
use crate::setup;
use harness::{Client, Cluster, ask, command, connect, error_of};

/// The first group has all slots.
const ONE_FULL: [&str; 2] = ["slots=0-16383", ""];

/// Keys of each type, below and above the size of a batch, with how each is read.
fn fill(client: &mut Client) -> Vec<&'static str> {
    let long = |length| "x".repeat(length);
    let many =
        |pattern: fn(usize) -> String| (0..30_000).map(pattern).collect::<Vec<_>>().join(" ");
    for line in [
        format!("set empty {}", long(0)),
        format!("set long {} px 900000", long(3_000_000)),
        format!(
            "rpush list a {} {}",
            long(1_200_000),
            many(|it| format!("element{it}"))
        ),
        "hset small b 1 a 2".to_owned(),
        format!("hset hash {}", many(|it| format!("field{it} {it}"))),
        "hpexpireat hash 4102444800000 fields 2 field7 field29999".to_owned(),
        format!("sadd set {}", many(|it| it.to_string())),
        format!("zadd sorted {}", many(|it| format!("{it}.5 member{it}"))),
        "xadd stream 1-1 a b".to_owned(),
        "xgroup create stream workers 0".to_owned(),
    ] {
        let key = line
            .split(' ')
            .nth(if line.starts_with("xgroup") { 2 } else { 1 })
            .unwrap();
        client.run::<()>(key, &command(&line));
    }
    client.run::<()>(
        "stream",
        &command("xreadgroup group workers ann streams stream >"),
    );
    vec![
        "get empty",
        "get long",
        "lrange list 0 -1",
        "hgetall small",
        "hgetall hash",
        "hpexpiretime hash fields 2 field7 field8",
        "smembers set",
        "zrange sorted 0 -1 withscores",
        "xrange stream - +",
        "xpending stream workers",
    ]
}

#[test]
fn keys_of_every_type_and_size_move_while_they_are_written() {
    let cluster = Cluster::start(&ONE_FULL, &[]);
    let (mut client, stop) = (cluster.client(), AtomicBool::new(false));
    let reads = fill(&mut client);
    let content = |client: &mut Client| {
        reads
            .iter()
            .map(|it| client.call(it))
            .collect::<Vec<Value>>()
    };
    let before = content(&mut client);
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&stop);
        for writer in 0..3 {
            let (mut client, stop) = (cluster.client(), &stop);
            scope.spawn(move || {
                for count in (0_u64..).take_while(|it| *it < 50 || !stop.load(Ordering::Relaxed)) {
                    assert_eq!(
                        client.call::<u64>(&format!("incr counter:{writer}:{}", count % 50)),
                        count / 50 + 1
                    );
                }
            });
        }
        for (from, to, slots) in [(0, 1, 0..=16383), (1, 0, 0..=9000), (0, 1, 100..=9000)] {
            cluster.expect_move(from, to, slots);
            assert!(content(&mut client) == before);
        }
    });
    assert!((1..=900_100).contains(&client.call::<i64>("pttl long")));
    let keys: Vec<Vec<String>> = cluster.iter().map(|it| ask(it, "keys *")).collect();
    assert_eq!(keys.concat().len(), 8 + 150);
    for (group, keys) in cluster.iter().zip(keys) {
        assert_eq!(ask::<usize>(group, "dbsize"), keys.len());
        // The keys that have left are removed.
        wait_until("the purge", || {
            ask::<String>(group, "info keyspace").contains(&format!("keys={},", keys.len()))
                || keys.is_empty()
        });
    }
}

#[test]
fn clients_that_wait_are_sent_after_their_slots_and_messages_reach_all_groups() {
    let cluster = Cluster::start(&ONE_FULL, &[]);
    let backup = cluster[0].backups()[0];
    let (mut near, mut far) = (connect(&cluster[0], backup), connect(&cluster[1], 2));
    let (mut sharded, mut far) = (connect(&cluster[0], backup), far.as_pubsub());
    far.subscribe("news").unwrap();
    command("ssubscribe {a}").exec(&mut sharded).unwrap();
    for text in ["first".to_owned(), "x".repeat(2_000_000), "last".to_owned()] {
        command(&format!("publish news {text}"))
            .exec(&mut near)
            .unwrap();
        assert!(far.get_message().unwrap().get_payload::<String>().unwrap() == text);
    }
    let slot = slot_of(b"a");
    let popped = std::thread::scope(|scope| {
        let popper = scope.spawn(|| command("blpop {a}queue 0").exec(&mut near).unwrap_err());
        let info = || {
            command("info clients")
                .query::<String>(&mut connect(&cluster[0], backup))
                .unwrap()
        };
        wait_until("the blocked client", || {
            info().contains("blocked_clients:1")
        });
        cluster.expect_move(0, 1, slot..=slot);
        popper.join().unwrap()
    });
    let owner = cluster[1].addresses.0[cluster[1].primary()].to_string();
    assert_eq!(popped.redirect_node(), Some((&*owner, slot)));
    let push: (String, String, u8) =
        redis::from_redis_value(sharded.recv_response().unwrap()).unwrap();
    assert_eq!(push, ("sunsubscribe".into(), "{a}".into(), 0));
    assert_eq!(
        error_of(&cluster[0], "spublish {a} x"),
        format!("MOVED {slot} {owner}")
    );
}

#[test]
fn a_native_client_reaches_the_other_shards_while_its_own_is_down() {
    let mut cluster = Cluster::start(&ONE_FULL, &[]);
    let put = ["client", "--timeout", "5", "put", "key", "value"];
    (0..3).for_each(|replica| cluster.0[1].kill(replica));
    // On a busy machine a probe may get no reply in time.
    wait_until("the write", || cluster[1].run(&put).status.success());
    assert_eq!(ask::<String>(&cluster[0], "get key"), "value");
}

#[test]
fn native_clients_follow_their_keys_and_a_lock_is_kept_through_a_move() {
    let cluster = Cluster::start(&ONE_FULL, &[]);
    let config = std::fs::read_to_string(cluster[0].config()).unwrap();
    let store = |text: &str| {
        let config = electrode::Config::parse(text, "").unwrap();
        Store::new(setup::native_client(&cluster[0], &config))
    };
    let (routed, alone) = (
        store(&config),
        store(config.split("cluster").next().unwrap()),
    );
    // The source's versions are then far above the target's.
    let mut writes = redis::pipe();
    (0..499).for_each(|number| _ = writes.set("key", number));
    writes.exec(&mut connect(&cluster[0], 0)).unwrap();
    block_on(routed.put("key", "499")).unwrap();
    let options = || {
        LockOptions::default()
            .ttl(Duration::from_secs(600))
            .name("ann")
            .wait(Duration::ZERO)
    };
    let lock = block_on(routed.lock("leader", options())).unwrap();
    cluster.expect_move(0, 1, 0..=16383);
    assert_eq!(block_on(routed.get("key")).unwrap().unwrap(), b"499");
    assert_eq!(block_on(routed.holder("leader")).unwrap().unwrap(), "ann");
    assert!(matches!(
        block_on(routed.lock("leader", options())),
        Err(StoreError::NotFree(_))
    ));
    let token = lock.number();
    block_on(lock.release()).unwrap();
    assert!(block_on(routed.lock("leader", options())).unwrap().number() > token);
    let error = block_on(alone.put("key", "lost")).unwrap_err();
    assert!(
        error
            .to_string()
            .starts_with("MOVED 12539 shard 1: that group owns the key"),
        "{error}"
    );
    assert_eq!(
        cluster[0]
            .run(&["client", "get", "key"])
            .stdout
            .trim_ascii(),
        b"499"
    );
}

#[test]
fn watches_go_on_through_moves_and_the_loss_of_another_shard() {
    let mut cluster = Cluster::start(&["slots=0-16383", "", ""], &[]);
    // The client's file has only its own group.
    let text = std::fs::read_to_string(cluster[0].config()).unwrap();
    let config = electrode::Config::parse(text.split("shard 1").next().unwrap(), "").unwrap();
    let store = Store::new(setup::native_client(&cluster[0], &config));
    let mut whole = block_on(store.watch_cluster("")).unwrap();
    let [mut stays, mut leaves] = ["b", "a"].map(|prefix| block_on(store.watch(prefix)).unwrap());
    let put = |key: &str, value: usize| block_on(store.put(key, value.to_string())).unwrap();
    put("b", 0);
    put("a", 0);
    assert_eq!(
        [&mut stays, &mut leaves].map(|it| block_on(it.next()).unwrap().key),
        [b"b", b"a"]
    );
    for (round, (from, to)) in [(0, 1), (1, 2), (2, 0), (0, 1)].into_iter().enumerate() {
        cluster.expect_move(from, to, 15_000..=16_000);
        put("a", round + 1);
    }
    let mut changes: Vec<_> = (0..6).map(|_| block_on(whole.next()).unwrap()).collect();
    (0..3).for_each(|replica| cluster.0[2].kill(replica));
    put("a", 5);
    put("b", 1);
    assert_eq!(
        block_on(stays.next()).unwrap().value,
        electrode::store::Value::String("1".into())
    );
    assert!(matches!(
        block_on(leaves.next()),
        Err(StoreError::Compacted(_))
    ));
    changes.extend((0..2).map(|_| block_on(whole.next()).unwrap()));
    // A shard that stalls may be overtaken.
    changes.sort_by_key(|it| it.number);
    let of_a = changes
        .into_iter()
        .filter(|it| it.key == b"a")
        .map(|it| it.value);
    assert!(of_a.eq((0..6).map(|it| electrode::store::Value::String(it.to_string().into()))));
}

#[test]
fn the_other_groups_learn_of_a_failover_and_a_move_goes_on_after_it() {
    let mut cluster = Cluster::start(&ONE_FULL, &[]);
    let mut client = cluster.client();
    let reads = fill(&mut client);
    let before: Vec<Value> = reads.iter().map(|it| client.call(it)).collect();
    let id: String = ask(&cluster[1], "cluster myid");
    // The move can't end while its target is stopped.
    (0..3).for_each(|replica| cluster[1].pause(replica));
    ask::<()>(
        &cluster[0],
        &format!("cluster migrateslots slotsrange 0 16383 node {id}"),
    );
    let dead = cluster.0[0].kill_primary();
    (0..3).for_each(|replica| cluster[1].resume(replica));
    let primary = cluster[0].addresses.0[cluster[0].primary()];
    wait_for("the move, and the new primary", || {
        let nodes: String = ask(&cluster[1], "cluster nodes");
        (nodes.contains(&format!("{primary}@0 master "))
            && nodes.contains("myself,master - 0 0 1 connected 0-16383"))
        .then_some(())
    });
    cluster.0[0].spawn(dead);
    cluster.wait_agreed();
    let mut client = cluster.client();
    assert!(reads.iter().map(|it| client.call::<Value>(it)).eq(before));
}

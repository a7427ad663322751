//! What a client or a balancer relies on if each connection may reach any replica.

use std::collections::BTreeSet;

use super::harness::Group;
use super::source::{call, connect};

#[test]
fn client_ids_are_unique_and_those_of_other_replicas_are_refused() {
    let mut group = Group::start();
    let mut connections = [0, 0, 1, 2].map(|index| connect(&group, index));
    let ids = (connections.each_mut()).map(|it| call::<u64>(it, "client id"));
    assert!(BTreeSet::from(ids).len() == ids.len() && ids.iter().all(|id| *id < 1 << 53));
    for words in [
        &["tracking", "on", "redirect"][..],
        &["unblock"],
        &["kill", "id"],
    ] {
        let mut name = |id: u64| {
            redis::cmd("client")
                .arg(words)
                .arg(id)
                .exec(&mut connections[0])
        };
        let error = name(ids[2]).unwrap_err().to_string();
        assert!(error.contains("another replica"), "{words:?}: {error}");
        name(ids[1]).unwrap();
    }
    assert_eq!(call::<u64>(&mut connections[2], "client id"), ids[2]);
    group.kill(2);
    group.spawn(2);
    assert!(call::<u64>(&mut connect(&group, 2), "client id") > ids[3]);
}

#[test]
fn ping_fails_while_the_replica_has_no_quorum() {
    let mut group = Group::start();
    let client = redis::Client::open(group.addresses.url(0)).unwrap();
    let ping = || redis::cmd("ping").exec(&mut client.get_connection()?);
    group.poll("PONG", || ping().ok());
    (1..3).for_each(|index| group.kill(index));
    group.poll("MASTERDOWN", || {
        ping().err().filter(|it| it.code() == Some("MASTERDOWN"))
    });
}

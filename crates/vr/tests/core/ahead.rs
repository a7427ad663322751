//! A request is resolved before the ops in front of it are committed (protocol.md, rule 37).

use electrode_vr::{Effect, Message};

use crate::support::*;

/// The ops of the Prepares that leave now.
fn prepared(primary: &mut Bench) -> Vec<String> {
    let entries = primary.flush().into_iter().flat_map(|effect| match effect {
        Effect::Broadcast(Message::Prepare(prepare)) => prepare.entries,
        _ => Vec::new(),
    });
    entries
        .map(|entry| String::from_utf8_lossy(&entry.op).into())
        .collect()
}

#[test]
fn rule_37_a_request_sees_the_uncommitted_writes_and_its_reply_waits_for_the_commit() {
    let mut primary = Bench::normal(config(3, 0));
    primary.request(1, 1, "a");
    primary.request(7, electrode_vr::RequestNumber::READS, "?");
    primary.request(1, 2, "b");
    assert_eq!(primary.request(2, 1, COUNT), []);
    assert_eq!(prepared(&mut primary), ["a", "?", "b", "2"]);
    assert_eq!(primary.shows().state_bytes, 0);
    assert_eq!(
        primary.hear(1, prepare_ok(0, 4, 4))[3],
        done(2, 1, 0, b"\x032")
    );
}

#[test]
fn rule_37_a_request_waits_behind_an_op_that_may_end_a_session() {
    let mut primary = Bench::normal(config(3, 0));
    primary.register(99, 0);
    primary.request(2, 1, COUNT);
    assert_eq!(prepared(&mut primary).len(), 1);
    primary.hear(1, prepare_ok(0, 1, 1));
    assert_eq!(prepared(&mut primary), ["0"]);
}

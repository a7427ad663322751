//! Backups that the kernel's copies don't reach (protocol.md, rule 25).

use electrode_vr::message::{GetState, PreVote};
use electrode_vr::{LifeSign, Message, Nonce, OpNumber, ReplicaId, View};

use crate::support::*;

/// A primary of three with a fast path, which hears replica 1 only.
fn primary() -> Bench {
    let mut config = config(3, 0);
    config.fast_path = true;
    let mut bench = Bench::normal(config);
    bench.hear(1, prepare_ok(0, 0, 0));
    bench
}

/// The backups that get plain messages.
fn plainly(bench: &mut Bench) -> Vec<u8> {
    bench.flush();
    let others = (1..3).filter(|other| bench.replica.sends_plainly(ReplicaId(*other)));
    others.collect()
}

fn doubt() -> Message {
    Message::PreVote(PreVote { view: View(1) })
}

#[test]
fn rule_25_a_backup_that_doubts_a_working_primary_is_sent_to_plainly() {
    let mut bench = primary();
    assert_eq!(plainly(&mut bench), []);
    assert_eq!(bench.hear(2, doubt()), [], "no support, as ever");
    assert_eq!(plainly(&mut bench), [2]);
    bench.now = bench.now.plus(51 * MS);
    assert_eq!(plainly(&mut bench), [], "for two heartbeats");
}

#[test]
fn rule_25_only_a_backup_that_requests_most_ops_is_sent_to_plainly() {
    for (missed_of_four, fallback) in [(2, vec![]), (4, vec![2])] {
        let mut bench = primary();
        let mut number = 0;
        for nonce in 0..4 {
            assert_eq!(plainly(&mut bench), []);
            bench.now = bench.now.plus(15 * MS);
            for _ in 0..4 {
                number += 1;
                bench.request(1, number, "op");
                bench.flush();
                let op = bench.replica.op().0;
                bench.hear(1, prepare_ok(0, op, op));
            }
            let request = Message::GetState(GetState {
                view: View(0),
                nonce: Nonce(nonce),
                after: OpNumber(bench.replica.op().0 - missed_of_four),
                sign: LifeSign(0),
            });
            bench.hear(2, request);
        }
        assert_eq!(plainly(&mut bench), fallback);
    }
}

#[test]
fn rule_25_the_longer_a_path_is_bad_the_longer_it_is_not_relied_on() {
    let mut bench = primary();
    for length in [50, 100, 200, 400, 800, 1600, 3200, 6400, 12800, 12800] {
        bench.hear(1, prepare_ok(0, 0, 0));
        bench.hear(2, doubt());
        bench.now = bench.now.plus((length - 1) * MS);
        assert_eq!(plainly(&mut bench), [2], "{length}");
        bench.now = bench.now.plus(MS);
        assert_eq!(plainly(&mut bench), [], "{length}");
        bench.hear(1, prepare_ok(0, 0, 0));
    }
    bench.now = bench.now.plus(2001 * MS);
    bench.hear(1, prepare_ok(0, 0, 0));
    bench.hear(2, doubt());
    bench.now = bench.now.plus(51 * MS);
    assert_eq!(plainly(&mut bench), [], "a path that was good begins anew");
}

#[test]
fn rule_25_a_backup_with_a_long_timeout_gets_plain_messages_for_most_of_the_time() {
    let mut bench = primary();
    bench.hear(2, doubt());
    bench.now = bench.now.plus((50 + 1300) * MS);
    bench.hear(1, prepare_ok(0, 0, 0));
    bench.hear(2, doubt());
    bench.now = bench.now.plus(2599 * MS);
    assert_eq!(plainly(&mut bench), [2]);
}

#[test]
fn rule_25_a_new_primary_that_hears_only_its_carrier_sends_plainly_to_the_others() {
    let mut config = config(5, 0);
    config.fast_path = true;
    let mut bench = Bench::normal(config);
    bench.hear(1, prepare_ok(0, 0, 0));
    let supports = bench.hear(3, doubt());
    assert_eq!(supports.len(), 1, "one of four isn't enough to refuse");
    bench.flush();
    assert!(bench.replica.sends_plainly(ReplicaId(3)));
}

#[test]
fn rule_25_an_asker_beyond_the_next_view_does_not_complain() {
    let mut bench = primary();
    bench.hear(2, Message::PreVote(PreVote { view: View(2) }));
    assert_eq!(plainly(&mut bench), []);
}

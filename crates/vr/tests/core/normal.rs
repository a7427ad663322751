//! Normal operation (protocol.md, rules 9, 13, 14, 17).

use electrode_vr::message::PreVote;
use electrode_vr::{Effect, Message, OpNumber, Status};

use crate::support::*;

fn broadcast(message: Message) -> Effect {
    Effect::Broadcast(message)
}

#[test]
fn bootstrapped_primary_promises_before_it_speaks() {
    let mut bench = Bench::unstarted(config(3, 0), electrode_vr::Start::Bootstrap(GROUP));
    assert_eq!(bench.replica.deadline(), bench.now);
    assert_eq!(
        bench.tick(),
        [
            persist(0),
            entered("normal", 0, true),
            broadcast(start_view(0, 0, &[]))
        ]
    );
}

#[test]
fn queued_requests_leave_as_one_prepare_at_the_flush() {
    let mut bench = Bench::normal(config(3, 0));
    assert_eq!(bench.request(1, 1, "a"), []);
    assert_eq!(bench.request(1, 2, "b"), []);
    let all = prepare(0, 1, 0, entries(&["a", "b"]));
    assert_eq!(bench.flush(), [broadcast(Message::Prepare(all))]);
    assert_eq!(bench.flush(), []);
}

#[test]
fn a_full_window_gathers_requests_for_the_next_prepare() {
    let mut bench = Bench::normal(config(3, 0));
    for client in 1..=6 {
        bench.request(client, 1, "x");
        bench.flush();
    }
    assert_eq!(bench.shows().op, OpNumber(2), "the window is 2");
    let effects = bench.hear(1, prepare_ok(0, 1, 1));
    assert_eq!(effects, [done(1, 1, 0, b"\x01x")]);
    let gathered = (3..=6).map(|client| entry(client, 1, "x")).collect();
    assert_eq!(
        bench.flush(),
        [broadcast(Message::Prepare(prepare(0, 3, 1, gathered)))]
    );
}

#[test]
fn a_prepare_keeps_to_its_byte_limit_but_takes_one_entry_always() {
    let mut limits = config(3, 0);
    limits.limits.batch_bytes = 24 + 8 + 24 + 8;
    limits.limits.window = 3;
    let mut bench = Bench::normal(limits);
    let long = "l".repeat(100);
    for (number, op) in [(1, "a"), (2, "b"), (3, "c"), (4, long.as_str())] {
        bench.request(1, number, op);
    }
    let all = entries(&["a", "b", "c", &long]);
    assert_eq!(
        bench.flush(),
        [
            broadcast(Message::Prepare(prepare(0, 1, 0, all[..2].to_vec()))),
            broadcast(Message::Prepare(prepare(0, 3, 0, all[2..3].to_vec()))),
            broadcast(Message::Prepare(prepare(0, 4, 0, all[3..].to_vec()))),
        ]
    );
}

#[test]
fn primary_commits_on_f_distinct_backups() {
    let mut bench = Bench::normal(config(5, 0));
    bench.request(1, 1, "a");
    bench.flush();
    assert_eq!(bench.hear(1, prepare_ok(0, 1, 1)), []);
    assert_eq!(
        bench.hear(1, prepare_ok(0, 1, 1)),
        [],
        "the same backup counts once"
    );
    assert_eq!(bench.hear(2, prepare_ok(1, 1, 1)), [], "of another view");
    assert_eq!(bench.hear(3, prepare_ok(0, 1, 9)), [], "beyond the log");
    assert_eq!(
        bench.hear(2, prepare_ok(0, 1, 1)),
        [done(1, 1, 0, b"\x01a")]
    );
    assert_eq!(bench.hear(4, prepare_ok(0, 1, 1)), []);
}

#[test]
fn replies_that_come_out_together_are_in_the_order_of_the_log() {
    let mut bench = Bench::normal(config(3, 0));
    for (number, op) in [(1, "a"), (2, "b"), (3, "c")] {
        bench.request(1, number, op);
        bench.flush();
    }
    let effects = bench.hear(2, prepare_ok(0, 2, 2));
    assert_eq!(effects, [done(1, 1, 0, b"\x01a"), done(1, 2, 0, b"\x02b")]);
}

#[test]
fn undecided_prepares_are_sent_again_as_they_were() {
    let mut bench = Bench::normal(config(3, 0));
    bench.request(1, 1, "a");
    bench.request(1, 2, "b");
    let sent = bench.flush();
    bench.request(1, 3, "c");
    let sent_later = bench.flush();
    assert_eq!(bench.tick_after(5), [], "not yet");
    assert_eq!(bench.tick_after(5), [sent, sent_later].concat());
    bench.hear(1, prepare_ok(0, 2, 2));
    let left = prepare(0, 3, 2, vec![entry(1, 3, "c")]);
    assert_eq!(bench.tick_after(10), [broadcast(Message::Prepare(left))]);
}

#[test]
fn a_prepare_that_is_sent_again_and_again_is_no_reason_to_leave_heartbeats_out() {
    let mut bench = Bench::normal(config(3, 0));
    bench.request(1, 1, "a");
    bench.flush();
    // The Prepare may be long, and some of its parts may get lost. Meanwhile the backups have to
    // hear heartbeats.
    let mut heartbeats = 0;
    for _ in 0..20 {
        let effects = bench.tick_after(5);
        heartbeats += effects
            .iter()
            .filter(|effect| **effect == broadcast(commit(0, 0)))
            .count();
    }
    assert_eq!(heartbeats, 4, "one each 25 ms");
}

#[test]
fn long_prepares_that_queue_up_are_no_reason_to_leave_heartbeats_out() {
    for (bytes, expected) in [(8000, 0), (20_000, 3)] {
        let mut config = config(3, 0);
        config.limits.window = 8;
        let (mut bench, mut heartbeats) = (Bench::normal(config), 0);
        for nth in 1..=6 {
            bench.request_nth(nth, &"a".repeat(bytes));
            bench.flush();
            for _ in 0..4 {
                let effects = bench.tick_after(5);
                heartbeats += usize::from(effects.contains(&broadcast(commit(0, 0))));
            }
        }
        assert!(heartbeats.min(3) == expected, "{bytes}: {heartbeats}");
    }
}

#[test]
fn a_prepare_waits_for_two_round_trips_to_the_nearest_quorum() {
    // The backups' round trips, and the time until the retransmission, in ms.
    for (round_trips, expected) in [([20, 22], 40), ([1, 22], 10)] {
        let mut config = config(3, 0);
        config.timing.longest_resend = 140_000_000;
        let mut bench = Bench::normal(config);
        bench.request_nth(1, "a");
        bench.flush();
        let answer = bench.as_answer(prepare_ok(0, 1, 1));
        bench.tick_after(round_trips[0]);
        bench.hear_exactly(1, answer.clone());
        bench.tick_after(round_trips[1] - round_trips[0]);
        bench.hear_exactly(2, answer);
        bench.request_nth(2, "b");
        bench.flush();
        let is_prepare = |it: &Effect| matches!(it, Effect::Broadcast(Message::Prepare(_)));
        let waited = (1..100).find(|_| bench.tick_after(1).iter().any(is_prepare));
        assert_eq!(waited, Some(expected), "{round_trips:?}");
    }
}

#[test]
fn a_primary_that_hears_no_quorum_falls_silent_until_it_does() {
    let mut bench = Bench::normal(config(3, 0));
    bench.request(1, 1, "a");
    let sent = bench.flush();
    for _ in 0..10 {
        bench.tick_after(29);
    }
    // It heard no backup for twice the time-out, so it speaks to its backups as a primary no more. It
    // answers the clients, and asks whether another view would find support.
    let effects = bench.tick_after(10);
    let asks = Effect::Broadcast(Message::PreVote(PreVote {
        view: electrode_vr::View(1),
    }));
    assert!(
        matches!(&effects[..], [Effect::Note(_), Effect::Reply { .. }, last] if *last == asks),
        "{effects:?}"
    );
    bench.request(1, 2, "b");
    assert_eq!(bench.flush(), []);
    assert_eq!(bench.tick_after(30), []);
    // Not every message counts: neither a pre-vote, nor an answer to a sign that was answered
    // before, which may be recorded.
    let pre_vote = Message::PreVote(PreVote {
        view: electrode_vr::View(1),
    });
    bench.hear(2, pre_vote);
    assert_eq!(bench.tick_after(20), []);
    bench.hear(2, prepare_ok(0, 0, 0));
    assert_eq!(
        bench.tick_after(20)[..2],
        [entered("normal", 0, true), sent[0].clone()]
    );
}

#[test]
fn rule_17_commit_goes_alone_only_when_idle() {
    let mut bench = Bench::normal(config(3, 0));
    for backup in [1, 2] {
        bench.hear(backup, prepare_ok(0, 0, 0));
    }
    bench.now = bench.now.plus(20 * MS);
    bench.request(1, 1, "a");
    bench.flush();
    bench.hear(1, prepare_ok(0, 1, 1));
    assert_eq!(bench.tick_after(10), [], "a Prepare left 10 ms ago");
    assert_eq!(bench.tick_after(15), [broadcast(commit(0, 1))]);
}

#[test]
fn single_replica_commits_at_once() {
    let mut bench = Bench::normal(config(1, 0));
    bench.request(1, 1, "a");
    bench.request(1, 2, "b");
    assert_eq!(
        bench.flush(),
        [done(1, 1, 0, b"\x01a"), done(1, 2, 0, b"\x02b")]
    );
    assert_eq!(bench.replica.deadline(), bench.now.plus(1000 * MS));
}

#[test]
fn backup_appends_acknowledges_and_executes_what_is_committed() {
    let mut bench = Bench::normal(config(3, 1));
    let log = entries(&["a", "b", "c"]);
    let first = Message::Prepare(prepare(0, 1, 0, log[..2].to_vec()));
    assert_eq!(bench.hear(0, first.clone()), [send(0, prepare_ok(0, 2, 2))]);
    let second = Message::Prepare(prepare(0, 3, 2, log[2..].to_vec()));
    assert_eq!(bench.hear(0, second), [send(0, prepare_ok(0, 3, 3))]);
    assert_eq!(
        (bench.shows().op, bench.shows().commit),
        (OpNumber(3), OpNumber(2))
    );
    // A duplicate is answered with its own op, and with the log's last one.
    assert_eq!(bench.hear(0, first), [send(0, prepare_ok(0, 2, 3))]);
    // The idle primary learns how far this backup's log reaches.
    assert_eq!(bench.hear(0, commit(0, 3)), [send(0, prepare_ok(0, 3, 3))]);
    assert_eq!(bench.shows().commit, OpNumber(3));
}

#[test]
fn prepares_of_strangers_and_of_old_views_are_ignored() {
    let mut bench = Bench::normal(config(3, 1));
    let one = entries(&["a"]);
    assert_eq!(
        bench.hear(2, Message::Prepare(prepare(0, 1, 0, one.clone()))),
        []
    );
    assert_eq!(
        bench.hear(0, Message::Prepare(prepare(0, 1, 0, vec![]))),
        []
    );
    bench.vote(2, 4);
    assert_eq!(bench.hear(0, Message::Prepare(prepare(0, 1, 0, one))), []);
    assert_eq!(bench.shows().op, OpNumber(0));
}

#[test]
fn rule_9_backup_with_a_gap_asks_for_state_transfer_and_uses_the_early_prepare() {
    let mut bench = Bench::normal(config(3, 1));
    let log = entries(&["a", "b", "c"]);
    let effects = bench.hear(0, Message::Prepare(prepare(0, 3, 0, log[2..].to_vec())));
    assert_eq!(effects.len(), 1);
    let (nonce, after) = asked_state(&effects);
    assert_eq!(after, OpNumber(0));
    let effects = bench.hear(0, new_state(0, nonce, 0, &log[..2], 1));
    assert_eq!(
        effects,
        [send(0, prepare_ok(0, 2, 2)), send(0, prepare_ok(0, 3, 3))]
    );
    assert_eq!(
        (bench.shows().op, bench.shows().commit),
        (OpNumber(3), OpNumber(1))
    );
}

#[test]
fn a_commit_number_beyond_the_log_is_a_gap_too() {
    let mut bench = Bench::normal(config(3, 1));
    let effects = bench.hear(0, commit(0, 2));
    assert_eq!(asked_state(&effects).1, OpNumber(0));
    let again = bench.hear(0, commit(0, 2));
    assert_eq!(
        again,
        [send(0, prepare_ok(0, 0, 0))],
        "asked once, again only after a while"
    );
    assert_eq!(asked_state(&bench.tick_after(80)).1, OpNumber(0));
}

#[test]
fn all_chunks_in_flight_are_used_in_whatever_order_they_arrive() {
    for (window, ahead) in [(1, 1), (1, 2), (4, 3), (4, 4), (8, 16)] {
        let mut settings = config(3, 1);
        (settings.limits.window, settings.limits.chunks_ahead) = (window, ahead);
        let mut bench = Bench::normal(settings);
        let (log, last) = (entries(&vec!["x"; ahead + 1]), ahead as u64 + 1);
        let (nonce, _) = asked_state(&bench.hear(0, commit(0, last)));
        for op in (1..=last).rev() {
            let Message::NewState(mut chunk) = new_state(0, nonce, op - 1, &log, last) else {
                unreachable!()
            };
            chunk.entries.truncate(1);
            bench.hear(0, Message::NewState(chunk));
        }
        assert_eq!(bench.shows().op, OpNumber(last), "{window} {ahead}");
    }
}

#[test]
fn no_more_early_prepares_are_kept_than_the_window_has() {
    let mut bench = Bench::normal(config(3, 1));
    for first in [40, 30, 20, 10, 50] {
        bench.hear(0, Message::Prepare(prepare(0, first, 0, entries(&["x"]))));
    }
    assert_eq!(
        bench.shows().op,
        OpNumber(0),
        "the step's own assertion checks the bound"
    );
    assert_eq!(bench.shows().status, Status::Normal);
}

#[test]
fn rule_14_the_log_stays_bounded_and_checkpoints_are_equal() {
    let mut small = config(3, 1);
    small.limits.checkpoint_ops = 4;
    let mut bench = Bench::normal(small);
    for op in 1..=50 {
        let one = prepare(0, op, op - 1, vec![entry(op, 1, "x")]);
        bench.hear(0, Message::Prepare(one));
        assert!(bench.shows().log_entries <= 9);
    }
    assert_eq!(bench.shows().checkpoint, OpNumber(48));
    assert_eq!(bench.replica.log_digest_at(OpNumber(43)), None);
    assert!(bench.replica.log_digest_at(OpNumber(44)).is_some());
}

#[test]
fn rule_14_a_checkpoint_is_not_kept_through_a_long_run_of_ops() {
    for (last, is_kept) in [(110, true), (199, false)] {
        let mut limited = config(3, 1);
        limited.limits.checkpoint_ops = 100;
        let mut bench = Bench::normal(limited);
        for op in 1..=last {
            let one = prepare(0, op, op - 1, vec![entry(op, 1, &"x".repeat(1000))]);
            bench.hear(0, Message::Prepare(one));
        }
        assert_eq!(bench.shows().checkpoint, OpNumber(100));
        assert_eq!(bench.replica.checkpoint().is_some(), is_kept, "{last}");
    }
}

#[test]
fn rule_13_the_digest_covers_all_before_it() {
    let same = digest_of(&entries(&["a", "b"]));
    assert_eq!(same, digest_of(&entries(&["a", "b"])));
    assert_ne!(same, digest_of(&entries(&["x", "b"])));
    assert_ne!(same, digest_of(&[entry(1, 1, "a"), entry(2, 2, "b")]));
    assert_ne!(same, digest_of(&[entry(1, 1, "a"), entry(1, 3, "b")]));
    assert_ne!(
        digest_of(&entries(&["ab", "c"])),
        digest_of(&entries(&["a", "bc"]))
    );
}

#[test]
fn a_backup_acknowledges_before_it_executes_much() {
    for (bytes, executed_at_once) in [(10, 1), (3000, 0)] {
        let (mut config, op) = (config(3, 1), "x".repeat(bytes));
        config.limits.op_bytes = bytes;
        let (mut bench, mut log) = (Bench::normal(config), entries(&[&op, "b"]));
        let second = Message::Prepare(prepare(0, 2, 1, log.split_off(1)));
        bench.hear(0, Message::Prepare(prepare(0, 1, 0, log)));
        assert_eq!(bench.hear(0, second), [send(0, prepare_ok(0, 2, 2))]);
        assert_eq!(bench.shows().commit, OpNumber(executed_at_once));
        assert_eq!(bench.replica.has_ops_to_execute(), executed_at_once == 0);
        bench.flush();
        assert_eq!(bench.shows().commit, OpNumber(1));
    }
}

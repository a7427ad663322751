//! A primary that makes no progress gives way, and a disk that hangs doesn't hold up the group
//! (protocol.md, rule 20).

use electrode_vr::message::{PreVote, PreVoteOk, Resign};
use electrode_vr::{
    Config, Durability, Effect, FastPathCommand, FastPathEvent, Input, LifeSign, Message, Note,
    OpNumber, Reply, Status, View,
};

use crate::support::*;

fn on_disk(index: u8) -> Config {
    Config {
        durability: Durability::Disk,
        ..config(3, index)
    }
}

fn hangs(bench: &mut Bench, hangs: bool) -> Vec<Effect> {
    bench.step(Input::Disk { hangs })
}

fn persisted(bench: &mut Bench, op: u64) -> Vec<Effect> {
    let (view, op) = (bench.shows().view, OpNumber(op));
    bench.step(Input::Persisted { view, op })
}

/// Lets so many milliseconds pass, in which both backups are heard. Ends early, and returns true,
/// if the primary resigns.
fn go_on(primary: &mut Bench, ms: u64) -> bool {
    for _ in 0..ms / 10 {
        if primary.shows().resigned {
            return true;
        }
        primary.hear(1, prepare_ok(0, 0, 0));
        primary.hear(2, prepare_ok(0, 0, 0));
        primary.tick_after(10);
    }
    primary.shows().resigned
}

#[test]
fn rule_20_a_primary_that_hears_its_backups_and_decides_nothing_resigns() {
    let mut primary = Bench::normal(config(3, 0));
    assert!(!go_on(&mut primary, 3000), "idle is no want of progress");
    primary.request(1, 1, "a");
    primary.flush();
    assert!(!go_on(&mut primary, 1190));
    assert!(go_on(&mut primary, 20), "after eight time-outs");
    assert!(primary.shows().reason.unwrap().contains("can't commit"));
    let elsewhere = answer(2, 1, 0, Reply::Unavailable);
    assert_eq!(primary.request(2, 1, "b"), [elsewhere]);
}

#[test]
fn rule_20_where_nobody_decides_it_takes_twice_as_long_each_time() {
    let mut primary = Bench::normal(config(3, 0));
    primary.request(1, 1, "a");
    primary.flush();
    assert!(go_on(&mut primary, 1220));
    // No replica succeeds it, so it leads again, and this time it has 2.4 seconds.
    primary.tick_after(300);
    assert!(!primary.shows().resigned);
    assert!(!go_on(&mut primary, 2380));
    assert!(go_on(&mut primary, 40));
    primary.tick_after(300);
    primary.hear(1, prepare_ok(0, 1, 1));
    assert_eq!(primary.shows().commit, OpNumber(1));
    primary.request(1, 2, "b");
    primary.flush();
    assert!(!go_on(&mut primary, 1190), "it got on meanwhile");
    assert!(go_on(&mut primary, 20));
}

#[test]
fn rule_20_a_primary_whose_disk_hangs_resigns_when_others_have_what_it_lacks() {
    let mut primary = Bench::normal(on_disk(0));
    primary.request(1, 1, "a");
    primary.flush();
    assert!(matches!(
        hangs(&mut primary, true)[..],
        [Effect::Note(Note::Warning(_))]
    ));
    assert!(primary.shows().disk_hangs);
    let reason = primary.shows().reason.unwrap();
    assert!(reason.contains("op 0 of 1"), "{reason}");
    primary.hear(1, prepare_ok(0, 1, 1));
    primary.tick();
    assert!(!primary.shows().resigned, "nobody else has a quorum either");
    primary.hear(2, prepare_ok(0, 1, 1));
    // The next heartbeat may be far away: in a busy group each Prepare puts it off.
    assert_eq!(primary.replica.deadline(), primary.now);
    let effects = primary.tick();
    let (view, op) = (View(0), OpNumber(1));
    let sign = LifeSign(0);
    let resign = Message::Resign(Resign { view, op, sign });
    assert_eq!(effects[0], Effect::Broadcast(resign));
    // It takes part in no view change, since it could promise nothing. It doesn't lead again as
    // long as another replica does.
    assert_eq!(primary.vote(1, 1), []);
    primary.now = primary.now.plus(299 * MS);
    assert_eq!(primary.hear(1, commit(1, 1)), []);
    primary.tick_after(200);
    assert!(primary.shows().resigned);
    // When the disk answers again, it follows the new primary.
    hangs(&mut primary, false);
    assert_eq!(persisted(&mut primary, 1), []);
    assert_eq!(primary.hear(1, commit(1, 1))[0], persist(1));
    assert_eq!(primary.shows().status, Status::ViewChange);
}

#[test]
fn rule_20_a_backup_whose_disk_hangs_asks_for_no_view() {
    let mut backup = Bench::normal(on_disk(1));
    backup.hear(0, Message::Prepare(prepare(0, 1, 0, entries(&["a"]))));
    hangs(&mut backup, true);
    assert_eq!(backup.tick_after(1000), []);
    // It still supports the pre-votes of others, for the next view only.
    assert_eq!(backup.hear(2, PreVote { view: View(2) }.into()), []);
    let view = View(1);
    assert_eq!(
        backup.hear(2, Message::PreVote(PreVote { view })),
        [send(2, Message::PreVoteOk(PreVoteOk { view }))]
    );
    hangs(&mut backup, false);
    let ask = Effect::Broadcast(Message::PreVote(PreVote { view: View(1) }));
    assert_eq!(backup.doubt(), [ask]);
}

#[test]
fn a_backup_takes_no_more_than_may_wait_for_its_disk() {
    let mut settings = on_disk(1);
    settings.limits.undurable_ops = 2;
    let mut backup = Bench::normal(settings);
    let log = entries(&["a", "b", "c", "d"]);
    for (op, entry) in (1..).zip(&log) {
        let message = prepare(0, op, op - 1, vec![entry.clone()]);
        backup.hear(0, Message::Prepare(message));
    }
    let now = backup.shows();
    assert_eq!(now.op, OpNumber(3), "one message beyond the limit");
    assert_eq!(now.refused_by_disk, 1);
    // When the disk has caught up, the backup asks at once for the ops that it didn't take.
    let effects = {
        persisted(&mut backup, 2);
        backup.hear(0, commit(0, 4))
    };
    assert_eq!(asked_state(&effects).1, OpNumber(3));
}

#[test]
fn a_backup_holds_the_chunks_that_were_sent_ahead_until_its_disk_has_room() {
    let mut settings = on_disk(1);
    settings.limits.undurable_ops = 2;
    let mut backup = Bench::normal(settings);
    let log = entries(&["a", "b", "c", "d", "e", "f", "g", "h", "i"]);
    let (nonce, _) = asked_state(&backup.hear(0, commit(0, 9)));
    for after in [0, 3, 6] {
        let mut message = new_state(0, nonce, after, &log, 9);
        if let Message::NewState(chunk) = &mut message {
            chunk.entries.truncate(3);
        }
        backup.hear(0, message);
    }
    for op in [3, 6] {
        backup.flush();
        assert_eq!(backup.shows().op, OpNumber(op));
        let is_request = |effect: &Effect| {
            matches!(
                effect,
                Effect::Send {
                    message: Message::GetState(_),
                    ..
                }
            )
        };
        assert!(!backup.tick_after(70).iter().any(is_request));
        persisted(&mut backup, op);
    }
    backup.flush();
    assert_eq!(backup.shows().op, OpNumber(9));
    assert_eq!(backup.shows().refused_by_disk, 0);
}

#[test]
fn a_primary_orders_no_more_than_may_wait_for_its_disk() {
    let mut settings = on_disk(0);
    settings.limits.undurable_ops = 2;
    settings.limits.batch_ops = 1;
    settings.limits.window = 8;
    let mut primary = Bench::normal(settings);
    for client in 1..=5 {
        primary.request(client, 1, "x");
    }
    primary.flush();
    assert_eq!(primary.shows().op, OpNumber(3));
    persisted(&mut primary, 3);
    primary.flush();
    assert_eq!(primary.shows().op, OpNumber(5));
}

#[test]
fn a_kernel_stops_storing_what_the_disk_does_not_take() {
    let mut settings = on_disk(1);
    settings.limits.undurable_ops = 1;
    settings.fast_path = true;
    let mut backup = Bench::normal(settings);
    for (op, entry) in (1..).zip(entries(&["a", "b"])) {
        let record = prepare(0, op, op - 1, vec![entry]);
        backup.kernel(FastPathEvent::Stored(record));
    }
    let effects = backup.flush();
    assert_eq!(effects.last(), Some(&fast(FastPathCommand::Fence)));
    let last_op = OpNumber(2);
    backup.kernel(FastPathEvent::Fenced { last_op });
    assert!(!backup.shows().armed);
    persisted(&mut backup, 2);
    backup.flush();
    assert!(backup.shows().armed);
}

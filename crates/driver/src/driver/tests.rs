//! The order of inputs and effects, on a system that writes down each call.

mod gate;
mod paper;

use electrode_vr::message::{Commit, PrepareOk, StartViewChange};
use electrode_vr::{
    ClientId, Entry, LifeSign, Message, Nonce, OpNumber, Prepare, ReplicaId, RequestNumber, Token,
    UnixTime, View, Wish,
};

use super::chunks::{CHUNKS_PER_TURN, WAITING_CHUNKS};
use super::{Armed, BATCH, Driver, HEARD, MS, Ready, Rest};
use crate::{Received, Stopped};
use electrode_wire::Question;
use paper::{Paper, begin, started};

fn request(number: u64) -> Received {
    Received::Request {
        question: Question {
            client: ClientId(7),
            token: Token(7),
            request: RequestNumber(number),
        },
        op: electrode_vr::Payload::from(&b"op"[..]),
    }
}

fn prepare(op: u64) -> Prepare {
    Prepare {
        sign: LifeSign(0),
        view: View(0),
        first: OpNumber(op),
        commit: OpNumber(0),
        entries: vec![Entry {
            client: ClientId(7),
            request: RequestNumber(op),
            time: UnixTime::default(),
            op: electrode_vr::Payload::from(&b"op"[..]),
        }],
    }
}

fn turn(driver: &mut Driver<'_>, paper: &mut Paper) -> Result<(), Stopped> {
    driver.turn(
        paper,
        Ready {
            socket: true,
            disk: false,
        },
    )
}

#[test]
fn a_promise_is_on_disk_behind_what_was_said_and_before_the_kernel_is_armed() {
    let (driver, paper) = started(0, true);
    assert_eq!(driver.armed(), Some(Armed::Primary));
    let at = |what: &str| paper.lines.iter().position(|line| line.0 == what);
    let order = ["flush", "store", "settled", "joined", "armed"].map(at);
    assert!(order[0].is_some() && order.is_sorted(), "{:?}", paper.lines);
}

#[test]
fn what_the_kernel_stored_is_taken_before_a_datagram_and_before_a_tick() {
    let (mut driver, mut paper) = begin(1, true);
    assert_eq!(driver.armed(), Some(Armed::Backup));
    paper.clock = driver.core().deadline();
    paper.accept(prepare(1));
    paper.inbox.push(Received::Message {
        from: ReplicaId(0),
        message: Message::Commit(Commit {
            sign: LifeSign(0),
            view: View(0),
            commit: OpNumber(1),
        }),
    });
    turn(&mut driver, &mut paper).unwrap();
    let given = paper.lines("given");
    let kinds: Vec<&str> = given.iter().map(String::as_str).collect();
    assert!(
        matches!(kinds[..], ["stored", "message", .., "flush"]),
        "{kinds:?}"
    );
    assert_eq!(driver.core().snapshot().commit, OpNumber(1));
}

#[test]
fn time_outs_are_judged_when_the_socket_is_empty() {
    let (mut driver, mut paper) = begin(1, false);
    let sign = |number| Received::Message {
        from: ReplicaId(0),
        message: Message::Commit(Commit {
            sign: LifeSign(number),
            view: View(0),
            commit: OpNumber(0),
        }),
    };
    paper.inbox.push(sign(1));
    turn(&mut driver, &mut paper).unwrap();
    paper.lines.clear();
    // Behind a batch without anything new is the primary's next sign of life.
    paper.clock = driver.core().deadline();
    paper.inbox.extend((0..BATCH).map(|_| sign(1)));
    paper.inbox.push(sign(2));
    turn(&mut driver, &mut paper).unwrap();
    let sent = paper.lines("send");
    assert!(!sent.is_empty(), "each is answered");
    assert!(
        sent.iter().all(|line| line.starts_with("PrepareOk")),
        "{sent:?}"
    );
    assert!(driver.core().deadline() > paper.clock);
}

#[test]
fn each_turn_of_a_primary_in_office_is_noted_for_its_kernel() {
    let (mut driver, mut paper) = started(0, true);
    let clock = paper.clock;
    assert_eq!(paper.turn_noted(), clock.0, "also the first");
    paper.clock = paper.clock.plus(10 * MS);
    turn(&mut driver, &mut paper).unwrap();
    assert_eq!(paper.turn_noted(), paper.clock.0);
    // No backup answers, so it steps down, and its kernel is silent.
    for _ in 0..20 {
        paper.clock = paper.clock.plus(25 * MS);
        turn(&mut driver, &mut paper).unwrap();
    }
    assert!(!driver.core().is_serving_primary());
    assert_eq!(paper.turn_noted(), 0);

    let (mut driver, mut paper) = started(0, true);
    driver.hand_over(&mut paper).unwrap();
    assert_eq!(paper.turn_noted(), 0, "it has resigned");
    turn(&mut driver, &mut paper).unwrap();
    assert_eq!(paper.turn_noted(), 0);

    let (mut driver, mut paper) = started(1, true);
    turn(&mut driver, &mut paper).unwrap();
    assert_eq!(paper.turn_noted(), 0, "a backup leads nothing");
}

#[test]
fn one_copy_leaves_for_the_kernel_and_one_for_each_backup_that_it_does_not_reach() {
    let (mut driver, mut paper) = begin(0, true);
    paper.carrier = Some((ReplicaId(1), vec![ReplicaId(2)]));
    paper.inbox.push(request(1));
    turn(&mut driver, &mut paper).unwrap();
    let sent = paper.lines("send");
    assert_eq!(
        sent,
        ["Prepare with flags 1 to 1", "Prepare with flags 0 to 2"]
    );
    assert_eq!(driver.counts().broadcasts, 1);

    paper.carrier = None;
    paper.inbox.push(request(2));
    paper.mark(OpNumber(1), 0b110);
    turn(&mut driver, &mut paper).unwrap();
    let sent = paper.lines("send");
    assert_eq!(
        sent,
        ["Prepare with flags 0 to 1", "Prepare with flags 0 to 2"]
    );
    assert_eq!(driver.counts().broadcasts_plain, 1);
}

#[test]
fn a_group_without_a_fast_path_sends_plainly_and_counts_nothing() {
    let (mut driver, mut paper) = begin(0, false);
    paper.carrier = Some((ReplicaId(1), Vec::new()));
    paper.inbox.push(request(1));
    turn(&mut driver, &mut paper).unwrap();
    assert_eq!(paper.lines("send").len(), 2);
    assert_eq!(
        (driver.counts().broadcasts, driver.counts().broadcasts_plain),
        (0, 0)
    );
}

#[test]
fn a_record_that_comes_late_is_waited_for_and_one_that_never_comes_stops_the_replica() {
    let fenced = |comes: bool, pause: u64| {
        let (mut driver, mut paper) = begin(1, true);
        paper.pause = pause;
        paper.accept(prepare(1));
        let late = paper.ring.pop_front();
        paper.late = late.filter(|_| comes);
        // A message of another view causes a fence.
        paper.inbox.push(Received::Message {
            from: ReplicaId(2),
            message: Message::StartViewChange(StartViewChange { view: View(1) }),
        });
        let ended = turn(&mut driver, &mut paper);
        (ended, driver.core().snapshot().op, paper)
    };
    let (ended, op, mut paper) = fenced(true, 300 * MS);
    assert_eq!((ended, op), (Ok(()), OpNumber(1)));
    let given = paper.lines("given");
    let at = |what: &str| given.iter().position(|line| line == what);
    assert!(at("stored") < at("fenced"), "{given:?}");

    // The process itself was stopped while the record came.
    let (ended, op, _) = fenced(true, 2000 * MS);
    assert_eq!((ended, op), (Ok(()), OpNumber(1)));

    let (ended, ..) = fenced(false, 300 * MS);
    let (last_op, op) = (OpNumber(1), OpNumber(0));
    assert_eq!(ended, Err(Stopped::FenceIncomplete { last_op, op }));
}

#[test]
fn a_quorum_that_is_there_already_puts_sleep_off_once_and_then_the_system_is_asked() {
    let (mut driver, mut paper) = begin(0, true);
    paper.inbox.push(request(1));
    turn(&mut driver, &mut paper).unwrap();
    let now = paper.clock;
    assert!(matches!(driver.rest(&mut paper, now), Rest::Until(Some(_))));
    driver.woke(&mut paper);
    paper.mark(OpNumber(1), 0b110);
    assert_eq!(driver.rest(&mut paper, now), Rest::Again);
    assert_eq!(driver.rest(&mut paper, now), Rest::Restless);
}

#[test]
fn a_backup_whose_kernel_stores_executes_soon_and_an_idle_one_sleeps() {
    let (mut driver, mut paper) = begin(1, true);
    paper.accept(prepare(1));
    turn(&mut driver, &mut paper).unwrap();
    let now = paper.clock;
    assert_eq!(
        driver.rest(&mut paper, now),
        Rest::Until(Some(now.plus(5 * MS)))
    );
    let idle = now.plus(200 * MS);
    assert_eq!(
        driver.rest(&mut paper, idle),
        Rest::Until(Some(driver.core().deadline()))
    );
}

#[test]
fn a_full_batch_is_followed_by_another_before_the_turn_ends() {
    let (mut driver, mut paper) = begin(0, false);
    for _ in 0..BATCH + 1 {
        paper.inbox.push(request(1));
    }
    turn(&mut driver, &mut paper).unwrap();
    assert_eq!(driver.counts().requests, BATCH as u64 + 1);
    assert_eq!(paper.lines("receive"), ["64", "1"]);
}

#[test]
fn a_primary_hears_whom_its_kernel_heard_every_ten_milliseconds() {
    let (mut driver, mut paper) = begin(0, true);
    let mut hear = |paper: &mut Paper| {
        paper.heard(1, OpNumber(0));
        driver.turn(paper, Ready::default()).unwrap();
        paper.lines("given").contains(&"heard".to_owned())
    };
    paper.clock = paper.clock.plus(HEARD);
    assert!(hear(&mut paper));
    assert!(!hear(&mut paper));
    paper.clock = paper.clock.plus(HEARD);
    assert!(hear(&mut paper));
}

/// P5: a foreign packet filter stands before the program.
#[test]
fn a_kernel_that_makes_no_copies_is_noticed_and_tried_again_beside_plain_sends() {
    let (mut driver, mut paper) = begin(0, true);
    paper.carrier = Some((ReplicaId(1), Vec::new()));
    paper.copies = Some(0);
    let mut pass = |paper: &mut Paper, ms: u64| {
        paper.lines.clear();
        for _ in 0..ms / 25 {
            paper.clock = paper.clock.plus(25 * MS);
            for from in [1, 2] {
                paper.inbox.push(Received::Message {
                    from: ReplicaId(from),
                    message: Message::PrepareOk(PrepareOk {
                        view: View(0),
                        op: OpNumber(0),
                        last_op: OpNumber(0),
                        sign: paper.sign,
                    }),
                });
            }
            turn(&mut driver, paper).unwrap();
        }
        std::mem::take(&mut paper.lines)
    };
    let of = |lines: &[(&'static str, String)], kind: &str, text: &str| {
        let same = |line: &&(&'static str, String)| line.0 == kind && line.1.contains(text);
        lines.iter().filter(same).count()
    };

    let noticed = pass(&mut paper, 400);
    assert_eq!(of(&noticed, "bypassed", "0 of"), 1);
    let plainly = pass(&mut paper, 200);
    assert_eq!(of(&plainly, "send", "flags 1"), 0);
    assert!(of(&plainly, "send", "flags 0 to 2") > 0);

    // The kernel is tried again, in vain. Meanwhile no backup misses anything.
    let tried = pass(&mut paper, 1200);
    assert_eq!(of(&tried, "bypassed", "0 of"), 1);
    let (flagged, plain) = (
        of(&tried, "send", "flags 1 to 1"),
        of(&tried, "send", "flags 0 to 2"),
    );
    assert!(flagged > 0 && plain >= 40);

    // The next trial, after twice the time, succeeds.
    paper.copying = true;
    let back = pass(&mut paper, 2600);
    assert_eq!((of(&back, "bypassed", ""), of(&back, "again", "")), (0, 1));
    let after = pass(&mut paper, 100);
    assert_eq!(of(&after, "send", "flags 0"), 0);

    // The interface is gone for so long that trials are far apart. Its return ends the pause.
    paper.copying = false;
    assert_eq!(of(&pass(&mut paper, 9000), "bypassed", ""), 4);
    (paper.copying, paper.interface_changed) = (true, true);
    let back = pass(&mut paper, 400);
    assert_eq!((of(&back, "bypassed", ""), of(&back, "again", "")), (0, 1));
}

#[test]
fn requests_for_chunks_are_spread_over_turns_and_other_requests_pass_them() {
    let (mut driver, mut paper) = begin(0, false);
    let piece = |number| Received::Request {
        question: Question {
            client: ClientId::GROUP,
            token: Token(7),
            request: RequestNumber(number),
        },
        op: Wish::Piece {
            reader: Nonce(1),
            offset: number,
            count: 1,
            of: None,
        }
        .encode()
        .into(),
    };
    paper.inbox.extend((1..=1000).map(piece));
    paper.inbox.push(request(1));
    turn(&mut driver, &mut paper).unwrap();
    let per_turn = u64::from(CHUNKS_PER_TURN);
    assert_eq!(driver.counts().requests, per_turn + 1);
    let now = paper.clock;
    while driver.rest(&mut paper, now) == Rest::Restless {
        let before = driver.counts().requests;
        driver.turn(&mut paper, Ready::default()).unwrap();
        assert_eq!(driver.counts().requests, before + per_turn);
    }
    assert_eq!(
        driver.counts().requests,
        per_turn + 1 + WAITING_CHUNKS as u64
    );
}

//! The gate, with a slow disk.

use electrode_vr::message::StartViewChange;
use electrode_vr::{Message, ReplicaId, View};

use super::super::{Driver, HELD, HELD_FOR, MS, Ready, Rest};
use super::paper::{Paper, begin};
use super::{request, turn};
use crate::Received;

/// Replica 1, asked for a view whose promise doesn't get to disk.
fn waiting() -> (Driver<'static>, Paper) {
    let (mut driver, mut paper) = begin(1, true);
    paper.hangs = true;
    // The replica isn't bound any more.
    paper.clock = paper.clock.plus(1000 * MS);
    paper.inbox.push(votes(2));
    turn(&mut driver, &mut paper).unwrap();
    (driver, paper)
}

fn votes(from: u8) -> Received {
    Received::Message {
        from: ReplicaId(from),
        message: Message::StartViewChange(StartViewChange { view: View(1) }),
    }
}

fn said(paper: &Paper, what: &str) -> usize {
    let of = paper
        .lines
        .iter()
        .filter(|(kind, text)| *kind == "send" && text.starts_with(what));
    of.count()
}

#[test]
fn a_request_to_hand_over_waits_for_the_gate() {
    let (mut driver, mut paper) = waiting();
    let given = |paper: &Paper| {
        let lines = paper.lines.iter();
        lines
            .filter(|(kind, text)| *kind == "given" && text == "hand over")
            .count()
    };
    driver.hand_over(&mut paper).unwrap();
    assert_eq!(given(&paper), 0);
    paper.hangs = false;
    let ready = Ready {
        socket: false,
        disk: true,
    };
    driver.turn(&mut paper, ready).unwrap();
    turn(&mut driver, &mut paper).unwrap();
    assert_eq!(given(&paper), 1, "{:?}", paper.lines);
}

#[test]
fn nothing_of_a_view_is_said_before_its_promise_is_on_disk_and_the_thread_goes_on() {
    let (mut driver, mut paper) = waiting();
    assert_eq!(driver.gate().unwrap().promise.unwrap().view, View(1));
    assert_eq!((driver.armed(), said(&paper, "StartViewChange")), (None, 0));
    // Neither time nor a datagram changes that.
    let now = paper.clock;
    assert_eq!(driver.rest(&mut paper, now), Rest::Until(None));
    driver.woke(&mut paper);
    paper.clock = paper.clock.plus(5 * MS);
    paper.lines.clear();
    paper.inbox.push(votes(0));
    turn(&mut driver, &mut paper).unwrap();
    assert!(
        paper
            .lines
            .iter()
            .all(|(kind, _)| *kind != "given" && *kind != "send")
    );

    paper.hangs = false;
    driver
        .turn(
            &mut paper,
            Ready {
                socket: false,
                disk: true,
            },
        )
        .unwrap();
    assert!(driver.gate().is_none());
    assert_eq!(said(&paper, "StartViewChange"), 2, "{:?}", paper.lines);
    // The vote that came meanwhile is handled after the waiting effects.
    let at = |what: &str| {
        paper
            .lines
            .iter()
            .position(|(kind, text)| *kind == what || text == what)
    };
    assert!(at("send") < at("message"), "{:?}", paper.lines);
}

#[test]
fn what_comes_while_a_promise_is_written_is_held_within_bounds() {
    let (mut driver, mut paper) = waiting();
    let more = 10;
    for number in 0..(HELD + more) as u64 {
        paper.inbox.push(request(number + 1));
    }
    while !paper.inbox.is_empty() {
        turn(&mut driver, &mut paper).unwrap();
    }
    assert_eq!(driver.counts().held_lost, more as u64);

    // After a moment no more datagrams are held, and those that were are too old.
    paper.clock = paper.clock.plus(HELD_FOR);
    paper.inbox.push(request(1));
    turn(&mut driver, &mut paper).unwrap();
    assert_eq!(driver.counts().held_lost, more as u64 + 1);
    paper.hangs = false;
    driver
        .turn(
            &mut paper,
            Ready {
                socket: false,
                disk: true,
            },
        )
        .unwrap();
    assert_eq!(driver.counts().held_lost, (HELD + more) as u64 + 1);
    assert_eq!(driver.counts().requests, 0);
}

//! `alive` on the primary (docs/internals/protocol.md, rule 22): it answers for a live process that is the
//! primary, and for no other.

use std::time::Duration;

use electrode_dataplane::Runner;
use electrode_fastpath::abi::{OWNER_DIED, Shared};
use electrode_testkit::require_root;
use electrode_vr::message::{Alive, AliveOk};
use electrode_vr::{GroupId, Message, Nonce, OpNumber, Time, View};
use electrode_wire::Key;

use crate::frame::Frame;
use crate::group::{
    GROUP, Group, INGRESS, KEY, NETS, STARVED, V4, V6, VIEW, XDP_DROP, XDP_PASS, XDP_TX, encoded,
    encoded_with, sign,
};

const OWNER: usize = core::mem::offset_of!(Shared, owner) / 8;

/// A turn in the future counts as one of just now, however late a program runs.
const TO_COME: Time = Time(i64::MAX as u64);

pub(crate) fn question(sender: u8, view: u64) -> Vec<u8> {
    let (view, nonce) = (View(view), Nonce(0xa11e_a11e_a11e_a11e));
    encoded(sender, &Message::Alive(Alive { view, nonce }))
}

fn answer(view: u64) -> Vec<u8> {
    let (view, nonce) = (View(view), Nonce(0xa11e_a11e_a11e_a11e));
    let since = 0;
    encoded(0, &Message::AliveOk(AliveOk { view, nonce, since }))
}

/// A primary that has had a turn.
fn primary(net: crate::group::Net) -> Group {
    let mut group = Group::primary(net, 3);
    group.dataplane.host_mut().had_turn(Some(TO_COME));
    group
}

#[track_caller]
fn refused(group: &mut Group, message: &[u8], verdict: u32, counter: &str) {
    let frame = group.net.frame(1, 0, message).bytes();
    group.refuses(&frame, verdict, ("alive", counter));
}

/// The answer is byte for byte the one that user space would give, and no longer than the question.
/// It goes back the way that the question came, and no word of memory changes.
#[test]
fn a_process_that_had_a_turn_is_answered_for() {
    if !require_root() {
        return;
    }
    for net in NETS {
        let mut group = primary(net);
        let asked = net.frame(1, 0, &question(1, VIEW));
        let before = group.dataplane.image();
        let (verdict, frame) = group.run(&asked.bytes());
        assert_eq!(verdict, XDP_TX);
        assert_eq!(frame.len(), asked.bytes().len());
        let expected = Frame {
            to_mac: asked.from_mac,
            from_mac: asked.to_mac,
            tags: asked.tags.clone(),
            from: asked.to,
            to: asked.from,
            payload: answer(VIEW),
        };
        assert_eq!(Frame::parse(&frame), expected);
        assert_eq!(group.dataplane.image(), before, "it is noted nowhere");
        group.counted(&[("dispatch", "alive", 1), ("alive", "answered", 1)]);
    }
}

#[test]
fn an_answer_says_how_long_ago_the_last_turn_was() {
    if !require_root() {
        return;
    }
    let mut group = Group::primary(V4, 3);
    let now = || {
        let now = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
        now.tv_sec as u64 * 1_000_000_000 + now.tv_nsec as u64
    };
    // Runs only in the kernel: another engine would run at another nanosecond.
    let ran = |group: &Group| {
        let frame = V4.frame(1, 0, &question(1, VIEW)).bytes();
        group.runner.run("dispatch", &frame).expect("it runs")
    };
    let ago = STARVED / 2;
    // Repeated if this thread was kept from running for so long that the turn is too old.
    let (late, (verdict, frame)) = loop {
        let begun = now();
        group.dataplane.host_mut().had_turn(Some(Time(begun - ago)));
        let ran = ran(&group);
        let late = now() - begun;
        if late < STARVED / 2 {
            break (late, ran);
        }
    };
    assert_eq!(verdict, XDP_TX);
    let (_, message) = crate::group::decoded(&Frame::parse(&frame).payload);
    let Message::AliveOk(AliveOk { since, .. }) = message else {
        panic!("{message:?}");
    };
    assert!((ago..=ago + late).contains(&since), "{since}");
    let long_ago = Time(now() - STARVED - 1);
    group.dataplane.host_mut().had_turn(Some(long_ago));
    assert_eq!(ran(&group).0, XDP_DROP);
    group.moved();
    refused(&mut group, &question(1, VIEW), XDP_DROP, "dropped_starved");
}

#[test]
fn who_is_not_in_office_is_answered_for_by_nobody() {
    if !require_root() {
        return;
    }
    // Before its first turn as a primary, and after it has stepped down.
    let mut group = Group::primary(V6, 3);
    let ask = question(1, VIEW);
    refused(&mut group, &ask, XDP_DROP, "dropped_silent");
    group.dataplane.host_mut().had_turn(Some(TO_COME));
    group.dataplane.host_mut().had_turn(None);
    refused(&mut group, &ask, XDP_DROP, "dropped_silent");
    // After a fence and an arm the old turn doesn't count, since it belongs to its generation.
    group.dataplane.host_mut().had_turn(Some(TO_COME));
    group.dataplane.host_mut().fence();
    refused(&mut group, &ask, XDP_PASS, "passed_fenced");
    group.dataplane.host_mut().had_turn(Some(TO_COME));
    group
        .dataplane
        .host_mut()
        .arm(View(VIEW), true, OpNumber(0));
    refused(&mut group, &ask, XDP_DROP, "dropped_silent");
    // A backup isn't answered for.
    let mut group = Group::new(V4, 0, 3, INGRESS);
    group
        .dataplane
        .host_mut()
        .arm(View(VIEW + 1), false, OpNumber(0));
    group.dataplane.host_mut().had_turn(Some(TO_COME));
    let ask = question(1, VIEW + 1);
    refused(&mut group, &ask, XDP_PASS, "passed_fenced");
}

#[test]
fn a_dying_process_is_answered_for_by_nobody() {
    if !require_root() {
        return;
    }
    let mut group = primary(V4);
    let mut image = group.dataplane.image();
    image.shared[OWNER] = 4711 | OWNER_DIED;
    group.dataplane.restore(&image);
    refused(&mut group, &question(1, VIEW), XDP_DROP, "dropped_dead");
}

/// The kernel itself marks a dying process in the programs' memory, when the thread that takes
/// turns ends.
#[test]
fn nobody_answers_for_a_process_whose_thread_that_takes_turns_is_dead() {
    if !require_root() {
        return;
    }
    let frame = V4.frame(1, 0, &question(1, VIEW)).bytes();
    let answered = |runner: &Runner| runner.run("dispatch", &frame).expect("it runs").0;
    let thread = std::thread::spawn(|| {
        let group = primary(V4);
        let taken = group.dataplane.take_turns_here();
        taken.expect("robust futexes");
        let runner = group.runner.clone();
        // The memory stays mapped, as in a process whose threads are being ended.
        std::mem::forget(group);
        runner
    });
    let runner = thread.join().expect("it ends");
    // `join` may return before the kernel has finished with the thread.
    for _ in 0..120_000 {
        if answered(&runner) == XDP_DROP {
            return;
        }
        std::thread::sleep(Duration::from_millis(1));
    }
    panic!("it is still answered for");
}

#[test]
fn a_process_whose_thread_takes_turns_is_answered_for() {
    if !require_root() {
        return;
    }
    let group = primary(V4);
    let taken = group.dataplane.take_turns_here();
    taken.expect("robust futexes");
    let owner = group.dataplane.image().shared[OWNER];
    assert_eq!(
        owner,
        u64::from(nix::unistd::gettid().as_raw().unsigned_abs())
    );
    assert_eq!(group.receive(1, &question(1, VIEW)).0, XDP_TX);
}

#[test]
fn questions_about_other_views_are_not_answered() {
    if !require_root() {
        return;
    }
    let mut group = primary(V4);
    for view in [VIEW - 3, VIEW - 1, VIEW + 1, VIEW + 3, 0] {
        let ask = question(1, view);
        refused(&mut group, &ask, XDP_DROP, "dropped_other_view");
    }
}

#[test]
fn only_the_group_s_own_questions_are_answered() {
    if !require_root() {
        return;
    }
    for net in [V4, V6] {
        let mut group = primary(net);
        let ask = Message::Alive(Alive {
            view: View(VIEW),
            nonce: Nonce(1),
        });
        let other = encoded_with(1, GroupId(GROUP.0 ^ 1), &KEY, &ask);
        refused(&mut group, &other, XDP_PASS, "passed_group");
        let unkeyed = encoded_with(1, GROUP, &Key::UNKEYED, &ask);
        refused(&mut group, &unkeyed, XDP_DROP, "dropped_bad_check");
        for sender in [0, 3, 16, 0xff] {
            let mut message = question(1, VIEW);
            message[6] = sender;
            sign(&mut message);
            refused(&mut group, &message, XDP_DROP, "dropped_bad_index");
        }
        let mut long = question(1, VIEW);
        long.extend([0; 8]);
        long[72] = 8;
        sign(&mut long);
        refused(&mut group, &long, XDP_DROP, "dropped_malformed");
        let mut frame = net.frame(1, 0, &question(1, VIEW));
        frame.from = net.address(2);
        let wrong = ("alive", "dropped_wrong_source");
        group.refuses(&frame.bytes(), XDP_DROP, wrong);
    }
}

#[test]
fn any_single_bit_flip_of_a_question_is_never_answered() {
    if !require_root() {
        return;
    }
    let group = primary(V4);
    let before = group.dataplane.image();
    let right = question(1, VIEW);
    for bit in 0..8 * right.len() {
        let mut damaged = right.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        let frame = V4.frame(1, 0, &damaged).bytes();
        let (verdict, after) = group.run(&frame);
        assert!([XDP_DROP, XDP_PASS].contains(&verdict), "bit {bit}");
        assert_eq!(after, frame, "bit {bit}");
    }
    assert_eq!(group.dataplane.image(), before);
}

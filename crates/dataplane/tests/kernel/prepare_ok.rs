//! `prepare_ok` on the primary: which acks count, and when user space is woken.

use electrode_testkit::require_root;
use electrode_vr::message::PrepareOk;
use electrode_vr::{GroupId, LifeSign, Message, OpNumber, ReplicaId, Time, View};
use electrode_wire::Key;

use crate::group::{
    GROUP, Group, KEY, V4, V6, V6_TAGGED, VIEW, XDP_DROP, XDP_PASS, encoded_with, prepare_ok,
    prepare_ok_to, sign,
};
use crate::waking::Sleeper;

/// The acks in the open slots above `commit` that user space hasn't seen yet.
fn acks(group: &mut Group, commit: u64) -> Vec<(u64, u16)> {
    let mut out = Vec::new();
    group.dataplane.host_mut().acks(OpNumber(commit), &mut out);
    out.into_iter().map(|(op, acks)| (op.0, acks)).collect()
}

/// Sends an ack for `op` from a backup that has no newer op. Asserts the verdict, the unchanged
/// frame and the counter.
#[track_caller]
fn ack(group: &mut Group, sender: u8, op: u64, verdict: u32, counter: &str) {
    let frame = group
        .net
        .frame(sender, 0, &prepare_ok(sender, VIEW, op, op));
    let frame = frame.bytes();
    assert_eq!(group.run(&frame), (verdict, frame));
    group.counted(&[("dispatch", "prepare_ok", 1), ("prepare_ok", counter, 1)]);
}

/// Fault 4: a quorum of 5 needs acks of two different backups, not two of one.
#[test]
fn counts_distinct_backups_once() {
    if !require_root() {
        return;
    }
    for net in [V4, V6_TAGGED] {
        let mut group = Group::primary(net, 5);
        group.dataplane.host_mut().open_slot(OpNumber(1));
        assert_eq!(acks(&mut group, 0), []);
        ack(&mut group, 3, 1, XDP_DROP, "counted");
        for _ in 0..3 {
            ack(&mut group, 3, 1, XDP_DROP, "surplus");
        }
        assert_eq!(acks(&mut group, 0), [(1, 0b1000)]);
        assert_eq!(acks(&mut group, 0), [], "reported once");
        ack(&mut group, 1, 1, XDP_DROP, "completed");
        assert_eq!(acks(&mut group, 0), [(1, 0b1010)]);
    }
}

#[test]
fn one_of_three_needs_one_other() {
    if !require_root() {
        return;
    }
    let mut group = Group::primary(V4, 3);
    group.dataplane.host_mut().open_slot(OpNumber(1));
    ack(&mut group, 2, 1, XDP_DROP, "completed");
    assert_eq!(acks(&mut group, 0), [(1, 0b100)]);
}

#[test]
fn surplus_is_dropped_but_user_space_may_still_see_it() {
    if !require_root() {
        return;
    }
    let mut group = Group::primary(V6, 5);
    group.dataplane.host_mut().open_slot(OpNumber(1));
    ack(&mut group, 1, 1, XDP_DROP, "counted");
    ack(&mut group, 2, 1, XDP_DROP, "completed");
    ack(&mut group, 3, 1, XDP_DROP, "surplus");
    ack(&mut group, 4, 1, XDP_DROP, "surplus");
    assert_eq!(acks(&mut group, 0), [(1, 0b11110)]);
    assert_eq!(acks(&mut group, 1), []);
}

/// Each op has a slot of its own, up to 1024 at once.
#[test]
fn acks_of_a_whole_window_are_told_apart() {
    if !require_root() {
        return;
    }
    let mut group = Group::primary(V4, 5);
    for op in 1..=1024 {
        group.dataplane.host_mut().open_slot(OpNumber(op));
    }
    for op in (1..=1024).rev() {
        let sender = 1 + (op % 4) as u8;
        let frame = V4.frame(sender, 0, &prepare_ok(sender, VIEW, op, 1024));
        assert_eq!(group.run(&frame.bytes()).0, XDP_DROP);
    }
    let newest_first: Vec<(u64, u16)> = (1..=1024).rev().map(|op| (op, 2 << (op % 4))).collect();
    assert_eq!(acks(&mut group, 0), newest_first);
    group.counted(&[
        ("dispatch", "prepare_ok", 1024),
        ("prepare_ok", "counted", 1024),
    ]);
}

#[test]
fn the_completing_ack_wakes_only_a_sleeper() {
    if !require_root() {
        return;
    }
    let mut group = Group::primary(V4, 5);
    let sleeper = Sleeper::new(group.dataplane.ring());
    let image = group.dataplane.image();
    group.dataplane.host_mut().open_slot(OpNumber(1));
    ack(&mut group, 1, 1, XDP_DROP, "counted");
    ack(&mut group, 2, 1, XDP_DROP, "completed");
    assert!(!sleeper.woken(), "user space is awake");
    assert_eq!(group.dataplane.image().ring, image.ring);
    // User space finds the quorum when it is about to sleep.
    assert!(group.dataplane.host_mut().before_sleep(false));
    group.dataplane.host_mut().after_sleep();
    assert_eq!(acks(&mut group, 0), [(1, 0b110)]);
    assert!(
        !group.dataplane.host_mut().before_sleep(false),
        "it has been told"
    );
    group.dataplane.host_mut().after_sleep();

    group.dataplane.host_mut().open_slot(OpNumber(2));
    assert!(!group.dataplane.host_mut().before_sleep(false));
    ack(&mut group, 1, 2, XDP_DROP, "counted");
    assert!(!sleeper.woken(), "no quorum yet");
    ack(&mut group, 4, 2, XDP_DROP, "completed_noticed");
    assert!(sleeper.woken());
    ack(&mut group, 3, 2, XDP_DROP, "surplus");
    assert!(!sleeper.woken(), "once is enough");
    group.dataplane.host_mut().after_sleep();
    assert!(group.dataplane.ring_has_record());
    assert!(group.drain().is_empty(), "a notice is no Prepare");
    assert!(!group.dataplane.ring_has_record());
    assert_eq!(acks(&mut group, 1), [(2, 0b11010)]);
}

/// In disk mode the primary's own disk may be late. The ack that completes a quorum together with
/// the own copy wakes user space, and the one that completes it without the own copy wakes it
/// again.
#[test]
fn on_disk_the_ack_that_makes_the_own_copy_superfluous_wakes_too() {
    if !require_root() {
        return;
    }
    let mut group = Group::primary_on_disk(V4, 5);
    let sleeper = Sleeper::new(group.dataplane.ring());
    group.dataplane.host_mut().open_slot(OpNumber(1));
    assert!(!group.dataplane.host_mut().before_sleep(false));
    ack(&mut group, 1, 1, XDP_DROP, "counted");
    ack(&mut group, 2, 1, XDP_DROP, "completed_noticed");
    assert!(sleeper.woken(), "with the own copy it is decided");
    group.dataplane.host_mut().after_sleep();
    assert!(group.drain().is_empty());
    assert_eq!(acks(&mut group, 0), [(1, 0b110)]);

    assert!(
        !group.dataplane.host_mut().before_sleep(false),
        "it isn't durable yet"
    );
    ack(&mut group, 3, 1, XDP_DROP, "completed_noticed");
    assert!(sleeper.woken(), "whatever the own disk does");
    group.dataplane.host_mut().after_sleep();
    assert!(group.drain().is_empty());
    ack(&mut group, 4, 1, XDP_DROP, "surplus");
    assert!(!sleeper.woken());
    assert_eq!(acks(&mut group, 0), [(1, 0b11110)]);
}

/// R5: if the ring has no room for a notice, the packet itself wakes user space. The ack counts all
/// the same.
#[test]
fn a_full_ring_passes_the_completing_ack() {
    if !require_root() {
        return;
    }
    let mut group = Group::primary(V4, 3);
    assert!(!group.dataplane.host_mut().before_sleep(false));
    let mut op = 0;
    loop {
        op += 1;
        group.dataplane.host_mut().open_slot(OpNumber(op));
        let frame = V4.frame(1, 0, &prepare_ok(1, VIEW, op, op)).bytes();
        let (verdict, after) = group.run(&frame);
        assert_eq!(acks(&mut group, op - 1), [(op, 0b10)], "passed or not");
        if verdict == XDP_PASS {
            assert_eq!(after, frame);
            break;
        }
        assert_eq!(verdict, XDP_DROP);
        assert!(op < 100_000, "a ring of 1 MiB is full at last");
    }
    group.counted(&[
        ("dispatch", "prepare_ok", op),
        ("prepare_ok", "completed_noticed", op - 1),
        ("prepare_ok", "passed_ring_full", 1),
    ]);
    assert!(group.drain().is_empty());
    group.dataplane.host_mut().open_slot(OpNumber(op + 1));
    ack(&mut group, 2, op + 1, XDP_DROP, "completed_noticed");
}

/// Fault 3: the notice of the completing ack may be lost between kernel and user space. After a
/// resend all acks count again.
#[test]
fn a_resent_op_is_counted_again() {
    if !require_root() {
        return;
    }
    let mut group = Group::primary(V4, 5);
    let sleeper = Sleeper::new(group.dataplane.ring());
    for _ in 0..3 {
        group.dataplane.host_mut().open_slot(OpNumber(1));
        assert_eq!(acks(&mut group, 0), []);
        assert!(!group.dataplane.host_mut().before_sleep(false));
        ack(&mut group, 1, 1, XDP_DROP, "counted");
        ack(&mut group, 2, 1, XDP_DROP, "completed_noticed");
        assert!(sleeper.woken());
        group.dataplane.host_mut().after_sleep();
        group.drain();
        // User space doesn't look at the slots, as if the notice had been lost.
    }
    assert_eq!(acks(&mut group, 0), [(1, 0b110)]);
    // These acks were reported before the op is sent again. A new ack is reported again, also from
    // the same backup.
    group.dataplane.host_mut().open_slot(OpNumber(1));
    ack(&mut group, 1, 1, XDP_DROP, "counted");
    assert_eq!(acks(&mut group, 0), [(1, 0b10)]);
}

#[test]
fn an_op_without_an_open_slot_is_passed() {
    if !require_root() {
        return;
    }
    let mut group = Group::primary(V4, 3);
    let slots = |group: &Group| group.dataplane.image().slots;
    group.dataplane.host_mut().open_slot(OpNumber(2000));
    let opened = slots(&group);
    assert_eq!(opened.iter().filter(|word| **word != 0).count(), 1);
    // Ops whose slots were never opened, and the op whose slot op 2000 has taken.
    for op in [1999, 1500, 977, 976, 1] {
        let frame = V4.frame(1, 0, &prepare_ok(1, VIEW, op, 2000)).bytes();
        assert_eq!(group.run(&frame), (XDP_PASS, frame), "op {op}");
        group.counted(&[
            ("dispatch", "prepare_ok", 1),
            ("prepare_ok", "passed_no_slot", 1),
        ]);
    }
    assert_eq!(slots(&group), opened);
    ack(&mut group, 1, 2000, XDP_DROP, "completed");
}

/// The slot holds the low 32 bits of an op. An op that is 2^32 further is out of the window, in
/// either direction.
#[test]
fn ops_that_share_their_low_bits_are_told_apart() {
    if !require_root() {
        return;
    }
    let far = 1 << 32;
    let mut group = Group::primary(V4, 3);
    group.dataplane.host_mut().open_slot(OpNumber(far + 5));
    for (op, newest) in [(5, 5), (5, far + 5)] {
        let frame = V4.frame(1, 0, &prepare_ok(1, VIEW, op, newest)).bytes();
        assert_eq!(group.run(&frame), (XDP_PASS, frame));
    }
    assert_eq!(acks(&mut group, 0), []);
    ack_far(&group, 2 * far + 5, XDP_DROP);
    assert_eq!(acks(&mut group, 0), []);
    ack_far(&group, far + 5, XDP_DROP);
    assert_eq!(acks(&mut group, 0), [(far + 5, 0b10)]);
}

#[track_caller]
fn ack_far(group: &Group, op: u64, verdict: u32) {
    let frame = V4.frame(1, 0, &prepare_ok(1, VIEW, op, op)).bytes();
    assert_eq!(group.run(&frame), (verdict, frame));
}

/// R4: an ack for the same op of another view doesn't count, before a fence or after it.
#[test]
fn acks_of_another_generation_do_not_count() {
    if !require_root() {
        return;
    }
    let mut group = Group::primary(V4, 3);
    group.dataplane.host_mut().open_slot(OpNumber(1));
    ack(&mut group, 1, 1, XDP_DROP, "completed");
    assert_eq!(group.dataplane.host_mut().fence(), OpNumber(1));
    // While fenced, acks are passed to user space, and the slot's old acks aren't reported.
    let fenced = V4.frame(2, 0, &prepare_ok(2, VIEW, 1, 1)).bytes();
    group.refuses(&fenced, XDP_PASS, ("prepare_ok", "passed_fenced"));
    assert_eq!(acks(&mut group, 0), []);

    // Three views later this replica is primary again, with the same log. It hasn't sent op 1 again
    // yet.
    group
        .dataplane
        .host_mut()
        .arm(View(VIEW + 3), true, OpNumber(1));
    group.refuses(&fenced, XDP_DROP, ("prepare_ok", "dropped_older_view"));
    let frame = V4.frame(2, 0, &prepare_ok(2, VIEW + 3, 1, 1)).bytes();
    assert_eq!(group.run(&frame).0, XDP_PASS);
    group.counted(&[
        ("dispatch", "prepare_ok", 1),
        ("prepare_ok", "passed_no_slot", 1),
    ]);
    assert!(group.dataplane.image().slots.iter().all(|word| *word == 0));
    group.dataplane.host_mut().open_slot(OpNumber(1));
    assert_eq!(acks(&mut group, 0), []);
    assert_eq!(group.run(&frame).0, XDP_DROP);
    assert_eq!(acks(&mut group, 0), [(1, 0b100)]);
}

/// R8: every other wrong ack changes neither a slot nor a life sign.
#[test]
fn what_must_not_be_believed_changes_nothing() {
    if !require_root() {
        return;
    }
    for net in [V4, V6] {
        let mut group = Group::primary(net, 5);
        group.dataplane.host_mut().open_slot(OpNumber(7));
        let right = prepare_ok(1, VIEW, 7, 7);
        let frame = |from, message: &[u8]| net.frame(from, 0, message).bytes();

        let newer = frame(1, &prepare_ok(1, VIEW + 1, 7, 7));
        group.refuses(&newer, XDP_PASS, ("prepare_ok", "passed_newer_view"));
        let older = frame(1, &prepare_ok(1, VIEW - 1, 7, 7));
        group.refuses(&older, XDP_DROP, ("prepare_ok", "dropped_older_view"));

        // An op beyond the sender's last one, beyond the last one that was sent, and beyond the
        // largest possible.
        let max = 1 << 48;
        for (op, last_op) in [(7, 0), (7, 8), (8, 8), (max, max), (7, u64::MAX)] {
            let mut message = right.clone();
            message[32..40].copy_from_slice(&u64::to_le_bytes(op));
            message[40..48].copy_from_slice(&u64::to_le_bytes(last_op));
            sign(&mut message);
            let frame = frame(1, &message);
            group.refuses(&frame, XDP_DROP, ("prepare_ok", "dropped_malformed"));
        }
        let mut backwards = right.clone();
        backwards[40] = 6;
        sign(&mut backwards);
        let backwards = frame(1, &backwards);
        group.refuses(&backwards, XDP_DROP, ("prepare_ok", "dropped_malformed"));
        // A PrepareOk has no body.
        let mut body = [right.clone(), vec![0; 8]].concat();
        body[72] = 8;
        sign(&mut body);
        let body = frame(1, &body);
        group.refuses(&body, XDP_DROP, ("prepare_ok", "dropped_malformed"));

        // This replica itself, an index beyond the group, and indices beyond any group.
        for (sender, from) in [(0, 0), (0, 1), (5, 5), (16, 1), (255, 1)] {
            let mut message = right.clone();
            message[6] = sender;
            sign(&mut message);
            let frame = frame(from, &message);
            group.refuses(&frame, XDP_DROP, ("prepare_ok", "dropped_bad_index"));
        }
        let other = frame(2, &right);
        group.refuses(&other, XDP_DROP, ("prepare_ok", "dropped_wrong_source"));
        let mut port = net.frame(1, 0, &right);
        port.from.set_port(7002);
        group.refuses(
            &port.bytes(),
            XDP_DROP,
            ("prepare_ok", "dropped_wrong_source"),
        );

        let message = Message::PrepareOk(PrepareOk {
            sign: electrode_vr::LifeSign(0),
            view: View(VIEW),
            op: OpNumber(7),
            last_op: OpNumber(7),
        });
        let unkeyed = frame(1, &encoded_with(1, GROUP, &Key::UNKEYED, &message));
        group.refuses(&unkeyed, XDP_DROP, ("prepare_ok", "dropped_bad_check"));
        let foreign = frame(1, &encoded_with(1, GroupId(9), &KEY, &message));
        group.refuses(&foreign, XDP_PASS, ("prepare_ok", "passed_group"));

        assert_eq!(acks(&mut group, 0), []);
        assert_eq!(group.run(&frame(1, &right)).0, XDP_DROP);
        assert_eq!(acks(&mut group, 0), [(7, 0b10)]);
    }
}

#[test]
fn any_single_bit_flip_of_an_ack_counts_for_nothing() {
    if !require_root() {
        return;
    }
    for net in [V4, V6] {
        let mut group = Group::primary(net, 5);
        for op in 1..=8 {
            group.dataplane.host_mut().open_slot(OpNumber(op));
        }
        let before = group.dataplane.image();
        let right = prepare_ok(2, VIEW, 5, 8);
        for bit in 0..8 * right.len() {
            let mut damaged = right.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            let frame = net.frame(2, 0, &damaged).bytes();
            let (verdict, after) = group.run(&frame);
            assert!([XDP_DROP, XDP_PASS].contains(&verdict), "bit {bit}");
            assert_eq!(after, frame, "bit {bit}");
            assert!(group.dataplane.image() == before, "bit {bit} changed a map");
        }
    }
}

/// R3: a backup counts no acks.
#[test]
fn a_backup_passes_acks() {
    if !require_root() {
        return;
    }
    let mut group = Group::backup(V4);
    let frame = V4.frame(2, 1, &prepare_ok(2, VIEW, 1, 1)).bytes();
    group.refuses(&frame, XDP_PASS, ("prepare_ok", "passed_fenced"));
}

/// R9 and fault 9: acks that the kernel keeps count as life signs, and as progress.
#[test]
fn acks_are_life_signs_and_progress() {
    if !require_root() {
        return;
    }
    let mut group = Group::primary(V4, 5);
    for op in 1..=9 {
        group.dataplane.host_mut().open_slot(OpNumber(op));
    }
    let heard = |group: &mut Group| {
        let mut out = Vec::new();
        group.dataplane.host_mut().heard(&mut out);
        out
    };
    let say = |group: &Group, sign, sender, op, last_op| {
        let sign = LifeSign(sign);
        let frame = V4.frame(sender, 0, &prepare_ok_to(sign, sender, VIEW, op, last_op));
        assert_eq!(group.run(&frame.bytes()).0, XDP_DROP);
    };
    assert_eq!(heard(&mut group), []);
    let began = monotonic();
    say(&group, 7, 1, 4, 4);
    say(&group, 7, 3, 2, 9);
    let first = heard(&mut group);
    let who: Vec<(ReplicaId, OpNumber)> =
        first.iter().map(|heard| (heard.from, heard.op)).collect();
    assert_eq!(
        who,
        [(ReplicaId(1), OpNumber(4)), (ReplicaId(3), OpNumber(9))]
    );
    let now = monotonic();
    assert!(
        first
            .iter()
            .all(|heard| began <= heard.at && heard.at <= now)
    );
    assert_eq!(heard(&mut group), [], "reported once");

    // The ack of a resent op is a life sign, but doesn't lower the backup's last op. A surplus ack
    // is a life sign too.
    say(&group, 8, 3, 1, 8);
    say(&group, 9, 3, 1, 8);
    let again = heard(&mut group);
    assert_eq!(
        (again.len(), again[0].from, again[0].op, again[0].sign),
        (1, ReplicaId(3), OpNumber(9), LifeSign(9))
    );
    assert!(again[0].at > first[1].at);

    // A replayed ack is counted like any other, but is no life sign. Nor is an ack that echoes an
    // older life sign.
    say(&group, 8, 3, 1, 8);
    say(&group, 9, 3, 1, 8);
    assert_eq!(heard(&mut group), []);
    say(&group, 7, 1, 4, 6);
    let progress = heard(&mut group);
    assert_eq!((progress.len(), progress[0].op), (1, OpNumber(6)));
    assert_eq!(
        progress[0].at, first[0].at,
        "progress without a new sign of life"
    );

    // A new generation starts without the old one's life signs.
    group.dataplane.host_mut().fence();
    group
        .dataplane
        .host_mut()
        .arm(View(VIEW + 5), true, OpNumber(9));
    group.dataplane.host_mut().open_slot(OpNumber(3));
    assert_eq!(heard(&mut group), []);
    let frame = V4.frame(3, 0, &prepare_ok(3, VIEW + 5, 3, 3));
    assert_eq!(group.run(&frame.bytes()).0, XDP_DROP);
    let after = heard(&mut group);
    assert_eq!((after.len(), after[0].op), (1, OpNumber(3)));
}

/// A backup with an empty log answers an idle primary with op 0. That is a life sign, which user
/// space gets too, and no ack.
#[test]
fn op_0_is_a_life_sign_and_no_ack() {
    if !require_root() {
        return;
    }
    let mut group = Group::primary(V4, 3);
    // Also with ops 1 and 1024 open; the latter has the slot that op 0 would have.
    for op in [0, 1, 1024] {
        let answer = prepare_ok_to(LifeSign(op + 1), 1, VIEW, 0, 0);
        let frame = V4.frame(1, 0, &answer).bytes();
        if op > 0 {
            group.dataplane.host_mut().open_slot(OpNumber(op));
        }
        let slots = group.dataplane.image().slots;
        assert_eq!(group.run(&frame), (XDP_PASS, frame.clone()));
        group.counted(&[
            ("dispatch", "prepare_ok", 1),
            ("prepare_ok", "passed_no_slot", 1),
        ]);
        assert_eq!(group.dataplane.image().slots, slots);
        assert_eq!(acks(&mut group, 0), []);
        let mut heard = Vec::new();
        group.dataplane.host_mut().heard(&mut heard);
        let heard: Vec<(ReplicaId, OpNumber)> =
            heard.iter().map(|heard| (heard.from, heard.op)).collect();
        assert_eq!(
            heard,
            if op < 1024 {
                vec![(ReplicaId(1), OpNumber(0))]
            } else {
                vec![]
            }
        );
    }
}

/// CLOCK_MONOTONIC, the clock of the kernel programs.
fn monotonic() -> Time {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    let seconds = u64::try_from(now.tv_sec).expect("time goes forward");
    Time(seconds * 1_000_000_000 + u64::try_from(now.tv_nsec).expect("below a second"))
}

//! A group with two keys, while it goes over from one to the other: messages without a body are taken
//! whichever key they are signed with, and user space gets the Prepares that are signed with the other
//! one.

use electrode_testkit::require_root;
use electrode_vr::message::Alive;
use electrode_vr::{Message, Nonce, OpNumber, Time, View};
use electrode_wire::Key;

use crate::group::{
    GROUP, Group, KEY, V4, VIEW, XDP_DROP, XDP_PASS, XDP_TX, decoded, encoded_with, prepare,
};

const OTHER: Key = Key([9; 16]);
const STRANGE: Key = Key([8; 16]);

#[test]
fn a_primary_answers_and_counts_by_either_key() {
    if !require_root() {
        return;
    }
    let mut group = Group::primary(V4, 3);
    let host = group.dataplane.host_mut();
    host.had_turn(Some(Time(i64::MAX as u64)));
    let ask = Message::Alive(Alive {
        view: View(VIEW),
        nonce: Nonce(1),
    });
    let ack = Message::PrepareOk(electrode_vr::message::PrepareOk {
        sign: electrode_vr::LifeSign(0),
        view: View(VIEW),
        op: OpNumber(1),
        last_op: OpNumber(1),
    });
    group.dataplane.host_mut().open_slot(OpNumber(1));
    let verdict = |group: &Group, from: u8, key: &Key, message: &Message| {
        let message = encoded_with(from, GROUP, key, message);
        group.receive(from, &message).0
    };
    assert_eq!(verdict(&group, 1, &OTHER, &ask), XDP_DROP);
    let host = group.dataplane.host_mut();
    host.set_keys(KEY.0, Some(OTHER.0));
    for key in [&KEY, &OTHER] {
        assert_eq!(verdict(&group, 1, key, &ask), XDP_TX);
    }
    assert_eq!(verdict(&group, 1, &STRANGE, &ask), XDP_DROP);
    verdict(&group, 1, &STRANGE, &ack);
    let mut acks = Vec::new();
    group.dataplane.host_mut().acks(OpNumber(0), &mut acks);
    assert_eq!(acks, []);
    verdict(&group, 1, &OTHER, &ack);
    group.dataplane.host_mut().acks(OpNumber(0), &mut acks);
    assert_eq!(acks, [(OpNumber(1), 1 << 1)]);
    // Then the old key is given up.
    group.dataplane.host_mut().set_keys(OTHER.0, None);
    assert_eq!(verdict(&group, 1, &OTHER, &ask), XDP_TX);
    assert_eq!(verdict(&group, 1, &KEY, &ask), XDP_DROP);
}

#[test]
fn a_backup_passes_what_is_signed_with_the_other_key() {
    if !require_root() {
        return;
    }
    let mut group = Group::backup(V4);
    let (_, message) = decoded(&prepare(VIEW, 1, &[5]));
    let by = |key: &Key| encoded_with(0, GROUP, key, &message);
    assert_eq!(group.receive(0, &by(&OTHER)).0, XDP_DROP);
    group.dataplane.host_mut().set_keys(KEY.0, Some(OTHER.0));
    assert_eq!(group.receive(0, &by(&OTHER)).0, XDP_PASS);
    assert_eq!(group.tail().1, 0, "user space appends it");
    assert_eq!(group.receive(0, &by(&KEY)).0, XDP_TX);
    assert_eq!(group.tail().1, 1);
}

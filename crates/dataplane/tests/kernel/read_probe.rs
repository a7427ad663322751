//! `read_probe` on a backup (docs/internals/protocol.md, rule 57): it confirms the view for which it is armed, and
//! no other.

use electrode_fastpath::abi::{OWNER_DIED, Shared};
use electrode_testkit::require_root;
use electrode_vr::message::{ReadProbe, ReadProbeOk};
use electrode_vr::{GroupId, Nonce, OpNumber, View};
use electrode_wire::Key;

use crate::frame::Frame;
use crate::group::{
    GROUP, Group, KEY, NETS, V4, V6, VIEW, XDP_DROP, XDP_PASS, XDP_TX, encoded, encoded_with, sign,
};

pub(crate) fn probe_of(view: u64) -> ReadProbe {
    ReadProbe {
        view: View(view),
        number: Nonce(0xfeed_0123_4567_89ab),
        bypasses_kernel: false,
    }
}

/// A probe that the primary of [`VIEW`] has signed.
fn from_primary(probe: ReadProbe) -> Vec<u8> {
    encoded(0, &probe.into())
}

/// The same with a body.
pub(crate) fn with_body(mut message: Vec<u8>) -> Vec<u8> {
    message.extend([0; 8]);
    message[72] = 8;
    sign(&mut message);
    message
}

#[track_caller]
fn refused(group: &mut Group, from: u8, message: &[u8], verdict: u32, counter: &str) {
    let frame = group.net.frame(from, 1, message).bytes();
    group.refuses(&frame, verdict, ("read_probe", counter));
}

/// The reply is byte for byte the one that user space would send. In disk mode too, where the kernel acknowledges no op.
#[test]
fn an_armed_backup_confirms_its_view_and_changes_no_memory() {
    if !require_root() {
        return;
    }
    for net in NETS {
        for backup in [Group::backup, Group::backup_on_disk] {
            let mut group = backup(net);
            let request = net.frame(0, 1, &from_primary(probe_of(VIEW)));
            let before = group.dataplane.image();
            let (verdict, frame) = group.run(&request.bytes());
            assert_eq!(verdict, XDP_TX);
            let expected = Frame {
                to_mac: request.from_mac,
                from_mac: request.to_mac,
                tags: request.tags.clone(),
                from: request.to,
                to: request.from,
                payload: encoded(1, &ReadProbeOk(probe_of(VIEW)).into()),
            };
            assert_eq!(Frame::parse(&frame), expected);
            assert_eq!(group.dataplane.image(), before);
            group.counted(&[("dispatch", "read_probe", 1), ("read_probe", "answered", 1)]);
        }
    }
}

#[test]
fn a_fence_ends_the_confirmations_of_a_view_for_good() {
    if !require_root() {
        return;
    }
    let mut group = Group::backup(V4);
    group.dataplane.host_mut().fence();
    // A fenced generation's block names view 0.
    for view in [VIEW, 0] {
        let message = from_primary(probe_of(view));
        refused(&mut group, 0, &message, XDP_PASS, "passed_fenced");
    }
    // The same replica leads again three views later.
    let host = group.dataplane.host_mut();
    host.arm(View(VIEW + 3), false, OpNumber(0));
    for view in [VIEW, VIEW + 6] {
        let message = from_primary(probe_of(view));
        refused(&mut group, 0, &message, XDP_PASS, "passed_other_view");
    }
    assert_eq!(
        group.receive(0, &from_primary(probe_of(VIEW + 3))).0,
        XDP_TX
    );
}

#[test]
fn a_probe_for_the_process_reaches_it() {
    if !require_root() {
        return;
    }
    let message = from_primary(ReadProbe {
        bypasses_kernel: true,
        ..probe_of(VIEW)
    });
    let mut group = Group::backup(V6);
    refused(&mut group, 0, &message, XDP_PASS, "passed_for_process");
}

#[test]
fn the_kernel_of_a_dying_process_confirms_nothing() {
    if !require_root() {
        return;
    }
    let mut group = Group::backup(V4);
    let mut image = group.dataplane.image();
    image.shared[core::mem::offset_of!(Shared, owner) / 8] = 4711 | OWNER_DIED;
    group.dataplane.restore(&image);
    let message = from_primary(probe_of(VIEW));
    refused(&mut group, 0, &message, XDP_DROP, "dropped_dead");
}

#[test]
fn only_the_primarys_own_probes_are_confirmed() {
    if !require_root() {
        return;
    }
    for net in [V4, V6] {
        let mut group = Group::backup(net);
        let message = probe_of(VIEW).into();
        let of_other_group = encoded_with(0, GroupId(GROUP.0 ^ 1), &KEY, &message);
        refused(&mut group, 0, &of_other_group, XDP_PASS, "passed_group");
        let unkeyed = encoded_with(0, GROUP, &Key::UNKEYED, &message);
        refused(&mut group, 0, &unkeyed, XDP_DROP, "dropped_bad_check");
        for sender in [1, 3, 16] {
            let message = encoded(sender, &message);
            refused(&mut group, 0, &message, XDP_DROP, "dropped_bad_index");
        }
        let of_backup = encoded(2, &message);
        refused(&mut group, 2, &of_backup, XDP_PASS, "passed_other_view");
        let right = from_primary(probe_of(VIEW));
        refused(&mut group, 2, &right, XDP_DROP, "dropped_wrong_source");
        let long = with_body(right);
        refused(&mut group, 0, &long, XDP_DROP, "dropped_malformed");
    }
}

#[test]
fn no_probe_with_a_flipped_bit_is_confirmed() {
    if !require_root() {
        return;
    }
    let group = Group::backup(V4);
    let before = group.dataplane.image();
    let right = from_primary(probe_of(VIEW));
    for bit in 0..8 * right.len() {
        let mut damaged = right.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        let frame = V4.frame(0, 1, &damaged).bytes();
        let (verdict, after) = group.run(&frame);
        assert!([XDP_DROP, XDP_PASS].contains(&verdict), "bit {bit}");
        assert_eq!(after, frame, "bit {bit}");
    }
    assert_eq!(group.dataplane.image(), before);
}

//! Frames that aren't ours, or are too much for the kernel, are passed unchanged; also random ones.

use electrode_testkit::require_root;
use electrode_vr::message::PreVote;
use electrode_vr::{Message, View};

use crate::frame::Frame;
use crate::group::{
    Group, NETS, Net, V4, V6, VIEW, XDP_DROP, XDP_PASS, XDP_TX, assert_answer, encoded, prepare,
    prepare_ok, sign,
};

/// The longest payload that BPF_PROG_TEST_RUN takes, roughly: a page without its head and tail
/// room.
const LONGEST_PAYLOAD: usize = 3300;

/// A small generator (Marsaglia's xorshift64), seeded so that a failure can be reproduced.
pub(crate) struct Noise(pub(crate) u64);

impl Noise {
    fn next(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0
    }

    fn below(&mut self, limit: usize) -> usize {
        (self.next() % limit as u64) as usize
    }

    fn bytes(&mut self, length: usize) -> Vec<u8> {
        (0..length).map(|_| self.next() as u8).collect()
    }
}

/// Every kind of frame in a full run; otherwise IPv4 without tags and IPv6 with two.
fn nets() -> impl Iterator<Item = Net> {
    NETS.into_iter()
        .step_by(if electrode_testkit::is_full() { 1 } else { 5 })
}

/// Payload sizes: all that fit a packet in a full run, otherwise a tenth; and some longer ones.
fn sizes_from(least: usize) -> impl Iterator<Item = usize> {
    let step = if electrode_testkit::is_full() { 1 } else { 11 };
    let fitting = (least..1472).step_by(step).chain([1472]);
    fitting.chain((1473..LONGEST_PAYLOAD).step_by(61))
}

/// Datagrams of every size to our port that aren't our messages.
#[test]
fn garbage_of_every_size_is_passed() {
    if !require_root() {
        return;
    }
    for net in [V4, V6] {
        let mut group = Group::backup(net);
        let before = group.dataplane.image();
        let mut noise = Noise(0x5eed);
        let mut count = 0;
        for size in sizes_from(0) {
            let frame = net.frame(0, 1, &noise.bytes(size)).bytes();
            let (verdict, after) = group.run(&frame);
            assert_eq!((verdict, after == frame), (XDP_PASS, true), "{size} bytes");
            count += 1;
        }
        group.counted(&[("dispatch", "passed_foreign", count)]);
        assert!(group.dataplane.image() == before);
    }
}

/// The front of a Prepare, followed by noise of every size: only the check tells that it is none.
#[test]
fn noise_in_the_shape_of_a_prepare_is_never_acknowledged() {
    if !require_root() {
        return;
    }
    for net in [V4, V6] {
        let mut group = Group::backup(net);
        let before = group.dataplane.image();
        let mut noise = Noise(0xface);
        let front = prepare(VIEW, 1, &[3]);
        for size in sizes_from(80) {
            let mut message = front.clone();
            message.resize(80, 0);
            message.extend(noise.bytes(size - 80));
            message[72..76].copy_from_slice(&(size as u32 - 80).to_le_bytes());
            if size % 3 == 0 {
                // Some have a right check; their entries are still noise.
                sign(&mut message);
            }
            let frame = net.frame(0, 1, &message).bytes();
            let (verdict, after) = group.run(&frame);
            let expected = if size > 1472 { XDP_PASS } else { XDP_DROP };
            assert_eq!((verdict, after == frame), (expected, true), "{size} bytes");
        }
        assert!(group.dataplane.image() == before);
        assert!(group.drain().is_empty());
        let moved = group.moved();
        let names: Vec<&str> = moved.iter().map(|((_, name), _)| *name).collect();
        assert_eq!(
            names,
            [
                "prepare",
                "passed_too_large",
                "dropped_bad_check",
                "dropped_malformed",
            ],
        );
    }
}

/// R10 and fault 2: a Prepare that fits is stored whole, byte for byte; a longer one is passed to
/// user space.
#[test]
fn prepares_of_every_size_up_to_one_mtu_go_the_fast_way() {
    if !require_root() {
        return;
    }
    for net in [V4, V6] {
        let mut group = Group::backup(net);
        let mut op = 0;
        // Header and entry header take 104 bytes.
        for size in (104..=1472).step_by(8) {
            op += 1;
            // These ops need 0 to 7 bytes of padding.
            let bytes = (size - 104usize).saturating_sub(op as usize % 8);
            let message = prepare(VIEW, op, &[bytes]);
            assert!(message.len() <= size);
            let asked = net.frame(0, 1, &message);
            let (verdict, answer) = group.run(&asked.bytes());
            assert_eq!(verdict, XDP_TX, "{bytes} bytes: {:?}", group.moved());
            assert_answer(&answer, &asked, 1, VIEW, op, op);
            assert_eq!(group.drain(), [message]);
        }
        // The largest Prepare, as one op and as many.
        for sizes in [&[1368][..], &[0; 58], &[672, 672]] {
            let message = prepare(VIEW, op + 1, sizes);
            assert_eq!(message.len(), 1472);
            op += sizes.len() as u64;
            assert_eq!(group.receive(0, &message).0, XDP_TX);
            assert_eq!(group.drain(), [message]);
        }
        group.moved();
        for bytes in (1369..LONGEST_PAYLOAD - 104).step_by(97) {
            let frame = net.frame(0, 1, &prepare(VIEW, op + 1, &[bytes])).bytes();
            group.refuses(&frame, XDP_PASS, ("prepare", "passed_too_large"));
        }
        assert_eq!(group.tail(), (1, op));
        // User space appends one of the long ones itself, and the kernel goes on after it (R6).
        assert!(
            group
                .dataplane
                .host_mut()
                .claim(electrode_vr::OpNumber(op), electrode_vr::OpNumber(op + 1))
        );
        assert_eq!(group.receive(0, &prepare(VIEW, op + 2, &[1])).0, XDP_TX);
    }
}

/// TCP, ICMP, ARP and others, to our address and port, with our message in them.
#[test]
fn other_protocols_are_untouched() {
    if !require_root() {
        return;
    }
    let foreign = ("dispatch", "passed_foreign");
    for net in nets() {
        let mut group = Group::backup(net);
        let ours = net.frame(0, 1, &prepare(VIEW, 1, &[3]));
        let protocol = ours.ip_offset() + if net.v6 { 6 } else { 9 };
        for number in (0..=255).filter(|number| *number != 17) {
            let mut frame = ours.bytes();
            frame[protocol] = number;
            group.refuses(&frame, XDP_PASS, foreign);
        }
        let ethertype = ours.ip_offset() - 2;
        for kind in [
            0x0000u16, 0x0001, 0x05dc, 0x0806, 0x8035, 0x8847, 0x8863, 0x88cc, 0x88e5, 0xffff,
        ] {
            let mut frame = ours.bytes();
            frame[ethertype..ethertype + 2].copy_from_slice(&kind.to_be_bytes());
            group.refuses(&frame, XDP_PASS, foreign);
        }
        assert_eq!(group.run(&ours.bytes()).0, XDP_TX);
    }
}

/// Kinds of messages that only user space handles.
#[test]
fn other_kinds_of_messages_are_passed() {
    if !require_root() {
        return;
    }
    let mut group = Group::backup(V4);
    let mut message = encoded(0, &Message::PreVote(PreVote { view: View(VIEW) }));
    for kind in (0..=255).filter(|kind| ![3, 4, 24, 28, 37, 41].contains(kind)) {
        message[5] = kind;
        sign(&mut message);
        let frame = V4.frame(0, 1, &message).bytes();
        group.refuses(&frame, XDP_PASS, ("dispatch", "passed_other_kind"));
    }
}

/// Random frames are passed or dropped unchanged, and change no map, unless every byte that matters
/// is right.
#[test]
fn random_frames_change_nothing() {
    if !require_root() {
        return;
    }
    for (net, rounds) in nets().zip([6000, 6000, 2000, 2000, 2000, 2000]) {
        for primary in [false, true] {
            let mut group = if primary {
                Group::primary(net, 3)
            } else {
                Group::backup(net)
            };
            let (from, right) = if primary {
                (1, prepare_ok(1, VIEW, 1, 1))
            } else {
                (0, prepare(VIEW, 1, &[30, 4]))
            };
            let right = net.frame(from, group.me, &right);
            let mut noise = Noise(0xb0b + rounds);
            let before = group.dataplane.image();
            for round in 0..electrode_testkit::cases(rounds / 2) {
                let frame = if round % 8 == 0 {
                    let length = 14 + noise.below(300);
                    noise.bytes(length)
                } else {
                    damaged(&right, &mut noise)
                };
                let (verdict, after) = group.run(&frame);
                if still_right(&frame, &right) {
                    continue;
                }
                assert!([XDP_DROP, XDP_PASS].contains(&verdict), "{frame:02x?}");
                assert_eq!(after, frame);
            }
            let image = group.dataplane.image();
            if primary {
                // No slot was open, so nothing can have changed.
                assert!(group.dataplane.image() == before);
            } else if group.tail() == (1, 0) {
                assert!(image == before);
            } else {
                // Frames that differ only where it doesn't matter (a MAC, the TTL) were taken,
                // once.
                let stored = group.drain();
                assert_eq!(stored.concat(), right.payload);
                assert_eq!(image.shared[0], 1 << 48 | 2);
                assert_eq!(image.shared[1..], before.shared[1..]);
                assert_eq!((&image.slots, &image.heard), (&before.slots, &before.heard));
            }
        }
    }
}

/// The frame with one to three bytes changed, removed or inserted.
pub(crate) fn damaged(right: &Frame, noise: &mut Noise) -> Vec<u8> {
    let mut frame = right.bytes();
    for _ in 0..=noise.below(3) {
        // Half of the changes are in the headers, which the programs decide by.
        let reach = if noise.below(2) == 0 {
            right.payload_offset() + 80
        } else {
            frame.len()
        };
        let at = noise.below(reach.min(frame.len()));
        match noise.below(8) {
            0 => drop(frame.remove(at)),
            1 => frame.insert(at, noise.next() as u8),
            2 => frame.truncate(at.max(14)),
            3 => frame[at] ^= 1 << noise.below(8),
            4 => frame[at] = 0,
            5 => frame[at] = 0xff,
            _ => frame[at] = noise.next() as u8,
        }
        if frame.len() < 15 {
            break;
        }
    }
    frame
}

/// Whether every byte that the programs rely on is unchanged, so that they may take the frame.
fn still_right(frame: &[u8], right: &Frame) -> bool {
    let (ip, udp, payload) = (
        right.ip_offset(),
        right.udp_offset(),
        right.payload_offset(),
    );
    let original = right.bytes();
    // The frame may be longer than the datagram.
    if frame.len() < original.len() {
        return false;
    }
    let same = |range: std::ops::Range<usize>| frame.get(range.clone()) == Some(&original[range]);
    let ip_is_right = if right.from.is_ipv4() {
        // Except for the type of service, identification, "don't fragment", TTL and checksum.
        same(ip..ip + 1)
            && same(ip + 2..ip + 4)
            && frame[ip + 6] & 0x3f == 0
            && frame[ip + 7] == 0
            && same(ip + 9..ip + 10)
            && same(ip + 12..udp)
    } else {
        frame.get(ip).is_some_and(|byte| byte >> 4 == 6)
            && same(ip + 4..ip + 7)
            && same(ip + 8..udp)
    };
    let ethertypes = (12..ip)
        .step_by(4)
        .all(|at| same(at..at + 2) || tags_swapped(frame, &original, at));
    ethertypes && ip_is_right && same(udp..udp + 6) && same(payload..original.len())
}

/// Both kinds of VLAN tags are accepted.
fn tags_swapped(frame: &[u8], original: &[u8], at: usize) -> bool {
    let tag = |bytes: &[u8]| [[0x81, 0x00], [0x88, 0xa8]].contains(&[bytes[at], bytes[at + 1]]);
    tag(frame) && tag(original)
}

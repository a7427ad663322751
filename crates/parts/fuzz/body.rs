//! The body of the fuzz target; the bounded test in `tests/exchange.rs` runs it too.

use electrode_parts::Parts;
use electrode_vr::{GroupId, Time};
use electrode_wire::part::{Missing, Part, PartPacket, decode_part, encode_missing, encode_part};
use electrode_wire::{CLIENT, Envelope, FLAG_AGAIN, FLAG_CLIENT, Key};

/// Turns the bytes into parts, questions and times, and gives them to one [`Parts`]. It must not
/// panic, must keep to its bounds, and must not send more bytes in questions than it received.
pub(crate) fn join(data: &[u8]) {
    let mut parts = Parts::new(0, Key::UNKEYED, [1, 2]);
    let mut now = Time(1 << 41);
    let source = |byte: u8| ([10, 0, 0, byte % 4], 7000).into();
    let message = vec![0x5a; 70_000];
    let (mut came, mut asked) = (0, 0);
    let mut datagram = Vec::new();
    for [what, who, id, offset, length, total, again, wait] in data.as_chunks().0 {
        let flags =
            if *who < 128 { 0 } else { FLAG_CLIENT } | if *again < 32 { FLAG_AGAIN } else { 0 };
        let envelope = Envelope {
            group: GroupId(1),
            epoch: 0,
            sender: if flags & FLAG_CLIENT == 0 { 1 } else { CLIENT },
            flags,
        };
        let total = 80 + usize::from(*total) * 256;
        let offset = usize::from(*offset) * total / 256;
        match what % 3 {
            0 | 1 => {
                let most = (total - offset).clamp(1, 1392);
                let bytes = &message[..(1 + usize::from(*length) * 6).min(most)];
                // Some parts contradict earlier ones.
                let other = vec![*length; bytes.len()];
                let bytes = if *again == 255 { &other } else { bytes };
                let id = u64::from(id % 8);
                let part = Part {
                    envelope,
                    id,
                    total,
                    offset,
                    bytes,
                };
                encode_part(&part, &Key::UNKEYED, &mut datagram);
            }
            _ => {
                let offset = u32::try_from(offset).unwrap_or(0);
                let range = offset..offset + 1 + u32::from(*length);
                let ranges = std::iter::once(range).collect();
                let (id, number) = (u64::from(*id), u64::from(*wait));
                let missing = Missing {
                    envelope,
                    id,
                    number,
                    ranges,
                };
                encode_missing(&missing, &Key::UNKEYED, &mut datagram);
            }
        }
        match decode_part(&datagram, &Key::UNKEYED) {
            Ok(PartPacket::Part(part)) => {
                came += datagram.len();
                if let Ok(Some(whole)) = parts.take(now, source(*who), &part) {
                    assert!(!parts.bytes(whole).is_empty());
                }
            }
            Ok(PartPacket::Missing(missing)) => parts.repair(now, source(*who), &missing),
            Err(_) => {}
        }
        now = now.plus(u64::from(*wait) * 50_000);
        parts.poll(now, |_, question| asked += question.len());
        assert!(asked <= came, "{asked} bytes asked, {came} came");
        for (name, here, most) in parts.bounds() {
            assert!(here <= most, "{name}: {here} of {most}");
        }
    }
}

//! The body of the fuzz target, which the bounded test in `tests/wire/round_trip.rs` uses as well.

use electrode_wire::header::VERSION;
use electrode_wire::pack::unpack;
use electrode_wire::part::{PartPacket, decode_part, encode_missing, encode_part};
use electrode_wire::{HEADER_BYTES, Key, check, encode};

/// The key of all messages here.
const KEY: Key = Key(*b"the group's key!");

/// Checks that bytes are refused, or decode to a message whose encoding decodes to the same
/// message. First the bytes are taken as they are. Then they get the right magic, version, length
/// and check, so that the fields behind those are tested as well.
pub(crate) fn decode(data: &[u8]) {
    whole(data);
    part(data);
    let _ = electrode_wire::decode_reply(data);
    if data.len() < HEADER_BYTES {
        return;
    }
    let mut dressed = data.to_vec();
    dressed[..4].copy_from_slice(b"ELCT");
    dressed[4] = VERSION;
    // As a pack, whose first message is short.
    dressed[73..76].fill(0);
    unpack(&dressed, whole);
    let body = u32::try_from(data.len() - HEADER_BYTES).unwrap_or(u32::MAX);
    dressed[72..76].copy_from_slice(&body.to_le_bytes());
    // Clients' messages are signed without a key.
    for key in [KEY, Key::UNKEYED] {
        let right = check(&key, &dressed);
        dressed[8..16].copy_from_slice(&right.to_le_bytes());
        whole(&dressed);
        part(&dressed);
        let _ = electrode_wire::decode_reply(&dressed);
    }
}

/// The same for parts, and for questions for missing parts.
fn part(data: &[u8]) {
    let mut again = Vec::new();
    match decode_part(data, &KEY) {
        Ok(PartPacket::Part(part)) => encode_part(&part, &KEY, &mut again),
        Ok(PartPacket::Missing(ref missing)) => encode_missing(missing, &KEY, &mut again),
        Err(_) => return,
    }
    assert_eq!(
        decode_part(&again, &KEY),
        decode_part(data, &KEY),
        "{data:02x?}"
    );
}

fn whole(data: &[u8]) {
    let Ok((envelope, packet)) = electrode_wire::decode(data, &KEY) else {
        return;
    };
    let mut again = Vec::new();
    encode(&envelope, &KEY, &packet, &mut again);
    assert_eq!(
        electrode_wire::decode(&again, &KEY),
        Ok((envelope, packet)),
        "{data:02x?}"
    );
}

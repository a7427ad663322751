//! The records of a segment, each with a chunk of the log.
//!
//! ```text
//! length (4) | XXH3 of the payload, with the group's ID as its seed (8) | payload
//! ```

use std::io::{self, ErrorKind, Read};

use electrode_vr::{GroupId, LogChunk};
use twox_hash::XxHash3_64;

const FRONT_BYTES: usize = 12;

/// No payload is longer.
const MOST_BYTES: u32 = 16 << 20;

/// The record's front and its payload.
pub(super) fn encode(chunk: &LogChunk, group: GroupId) -> [Vec<u8>; 2] {
    let payload = chunk.encode();
    let length = u32::try_from(payload.len()).expect("it came in one reply");
    let check = XxHash3_64::oneshot_with_seed(group.0, &payload);
    [
        [&length.to_le_bytes()[..], &check.to_le_bytes()].concat(),
        payload,
    ]
}

/// The next record, and its length.
pub(super) fn read(file: &mut impl Read, group: GroupId) -> io::Result<(LogChunk, u64)> {
    let (mut length, mut check) = ([0; 4], [0; 8]);
    file.read_exact(&mut length)?;
    file.read_exact(&mut check)?;
    let length = u32::from_le_bytes(length);
    if length > MOST_BYTES {
        return Err(ErrorKind::InvalidData.into());
    }
    let mut payload = vec![0; length as usize];
    file.read_exact(&mut payload)?;
    let is_intact = XxHash3_64::oneshot_with_seed(group.0, &payload) == u64::from_le_bytes(check);
    let chunk = is_intact.then(|| LogChunk::decode(&payload)).flatten();
    Ok((
        chunk.ok_or(ErrorKind::InvalidData)?,
        (FRONT_BYTES + payload.len()) as u64,
    ))
}

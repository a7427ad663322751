//! The hash slots of Redis Cluster, and a group's refusals of keys that it doesn't serve.

use std::fmt;
use std::sync::LazyLock;

use crc::{CRC_16_XMODEM, Crc};

use crate::pipeline::{Outcome, PIPELINE_RESULT, PipelineResult, put};

/// The number of slots.
pub const SLOTS: u16 = 16384;

/// The refusal of a key whose slot is changing its owner. Nothing was executed.
pub const PAUSED: &str = "TRYAGAIN the slot is changing its owner: the command was not executed";

/// A read for any client. From 0.4.0 on a group of a cluster replies with a line for each shard that it knows.
pub const SHARDS_REQUEST: [u8; 11] = [15, 0, 2, 0, 0, 0, 0, 0, 0, 0, 0];

/// The start of each of those lines. They are those of a configuration file.
pub const SHARDS: &str = "shard ";

/// From 0.6.0 on, the start of a further line for each shard: its number, and its group's incarnation. A shard that was
/// added again, replaced or restored has another one.
pub const INCARNATION: &str = "incarnation ";

/// From 0.6.0 on, a last line if the group that replies has no slots.
pub const DRAINED: &str = "drained";

/// In the number of [`KvOp::Changes`](crate::KvOp::Changes), from 0.4.0 on: the client watches all groups, so a move
/// of slots is no gap for it.
pub const ACROSS_MOVES: u64 = 1 << 63;

/// A key's slot. If the key has a hash tag, `{...}`, only that counts.
#[must_use]
#[inline]
pub fn slot_of(key: &[u8]) -> u16 {
    static CRC: Crc<u16> = Crc::<u16>::new(&CRC_16_XMODEM);
    CRC.checksum(hash_tag(key).unwrap_or(key)) % SLOTS
}

/// A hash tag with this slot.
#[must_use]
pub fn tag_of(slot: u16) -> u32 {
    // The numbers below 110,000 have all slots.
    static TAGS: LazyLock<Vec<u32>> = LazyLock::new(|| {
        let mut tags = vec![0; SLOTS.into()];
        for tag in (0..110_000_u32).rev() {
            tags[usize::from(slot_of(tag.to_string().as_bytes()))] = tag;
        }
        tags
    });
    TAGS[usize::from(slot)]
}

/// What is between the first `{` and the next `}`, unless that is empty.
#[must_use]
#[inline]
pub fn hash_tag(key: &[u8]) -> Option<&[u8]> {
    let rest = &key[key.iter().position(|byte| *byte == b'{')? + 1..];
    let length = rest.iter().position(|byte| *byte == b'}')?;
    (length > 0).then(|| &rest[..length])
}

/// The refusal of a key whose slot belongs to another group. Nothing was executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moved {
    /// The slot.
    pub slot: u16,
    /// The number of the group that owns it.
    pub shard: u16,
}

impl fmt::Display for Moved {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "MOVED {} shard {}", self.slot, self.shard)
    }
}

impl Moved {
    /// Reads its text.
    #[must_use]
    pub fn parse(error: &str) -> Option<Moved> {
        let (slot, shard) = error.strip_prefix("MOVED ")?.split_once(" shard ")?;
        Some(Moved {
            slot: slot.parse().ok()?,
            shard: shard.parse().ok()?,
        })
    }
}

/// The result of any native op that a cluster refuses.
#[must_use]
pub fn refusal(error: &str) -> Vec<u8> {
    put(&Outcome::Refused(error), vec![PIPELINE_RESULT])
}

/// The error in such a result.
#[must_use]
pub fn refusal_in(result: &[u8]) -> Option<&str> {
    match PipelineResult::decode(result) {
        Ok(PipelineResult::Refused(error)) => Some(error),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_tag_counts_and_an_empty_one_is_none() {
        // CRC-16/XMODEM has the check value 0x31c3.
        assert_eq!(slot_of(b"123456789"), 0x31c3);
        assert_eq!(slot_of(b"a{123456789}{b}"), 0x31c3);
        assert_eq!(hash_tag(b"a{{b}}"), Some(&b"{b"[..]));
        for key in ["a{}{b}", "a{b", "a}b{", ""] {
            assert_eq!(hash_tag(key.as_bytes()), None, "{key}");
        }
    }
}

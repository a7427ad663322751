//! An estimate of the memory that a key takes, for the memory limit.
//!
//! It decides which writes are refused, so it depends only on the content: not on a value's form, the
//! allocator or the build. The numbers are part of the feature levels. From level 6 on [measurements](super::measured)
//! correct its sum.

use super::keyspace::Entry;
use super::value::{LONG_OVERHEAD, ValueRef};

/// A key's place in the indexes. A quarter of it is for the nodes that are copied while a checkpoint is in use.
const KEY: u64 = 112;

/// The same for a deadline, and for the pointer to a key that isn't stored in place.
const DEADLINE: u64 = 54;
const POINTER: u64 = 36;

/// The longest string that is stored in place.
const IN_PLACE: u64 = 22;

/// A collection with at most so many elements and bytes counts as one allocation.
const FEW: u64 = 64;
const FEW_BYTES: u64 = 2048;

/// An element of a list, of a set, of a hash or a stream, and of a sorted set, without its bytes.
pub(crate) const OF_LIST: u64 = 48;
pub(crate) const OF_SET: u64 = 56;
const OF_HASH: u64 = 96;
pub(crate) const OF_SORTED: u64 = 120;

/// A consumer, or one of the two parts of a pending entry, without its bytes. It counts from level 4 on.
const OF_GROUP: u64 = 56;

/// The memory for so many bytes behind a header, with four size classes for each power of two.
pub(super) fn allocation(bytes: u64) -> u64 {
    const HEADER: u64 = 24;
    const _: () = assert!(
        LONG_OVERHEAD as u64 <= HEADER,
        "a string takes no larger size class than it counts"
    );
    let size = bytes + HEADER;
    let step = (size.next_power_of_two() / 8).clamp(16, 64 << 10);
    (size + step - 1) & !(step - 1)
}

fn of_string(bytes: u64) -> u64 {
    if bytes > IN_PLACE {
        allocation(bytes)
    } else {
        0
    }
}

/// What is counted from level 5 on.
mod packed {
    /// A key's row without its key and value, and its marker.
    pub(super) const KEY: u64 = 22;

    /// A deadline in that row, and its row in the schedule without the key.
    pub(super) const DEADLINE: u64 = 18;

    /// The longest key and string that count as a part of their leaf, and what a longer one leaves there.
    pub(super) const KEY_IN_LEAF: u64 = 80;
    pub(super) const STRING_IN_LEAF: u64 = 128;
    pub(super) const SPILL: u64 = 24;

    /// The front of a collection's page. With more bytes than these it has an allocation of its own.
    pub(super) const FRONT: u64 = 16;
    pub(super) const IN_ROW: u64 = 112;

    /// A collection with more bytes may be a tree, whose root takes so many.
    pub(super) const PAGE: u64 = 255;
    pub(super) const ROOT: u64 = 128;

    /// A sorted set with more members or bytes has each member twice.
    pub(super) const RANKED_ONCE: (u64, u64) = (128, 10_000);

    /// A key's row counts a quarter more, for its leaf's size class and the nodes above it.
    pub(super) fn of_row(bytes: u64) -> u64 {
        bytes + bytes / 4
    }

    /// A collection's rows count half as much again, since their sum doesn't show which elements are spilled.
    pub(super) fn in_leaves(bytes: u64) -> u64 {
        bytes + bytes / 2
    }
}

/// The estimates of the feature levels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Estimate {
    /// Up to level 3.
    First,
    /// Level 4 adds consumer groups.
    WithGroups,
    /// Level 5 counts packed leaves. No key counts more than before, so a store that reaches it refuses nothing new.
    Packed,
}

/// The bytes that an entry counts as, by each [`Estimate`].
#[inline(always)]
pub(crate) fn footprints(entry: &Entry<'_>) -> [u64; 3] {
    let length = entry.key.len() as u64;
    let ((key, long_key), expires) = (
        packed_string(length, packed::KEY_IN_LEAF),
        u64::from(entry.expires != 0),
    );
    let first = KEY
        + expires * DEADLINE
        + if length > IN_PLACE {
            POINTER + allocation(length)
        } else {
            0
        };
    let (value, groups, (in_row, apart)) = match entry.value.text() {
        Some(text) => (
            of_string(text.len() as u64),
            0,
            packed_string(text.len() as u64, packed::STRING_IN_LEAF),
        ),
        None => {
            let (first, groups, packed) = of_collection(&entry.value);
            (first, groups, (0, packed::in_leaves(packed)))
        }
    };
    // A spilled key and a spilled value are held by one more allocation.
    let pair = u64::from(long_key > 0 && apart > 0) * packed::SPILL;
    let packed = packed::of_row(packed::KEY + key + expires * (packed::DEADLINE + key) + in_row)
        + long_key
        + apart
        + pair;
    [
        first + value,
        first + value + groups,
        packed.min(first + value + groups),
    ]
}

/// A string's bytes in its leaf, and elsewhere.
#[inline]
fn packed_string(bytes: u64, longest: u64) -> (u64, u64) {
    match bytes {
        _ if bytes <= longest => (bytes, 0),
        // The header of these is a third of the usual one.
        _ if bytes < 256 => (packed::SPILL, allocation(bytes - 16)),
        _ => (packed::SPILL, allocation(bytes)),
    }
}

/// A collection's first estimate, that of its consumer groups, and its bytes in packed leaves.
fn of_collection(value: &ValueRef<'_>) -> (u64, u64, u64) {
    /// The root of a tree.
    const ROOT: u64 = 160;
    let (count, bytes) = (value.len() as u64, value.bytes());
    // A row has fewer bytes for its lengths than a snapshot.
    let (each, rows) = match value {
        ValueRef::List(_) => (OF_LIST, bytes - count),
        ValueRef::Hash(_) | ValueRef::Stream(_) => (OF_HASH, bytes - 3 * count),
        ValueRef::Sorted(_) if count > packed::RANKED_ONCE.0 || bytes > packed::RANKED_ONCE.1 => {
            (OF_SORTED, 2 * bytes)
        }
        ValueRef::Sorted(_) => (OF_SORTED, bytes),
        _ => (OF_SET, bytes),
    };
    let as_tree = ROOT + count * each + bytes + bytes / 4;
    if let ValueRef::Stream(stream) = value {
        let entries = stream.len() as u64;
        return (
            as_tree,
            (count - entries) * OF_GROUP,
            2 * packed::ROOT + rows - 8 * entries,
        );
    }
    if let Some(deadlines) = value.deadlines().map(|it| it.by_field()) {
        return (
            as_tree + 2 * ROOT + of_deadlines(deadlines.len()),
            0,
            5 * packed::ROOT + rows + deadlines.bytes(),
        );
    }
    let packed = match packed::FRONT + rows {
        page @ ..=packed::IN_ROW => page,
        page if page <= packed::PAGE => page + packed::SPILL,
        page => page + packed::SPILL + packed::ROOT,
    };
    (
        if count <= FEW && bytes <= FEW_BYTES {
            allocation(bytes)
        } else {
            as_tree
        },
        0,
        packed,
    )
}

impl Estimate {
    /// The bytes that an entry counts as. Below level 5 this leaves out consumer groups.
    pub(crate) fn of(self, entry: &Entry<'_>) -> u64 {
        let estimate = if self == Estimate::Packed {
            self
        } else {
            Estimate::First
        };
        footprints(entry)[estimate as usize]
    }

    /// The bytes of new elements, each of which takes `each` besides its length below level 5.
    pub(crate) fn of_elements(self, each: u64, lengths: impl Iterator<Item = usize>) -> u64 {
        let of_element = |length: u64| {
            let first = each + length + length / 4;
            match (self, each) {
                (Estimate::Packed, OF_SORTED) => first.min(packed::in_leaves(2 * (length + 12))),
                (Estimate::Packed, _) => first.min(packed::in_leaves(length + 4)),
                _ => first,
            }
        };
        lengths.map(|length| of_element(length as u64)).sum()
    }
}

/// The most bytes of so many pending entries of a consumer.
pub(crate) fn of_pending(count: usize, group: &[u8], consumer: &[u8]) -> u64 {
    const ID_AND_TIME: usize = 40;
    let part = std::iter::once(group.len() + consumer.len() + ID_AND_TIME);
    2 * count as u64 * Estimate::First.of_elements(OF_GROUP, part)
}

/// The same for the deadlines of so many fields.
pub(crate) fn of_deadlines(count: usize) -> u64 {
    count as u64 * 2 * DEADLINE
}

//! The estimates below level 7. Old logs and mixed groups need them for the results of their releases, so every number is fixed.

use super::{Collection, FRONT, RANKED_ONCE, SPILL, STRING_IN_LEAF};
use super::{allocation, of_deadlines, of_string, with_key};
use crate::data::keyspace::Entry;
use crate::data::value::ValueRef;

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
const OF_LIST: u64 = 48;
const OF_SET: u64 = 56;
const OF_HASH: u64 = 96;
const OF_SORTED: u64 = 120;

/// A consumer, or one of the two parts of a pending entry, without its bytes. It counts from level 4 on.
const OF_GROUP: u64 = 56;

/// From level 5 on: the bytes above which a page has an allocation of its own, and above which it may be a tree, and that
/// tree's root.
const IN_ROW: u64 = 112;
const PAGE: u64 = 255;
const ROOT: u64 = 128;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Earlier {
    /// Up to level 3.
    First,
    /// Level 4 adds consumer groups.
    WithGroups,
    /// Levels 5 and 6 count packed leaves. No key counts more than before.
    Packed,
}

/// The sums by each [`Earlier`]. They stand still from level 7 on, so any two are equal.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sums(pub(crate) [u64; 3]);

impl PartialEq for Sums {
    fn eq(&self, _: &Sums) -> bool {
        true
    }
}

impl Earlier {
    /// Below level 5 this leaves out consumer groups.
    pub(super) fn of_entry(self, entry: &Entry<'_>) -> u64 {
        match self {
            Earlier::Packed => self.of_copy(entry),
            _ => Earlier::First.of_copy(entry),
        }
    }

    pub(super) fn of_copy(self, entry: &Entry<'_>) -> u64 {
        footprints(entry)[self as usize]
    }

    pub(super) fn of_element(self, of: Collection, length: u64) -> u64 {
        let (each, packed) = match of {
            Collection::List => (OF_LIST, length + 4),
            Collection::Set => (OF_SET, length + 4),
            Collection::Sorted => (OF_SORTED, 2 * (length + 12)),
        };
        let first = each + length + length / 4;
        match self {
            Earlier::Packed => first.min(packed + packed / 2),
            _ => first,
        }
    }
}

/// The bytes that an entry counts as, by each [`Earlier`].
pub(crate) fn footprints(entry: &Entry<'_>) -> [u64; 3] {
    let apart = |bytes, pointer| u64::from(bytes > IN_PLACE) * (pointer + allocation(bytes));
    let (value, groups, packed) = match entry.value.text().map(|text| text.len() as u64) {
        Some(length) => (apart(length, 0), 0, of_string(length, STRING_IN_LEAF)),
        None => {
            let (first, groups, packed) = of_collection(&entry.value);
            (first, groups, (0, packed + packed / 2))
        }
    };
    let key = KEY + apart(entry.key.len() as u64, POINTER);
    let first = key + u64::from(entry.expires != 0) * DEADLINE + value;
    [
        first,
        first + groups,
        with_key(entry, packed).min(first + groups),
    ]
}

/// A collection's first estimate, that of its consumer groups, and its bytes in packed leaves.
fn of_collection(value: &ValueRef<'_>) -> (u64, u64, u64) {
    /// The root of a tree.
    const FIRST_ROOT: u64 = 160;
    let (count, bytes) = (value.len() as u64, value.bytes());
    // A row has fewer bytes for its lengths than a snapshot.
    let (each, rows) = match value {
        ValueRef::List(_) => (OF_LIST, bytes - count),
        ValueRef::Hash(_) | ValueRef::Stream(_) => (OF_HASH, bytes - 3 * count),
        ValueRef::Sorted(_) if count > RANKED_ONCE.0 || bytes > RANKED_ONCE.1 => {
            (OF_SORTED, 2 * bytes)
        }
        ValueRef::Sorted(_) => (OF_SORTED, bytes),
        _ => (OF_SET, bytes),
    };
    let as_tree = FIRST_ROOT + count * each + bytes + bytes / 4;
    if let ValueRef::Stream(stream) = value {
        let entries = stream.len() as u64;
        return (
            as_tree,
            (count - entries) * OF_GROUP,
            2 * ROOT + rows - 8 * entries,
        );
    }
    if let Some(deadlines) = value.deadlines().map(|it| it.by_field()) {
        return (
            as_tree + 2 * FIRST_ROOT + of_deadlines(deadlines.len()),
            0,
            5 * ROOT + rows + deadlines.bytes(),
        );
    }
    let packed = match FRONT + rows {
        page @ ..=IN_ROW => page,
        page if page <= PAGE => page + SPILL,
        page => page + SPILL + ROOT,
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

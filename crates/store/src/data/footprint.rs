//! An estimate of the memory that a key takes, for the memory limit.
//!
//! It decides which writes are refused, so it depends only on the content: not on a value's form, the allocator or the
//! build. The numbers are part of the feature level. [Measurements](super::measured) correct its sum.

pub(crate) mod earlier;

use super::keyspace::Entry;
use super::value::{LENGTH, LONG_OVERHEAD, ValueRef};
use earlier::Earlier;

/// A key's row without its key and value, and its marker.
const KEY: u64 = 22;

/// A deadline in that row, and its row in the schedule without the key.
const DEADLINE: u64 = 18;

/// The longest key and string that count as a part of their leaf, and what a longer one leaves there.
const KEY_IN_LEAF: u64 = 80;
const STRING_IN_LEAF: u64 = 128;
const SPILL: u64 = 24;

/// The front of a collection's page, and the most bytes of its rows. A larger collection is a tree.
const FRONT: u64 = 16;
const PAGE: u64 = 4000;

/// The root of a tree.
const ROOT: u64 = 192;

/// A long element in a tree, without its bytes.
const SPILLED: u64 = 56;

/// A sorted set with more members or bytes has each member in two trees.
const RANKED_ONCE: (u64, u64) = (128, 10_000);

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

/// The bytes that an entry counts as.
#[inline(always)]
pub(crate) fn of_entry(entry: &Entry<'_>) -> u64 {
    let value = match entry.value.text() {
        Some(text) => of_string(text.len() as u64, STRING_IN_LEAF),
        None => of_collection(&entry.value),
    };
    with_key(entry, value)
}

/// The same, from its value's bytes in the key's row and elsewhere.
#[inline(always)]
fn with_key(entry: &Entry<'_>, (in_row, apart): (u64, u64)) -> u64 {
    let (key, long_key) = of_string(entry.key.len() as u64, KEY_IN_LEAF);
    let row = KEY + key + u64::from(entry.expires != 0) * (DEADLINE + key) + in_row;
    // A spilled key and a spilled value are held by one more allocation.
    let pair = u64::from(long_key > 0 && apart > 0) * SPILL;
    // A row counts a quarter more, for its leaf's size class and the nodes above it.
    row + row / 4 + long_key + apart + pair
}

/// A string's bytes in its leaf, and elsewhere.
#[inline]
fn of_string(bytes: u64, longest: u64) -> (u64, u64) {
    match bytes {
        _ if bytes <= longest => (bytes, 0),
        // The header of these is a third of the usual one.
        _ if bytes < 256 => (SPILL, allocation(bytes - 16)),
        _ => (SPILL, allocation(bytes)),
    }
}

/// The same for a collection.
fn of_collection(value: &ValueRef<'_>) -> (u64, u64) {
    let (count, bytes) = (value.len() as u64, value.bytes());
    let is_ranked_twice = count > RANKED_ONCE.0 || bytes > RANKED_ONCE.1;
    let apart = match value {
        ValueRef::Stream(_) => 2 * ROOT + in_trees(1, count, bytes),
        ValueRef::Sorted(_) if is_ranked_twice => 2 * ROOT + in_trees(2, count, bytes),
        _ if FRONT + bytes <= STRING_IN_LEAF => return (FRONT + bytes, 0),
        _ if bytes <= PAGE => SPILL + allocation(FRONT + bytes),
        // The value's bytes include those of its deadlines once, and the schedule has them again.
        _ if let Some(deadlines) = value.deadlines().map(|it| it.by_field()) => {
            3 * ROOT
                + in_trees(
                    1,
                    count + 2 * deadlines.len() as u64,
                    bytes + deadlines.bytes(),
                )
        }
        _ => ROOT + in_trees(1, count, bytes),
    };
    (SPILL, apart)
}

/// The memory of `count` elements in each of `trees`, from their bytes in a snapshot. Short elements take half as much again
/// in each tree. Long ones exist once, in allocations with size classes.
fn in_trees(trees: u64, count: u64, bytes: u64) -> u64 {
    (trees * (bytes + bytes / 2)).min(bytes + bytes / 4 + trees * count * SPILLED)
}

/// The most bytes of so many pending entries of a consumer. Each has two rows.
pub(crate) fn of_pending(count: usize, group: &[u8], consumer: &[u8]) -> u64 {
    const ID_AND_TIME: usize = 40;
    let bytes = (group.len() + consumer.len() + ID_AND_TIME) as u64;
    2 * count as u64 * (SPILLED + bytes + bytes / 4)
}

/// The same for the deadlines of so many fields.
pub(crate) fn of_deadlines(count: usize) -> u64 {
    const OF_FIELD: u64 = 108;
    count as u64 * OF_FIELD
}

/// The type of a collection that a command builds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Collection {
    List,
    Set,
    Sorted,
}

/// The estimate of a state: this module's, unless the state is below level 7.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Estimate(pub(crate) Option<Earlier>);

impl Estimate {
    /// The bytes that an entry counts as.
    pub(crate) fn of(self, entry: &Entry<'_>) -> u64 {
        (self.0).map_or_else(|| of_entry(entry), |earlier| earlier.of_entry(entry))
    }

    /// The same for COPY, which counts more at level 4.
    pub(crate) fn of_copy(self, entry: &Entry<'_>) -> u64 {
        (self.0).map_or_else(|| of_entry(entry), |earlier| earlier.of_copy(entry))
    }

    /// The bytes of new elements with these lengths.
    pub(crate) fn of_elements(self, of: Collection, lengths: impl Iterator<Item = usize>) -> u64 {
        let of_element = |length: usize| match (self.0, of) {
            (Some(earlier), _) => earlier.of_element(of, length as u64),
            (None, Collection::Sorted) => {
                in_trees(2, 1, (LENGTH + size_of::<f64>() + length) as u64)
            }
            (None, _) => in_trees(1, 1, (LENGTH + length) as u64),
        };
        lengths.map(of_element).sum()
    }
}

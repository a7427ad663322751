//! An estimate of the memory that a key takes, for the memory limit.
//!
//! It decides which writes are refused, so it depends only on the content: not on a value's form, the
//! allocator or the build. The numbers are part of feature level 3.

use super::keyspace::Entry;
use super::value::Value;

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
    let size = bytes + HEADER;
    size.next_multiple_of((size.next_power_of_two() / 8).clamp(16, 64 << 10))
}

fn of_string(bytes: u64) -> u64 {
    if bytes > IN_PLACE {
        allocation(bytes)
    } else {
        0
    }
}

/// The bytes that an entry counts as.
#[inline]
pub(crate) fn footprint(entry: &Entry) -> u64 {
    let key = match of_string(entry.key.len() as u64) {
        0 => KEY,
        bytes => KEY + POINTER + bytes,
    };
    let deadline = if entry.expires == 0 { 0 } else { DEADLINE };
    key + deadline + of_value(&entry.value)
}

fn of_value(value: &Value) -> u64 {
    /// The root of a tree.
    const ROOT: u64 = 160;
    let each = match value {
        Value::String(bytes) => return of_string(bytes.len() as u64),
        Value::Chunked(chunked) => return of_string(chunked.len() as u64),
        Value::List(_) => OF_LIST,
        Value::Set(_) => OF_SET,
        Value::Hash(_) | Value::Stream(_) => OF_HASH,
        Value::Sorted(_) => OF_SORTED,
    };
    let (count, bytes) = (value.len() as u64, value.bytes());
    let deadlines = value.deadlines().map_or(0, |it| it.by_field().len()) as u64;
    if count <= FEW && bytes <= FEW_BYTES && deadlines == 0 && !matches!(value, Value::Stream(_)) {
        return allocation(bytes);
    }
    let trees = if deadlines == 0 { ROOT } else { 3 * ROOT };
    trees + count * each + deadlines * 2 * DEADLINE + bytes + bytes / 4
}

/// What [`footprint`] leaves out: the consumer groups of a stream.
#[inline]
pub(crate) fn of_groups(entry: &Entry) -> u64 {
    match &entry.value {
        Value::Stream(stream) => (stream.parts().len() - stream.len()) as u64 * OF_GROUP,
        _ => 0,
    }
}

/// The bytes of new elements, each of which takes `each` besides its length.
pub(crate) fn of_elements(each: u64, lengths: impl Iterator<Item = usize>) -> u64 {
    lengths.map(|it| each + it as u64 + it as u64 / 4).sum()
}

/// The same for so many pending entries of a consumer.
pub(crate) fn of_pending(count: usize, group: &[u8], consumer: &[u8]) -> u64 {
    const ID_AND_TIME: usize = 40;
    let part = std::iter::once(group.len() + consumer.len() + ID_AND_TIME);
    2 * count as u64 * of_elements(OF_GROUP, part)
}

/// The same for the deadlines of so many fields.
pub(crate) fn of_deadlines(count: usize) -> u64 {
    count as u64 * 2 * DEADLINE
}

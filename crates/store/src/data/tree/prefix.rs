//! What the names in a leaf have in common, for formats with [`Row::HAS_PREFIX`]. The leaf stores that once, in front of its page.
//!
//! ```text
//! length of the prefix (1) | prefix | page
//! ```
//!
//! A row starts with the length of the rest of its name, and that rest. A spilled name stays whole, and has the prefix too.

use std::cmp::Ordering;

use super::index::is_same;
use super::page::Preamble;
use super::{Raw, Row};

/// The length in a row whose name is spilled.
pub(crate) const SPILLED_NAME: u8 = u8::MAX;

impl<T: Row> Preamble for T {
    #[inline(always)]
    fn length(block: &[u8]) -> usize {
        match T::HAS_PREFIX {
            true => 1 + block.first().map_or(0, |length| usize::from(*length)),
            false => 0,
        }
    }
}

/// The number of bytes with which both start.
pub(super) fn shared_length(one: &[u8], other: &[u8]) -> usize {
    let pairs = one.iter().zip(other);
    pairs.take_while(|(one, other)| one == other).count()
}

/// The bytes behind a prefix, if they start with it.
#[inline(always)]
pub(super) fn behind<'a>(prefix: &[u8], bytes: &'a [u8]) -> Option<&'a [u8]> {
    let (start, rest) = bytes.split_at_checked(prefix.len())?;
    is_same(start, prefix).then_some(rest)
}

/// Takes so many bytes from the start of a row's name.
#[inline(always)]
pub(super) fn cut(row: &mut [u8], length: usize) -> &[u8] {
    if length == 0 || row[0] == SPILLED_NAME {
        return row;
    }
    row[length] = row[0] - length as u8;
    &row[length..]
}

/// Appends a row with its whole name.
pub(super) fn put_whole<S>(raw: &Raw<'_, S>, out: &mut Vec<u8>) {
    match raw.bytes[0] {
        SPILLED_NAME => out.push(SPILLED_NAME),
        length => {
            out.push(length + raw.prefix.len() as u8);
            out.extend_from_slice(raw.prefix);
        }
    }
    out.extend_from_slice(&raw.bytes[1..]);
}

/// Whether a row has this whole name.
#[inline(always)]
pub(super) fn has_name<T: Row>(raw: Raw<'_, T::Spill>, name: &[u8]) -> bool {
    behind(raw.prefix, name).is_some_and(|rest| *T::name(raw) == *rest)
}

/// The order of the whole names of two rows, which may be in different leaves.
pub(super) fn order_of_names<T: Row>(one: Raw<'_, T::Spill>, other: Raw<'_, T::Spill>) -> Ordering {
    let names = [T::name(one), T::name(other)];
    match one.prefix == other.prefix {
        true => names[0].cmp(&names[1]),
        false => (one.prefix.iter().chain(&*names[0])).cmp(other.prefix.iter().chain(&*names[1])),
    }
}

//! The bytes that data take in their present form, with the allocator's size classes.
//!
//! These sums depend on the order of the changes and on the build, so replicas differ in them. They reach the state
//! only through [the log](super::measured). What a snapshot has copied doesn't count, and what COPY has shared counts
//! for each key, as it does after a restart.

use super::tree::size_class;

/// Data that know their allocations, in time that doesn't grow with them.
pub(crate) trait Allocated {
    /// The bytes of those, without the value itself. Defragmentation doesn't change this number.
    fn allocated(&self) -> usize;
}

impl Allocated for () {
    fn allocated(&self) -> usize {
        0
    }
}

/// The memory that an allocation of so many bytes takes.
#[inline]
pub(crate) fn rounded(bytes: usize) -> usize {
    /// A larger allocation has no size class, and takes whole slices.
    const LARGEST_CLASS: usize = 512 << 10;
    const SLICE: usize = 64 << 10;
    if bytes > LARGEST_CLASS {
        bytes.next_multiple_of(SLICE)
    } else {
        size_class(bytes)
    }
}

/// The same for a value behind a reference count.
pub(crate) const fn of_shared<T>() -> usize {
    size_class(size_of::<usize>() + size_of::<T>())
}

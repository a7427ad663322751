//! The values of keys: strings, lists, hashes, sets, sorted sets and streams. Clones share
//! their elements, so a clone of the largest value costs as little as one of the smallest.
//!
//! Each has a digest of its content that follows every change in time that doesn't grow with it.

mod chunked;
mod deadlines;
mod form;
mod hash;
mod list;

mod set;
mod short;
mod sorted;
mod stream;

use std::hash::Hasher;
use std::sync::LazyLock;

use siphasher::sip::SipHasher13;
use twox_hash::XxHash3_64;

use super::allocated::Allocated;
use super::defrag::{Pass, Relocate};
use super::tree::{Purpose, Row, Seen, SortKey, TOGETHER, Together, prefetch, prefetch_bytes};

use form::FormRef;

pub(crate) use chunked::{CHUNK, Chunked, Joined, Text};
pub(crate) use deadlines::DeadlinesRef;
pub(crate) use form::{Rows, Source};
pub(crate) use hash::{Earlier, Hash, HashRef};
pub(crate) use list::{End, List, ListRef};
pub(crate) use set::{Set, SetRef};
pub(crate) use short::{LONG_OVERHEAD, SharedOp, ShortBytes};
pub(crate) use sorted::{Rank, Score, Sorted, SortedRef};
pub(crate) use stream::{Consumer, Group, Head, Id, Part, Pending, Stream, Subject, read};

/// A string or an element.
pub(crate) type Bytes = ShortBytes;

/// Bytes in front of each part of a snapshot that has a length of its own.
pub(crate) const LENGTH: usize = size_of::<u32>();

const TYPES: [&str; 6] = ["string", "list", "hash", "set", "zset", "stream"];

/// Most bytes of a collection that is a part of its key's row.
const PACKED_BYTES: usize = 112;

/// The same for a string. An allocation of its own and the pointer to that would add a third to it.
pub(crate) const STRING_IN_ROW: usize = 128;

/// A value.
#[derive(Clone, Debug)]
pub(crate) enum Value {
    String(Bytes),
    /// Clients see it as a string.
    Chunked(Chunked),
    List(List),
    Hash(Hash),
    Set(Set),
    Sorted(Sorted),
    Stream(Stream),
}

/// A value for reading. A short one may be a part of its key's row.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum ValueRef<'a> {
    /// With its allocation, if it has one.
    String(&'a [u8], Option<&'a Bytes>),
    Chunked(&'a Chunked),
    List(ListRef<'a>),
    Hash(HashRef<'a>),
    Set(SetRef<'a>),
    Sorted(SortedRef<'a>),
    Stream(&'a Stream),
}

/// A type of collections.
pub(crate) trait Kind: Default {
    type Ref<'a>;
    fn of(value: ValueRef<'_>) -> Option<Self::Ref<'_>>;
    fn of_mut(value: &mut Value) -> Option<&mut Self>;
    fn into_value(self) -> Value;
}

macro_rules! kinds {
    ($($kind:ident = $view:ty;)*) => {$(
        impl Kind for $kind {
            type Ref<'a> = $view;

            #[inline]
            fn of(value: ValueRef<'_>) -> Option<Self::Ref<'_>> {
                match value {
                    ValueRef::$kind(value) => Some(value),
                    _ => None,
                }
            }

            fn of_mut(value: &mut Value) -> Option<&mut $kind> {
                match value {
                    Value::$kind(value) => Some(value),
                    _ => None,
                }
            }

            fn into_value(self) -> Value {
                Value::$kind(self)
            }
        }
    )*};
}

kinds! {
    List = ListRef<'a>;
    Hash = HashRef<'a>;
    Set = SetRef<'a>;
    Sorted = SortedRef<'a>;
    Stream = &'a Stream;
}

macro_rules! views {
    ($($kind:ident = $view:ident;)*) => {$(
        impl $kind {
            #[inline]
            pub(crate) fn view(&self) -> $view<'_> {
                $view(self.0.view())
            }

            #[inline]
            pub(crate) fn len(&self) -> usize {
                self.view().len()
            }
        }

        impl $view<'_> {
            pub(crate) fn owned(self) -> $kind {
                $kind(self.0.owned())
            }

            #[inline]
            pub(crate) fn len(self) -> usize {
                self.0.rows().len()
            }
        }
    )*};
}

views! {
    List = ListRef;
    Hash = HashRef;
    Set = SetRef;
    Sorted = SortedRef;
}

impl Default for Value {
    #[inline]
    fn default() -> Value {
        Value::String(Bytes::default())
    }
}

impl PartialEq for Value {
    fn eq(&self, other: &Value) -> bool {
        self.view() == other.view()
    }
}

impl Allocated for Value {
    #[inline]
    fn allocated(&self) -> usize {
        match self {
            Value::String(bytes) => bytes.allocated(),
            Value::Chunked(chunked) => chunked.allocated(),
            Value::List(list) => list.0.allocated(),
            Value::Hash(hash) => hash.0.allocated(),
            Value::Set(set) => set.0.allocated(),
            Value::Sorted(sorted) => sorted.0.allocated(),
            Value::Stream(stream) => stream.allocated(),
        }
    }
}

impl Relocate for Value {
    fn relocate(&mut self, pass: &mut Pass) {
        match self {
            Value::String(bytes) => bytes.relocate(pass),
            Value::Chunked(chunked) => chunked.relocate(pass),
            Value::List(list) => list.0.relocate(pass),
            Value::Hash(hash) => hash.0.relocate(pass),
            Value::Set(set) => set.0.relocate(pass),
            Value::Sorted(sorted) => sorted.0.relocate(pass),
            Value::Stream(stream) => stream.relocate(pass),
        }
    }
}

impl Value {
    #[inline]
    pub(crate) fn view(&self) -> ValueRef<'_> {
        match self {
            Value::String(bytes) => ValueRef::String(bytes, Some(bytes)),
            Value::Chunked(chunked) => ValueRef::Chunked(chunked),
            Value::List(list) => ValueRef::List(list.view()),
            Value::Hash(hash) => ValueRef::Hash(hash.view()),
            Value::Set(set) => ValueRef::Set(set.view()),
            Value::Sorted(sorted) => ValueRef::Sorted(sorted.view()),
            Value::Stream(stream) => ValueRef::Stream(stream),
        }
    }

    /// As [`ValueRef::text`].
    pub(crate) fn text(&self) -> Option<Text<'_>> {
        self.view().text()
    }

    /// As [`ValueRef::len`].
    pub(crate) fn len(&self) -> usize {
        self.view().len()
    }

    /// Starts to load its first allocation into the processor's cache.
    #[inline]
    pub(crate) fn prefetch(&self) {
        match self {
            Value::String(bytes) => prefetch_bytes(bytes),
            collection => collection.prefetch_collection(),
        }
    }

    #[inline(never)]
    fn prefetch_collection(&self) {
        match self {
            Value::String(_) | Value::Chunked(_) => {}
            Value::List(list) => list.0.prefetch(),
            Value::Hash(hash) => hash.0.prefetch(),
            Value::Set(set) => set.0.prefetch(),
            Value::Sorted(sorted) => sorted.0.prefetch(),
            Value::Stream(stream) => prefetch(stream.parts()),
        }
    }
}

impl<'a> ValueRef<'a> {
    /// A string without an allocation of its own.
    #[inline]
    pub(crate) fn of(string: &'a [u8]) -> ValueRef<'a> {
        ValueRef::String(string, None)
    }

    /// A clone. It copies some kilobytes at most of a stored value.
    pub(crate) fn owned(self) -> Value {
        match self {
            ValueRef::String(bytes, own) => {
                Value::String(own.map_or_else(|| bytes.into(), Bytes::clone))
            }
            ValueRef::Chunked(chunked) => Value::Chunked(chunked.clone()),
            ValueRef::List(list) => Value::List(list.owned()),
            ValueRef::Hash(hash) => Value::Hash(hash.owned()),
            ValueRef::Set(set) => Value::Set(set.owned()),
            ValueRef::Sorted(sorted) => Value::Sorted(sorted.owned()),
            ValueRef::Stream(stream) => Value::Stream(stream.clone()),
        }
    }

    /// Whether it is a list, hash, set or sorted set in its large form.
    pub(crate) fn is_tree(self) -> bool {
        match self {
            ValueRef::List(list) => list.0.small().is_none(),
            ValueRef::Hash(hash) => hash.0.small().is_none(),
            ValueRef::Set(set) => set.0.small().is_none(),
            ValueRef::Sorted(sorted) => sorted.0.small().is_none(),
            ValueRef::String(..) | ValueRef::Chunked(_) | ValueRef::Stream(_) => false,
        }
    }

    /// A number for its type and all its bytes, if its key's row has room for them.
    #[inline(always)]
    pub(super) fn packed(self) -> Option<(u8, &'a [u8])> {
        let (kind, bytes) = match self {
            ValueRef::String(bytes, _) => {
                return (bytes.len() <= STRING_IN_ROW).then_some((0, bytes));
            }
            ValueRef::List(list) => (1, list.0.small()?),
            ValueRef::Hash(hash) => (2, hash.0.small()?),
            ValueRef::Set(set) => (3, set.0.small()?),
            ValueRef::Sorted(sorted) => (4, sorted.0.small()?),
            ValueRef::Chunked(_) | ValueRef::Stream(_) => return None,
        };
        (bytes.len() <= PACKED_BYTES).then_some((kind, bytes))
    }

    #[inline(always)]
    pub(super) fn unpacked(kind: u8, bytes: &'a [u8]) -> ValueRef<'a> {
        match kind {
            0 => ValueRef::of(bytes),
            1 => ValueRef::List(ListRef(FormRef::Small(bytes))),
            2 => ValueRef::Hash(HashRef(FormRef::Small(bytes))),
            3 => ValueRef::Set(SetRef(FormRef::Small(bytes))),
            _ => ValueRef::Sorted(SortedRef(FormRef::Small(bytes))),
        }
    }

    /// Its bytes, if it is a string.
    #[inline]
    pub(crate) fn text(self) -> Option<Text<'a>> {
        match self {
            ValueRef::String(bytes, _) => Some(Text::Whole(bytes)),
            ValueRef::Chunked(chunked) => Some(Text::Chunked(chunked)),
            _ => None,
        }
    }

    #[inline]
    fn type_index(self) -> usize {
        match self {
            ValueRef::String(..) | ValueRef::Chunked(_) => 0,
            ValueRef::List(_) => 1,
            ValueRef::Hash(_) => 2,
            ValueRef::Set(_) => 3,
            ValueRef::Sorted(_) => 4,
            ValueRef::Stream(_) => 5,
        }
    }

    /// The name of its type, as TYPE answers it.
    pub(crate) fn type_name(self) -> &'static str {
        TYPES[self.type_index()]
    }

    /// The XXH3 of that.
    #[inline]
    pub(super) fn type_hash(self) -> u64 {
        static HASHES: LazyLock<[u64; 6]> =
            LazyLock::new(|| TYPES.map(|name| XxHash3_64::oneshot(name.as_bytes())));
        HASHES[self.type_index()]
    }

    /// Number of its elements; of a string 1.
    #[inline]
    pub(crate) fn len(self) -> usize {
        match self {
            ValueRef::String(..) | ValueRef::Chunked(_) => 1,
            ValueRef::List(list) => list.len(),
            ValueRef::Hash(hash) => hash.len(),
            ValueRef::Set(set) => set.len(),
            ValueRef::Sorted(sorted) => sorted.len(),
            ValueRef::Stream(stream) => stream.parts().len(),
        }
    }

    /// How many bytes its string or its elements have in a snapshot.
    #[inline]
    pub(crate) fn bytes(self) -> u64 {
        match self {
            ValueRef::String(bytes, _) => bytes.len() as u64,
            ValueRef::Chunked(chunked) => (chunked.len() + LENGTH * chunked.count()) as u64,
            ValueRef::List(list) => list.elements().bytes(),
            ValueRef::Hash(hash) => hash.bytes(),
            ValueRef::Set(set) => set.members().bytes(),
            ValueRef::Sorted(sorted) => sorted.members().bytes(),
            ValueRef::Stream(stream) => stream.parts().bytes(),
        }
    }

    /// The deadlines of its fields, if it is a hash that has some.
    #[inline]
    pub(crate) fn deadlines(self) -> Option<DeadlinesRef<'a>> {
        Hash::of(self)?.deadlines()
    }

    /// Loads up to `TOGETHER` fields or members of a large collection.
    pub(crate) fn prefetch_elements<'n>(
        self,
        names: impl Iterator<Item = &'n [u8]>,
        purpose: Purpose,
    ) {
        match self {
            ValueRef::Hash(hash) => _ = prefetch_names(hash.fields(), names, purpose),
            ValueRef::Set(set) => _ = prefetch_names(set.members(), names, purpose),
            ValueRef::Sorted(sorted) => sorted.prefetch_members(names, purpose),
            _ => {}
        }
    }

    /// These fields or members in turn. In a large collection, those that follow are loaded together.
    pub(crate) fn prefetching<'n>(
        value: Option<Self>,
        names: &[&'n [u8]],
    ) -> impl Iterator<Item = &'n [u8]> {
        names.chunks(TOGETHER).flat_map(move |names| {
            if let Some(value) = value.filter(|_| names.len() > 1) {
                value.prefetch_elements(names.iter().copied(), Purpose::Read);
            }
            names.iter().copied()
        })
    }

    /// The digest of its content.
    #[inline]
    pub(crate) fn digest(self) -> u64 {
        match self {
            ValueRef::String(bytes, _) => hash_of(bytes),
            ValueRef::Chunked(chunked) => chunked.digest(),
            ValueRef::List(list) => list.0.digest(),
            ValueRef::Hash(hash) => hash.0.digest(),
            ValueRef::Set(set) => set.0.digest(),
            ValueRef::Sorted(sorted) => sorted.0.digest(),
            ValueRef::Stream(stream) => stream.digest(),
        }
    }
}

/// Prefetches in rows that are sorted [`by_name`], if they are many. Returns the rows that it has seen.
fn prefetch_names<'r, 'a, T: Row>(
    rows: Rows<'r, T>,
    names: impl Iterator<Item = &'a [u8]>,
    purpose: Purpose,
) -> Option<Seen<'r, T>> {
    let tree = match rows {
        Rows::Tree(tree) if !tree.is_cached() => tree,
        _ => return None,
    };
    Some(tree.prefetch(&names.map(by_name).collect::<Together<_>>(), purpose))
}

/// The key of a field or a member. Rows that are sorted by a hash can be scanned by a cursor that is a number, while
/// names come and go.
#[inline]
pub(crate) fn by_name(name: &[u8]) -> SortKey<'_> {
    SortKey::new(hash_of(name), name)
}

/// The key is fixed, since all replicas have to agree.
pub(crate) fn hash_of(bytes: &[u8]) -> u64 {
    SipHasher13::new().hash(bytes)
}

/// The hash of two parts, the first of which is a number.
pub(crate) fn hash_pair(first: u64, second: &[u8]) -> u64 {
    let mut hasher = SipHasher13::new();
    hasher.write_u64(first);
    hasher.hash(second)
}

#[cfg(test)]
mod tests;

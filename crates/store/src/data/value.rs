//! The values of keys: strings, lists, hashes, sets, sorted sets and streams. Clones share
//! their elements, so a clone of the largest value costs as little as one of the smallest.
//!
//! Each has a digest of its content that follows every change in time that doesn't grow with it.

mod chunked;
mod deadlines;
mod hash;
mod list;
mod packed;
mod set;
mod short;
mod sorted;
mod stream;

use std::hash::Hasher;

use siphasher::sip::SipHasher13;

use super::tree::{Item, Key, SortKey, TOGETHER, Together, prefetch, prefetch_bytes};

use packed::Cells;

pub(crate) use chunked::{CHUNK, Chunked, Text};
pub(crate) use deadlines::{Deadline, Deadlines};
pub(crate) use hash::Hash;
pub(crate) use list::{End, List};
pub(crate) use packed::{Row, Rows};
pub(crate) use set::Set;
pub(crate) use short::{SharedBytes, SharedOp, ShortBytes};
pub(crate) use sorted::{Rank, Score, Sorted};
pub(crate) use stream::{Consumer, Group, Head, Id, Part, Pending, Stream, read};

/// A string or an element.
pub(crate) type Bytes = ShortBytes;

/// Bytes in front of each part of a snapshot that has a length of its own.
pub(crate) const LENGTH: usize = size_of::<u32>();

/// A value.
#[derive(Clone, Debug, PartialEq)]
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

const _: () = assert!(
    size_of::<Value>() == size_of::<Bytes>(),
    "every key has one"
);

/// A type of collections.
pub(crate) trait Kind: Default {
    fn of(value: &Value) -> Option<&Self>;
    fn of_mut(value: &mut Value) -> Option<&mut Self>;
    fn into_value(self) -> Value;
}

macro_rules! kinds {
    ($($kind:ident = $type:ty;)*) => {$(
        impl Kind for $type {
            fn of(value: &Value) -> Option<&$type> {
                match value {
                    Value::$kind(value) => Some(value),
                    _ => None,
                }
            }

            fn of_mut(value: &mut Value) -> Option<&mut $type> {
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
    List = List;
    Hash = Hash;
    Set = Set;
    Sorted = Sorted;
    Stream = Stream;
}

impl Value {
    /// Its bytes, if it is a string.
    #[inline]
    pub(crate) fn text(&self) -> Option<Text<'_>> {
        match self {
            Value::String(bytes) => Some(Text::Whole(bytes)),
            Value::Chunked(chunked) => Some(Text::Chunked(chunked)),
            _ => None,
        }
    }

    /// The same in one piece, at the cost of [`Chunked::joined`].
    #[inline]
    pub(crate) fn string(&self) -> Option<&[u8]> {
        match self {
            Value::String(bytes) => Some(bytes),
            Value::Chunked(chunked) => Some(chunked.joined()),
            _ => None,
        }
    }

    /// The name of its type, as TYPE answers it.
    pub(crate) fn type_name(&self) -> &'static str {
        match self {
            Value::String(_) | Value::Chunked(_) => "string",
            Value::List(_) => "list",
            Value::Hash(_) => "hash",
            Value::Set(_) => "set",
            Value::Sorted(_) => "zset",
            Value::Stream(_) => "stream",
        }
    }

    /// Number of its elements; of a string 1.
    pub(crate) fn len(&self) -> usize {
        match self {
            Value::String(_) | Value::Chunked(_) => 1,
            Value::List(list) => list.len(),
            Value::Hash(hash) => hash.len(),
            Value::Set(set) => set.len(),
            Value::Sorted(sorted) => sorted.len(),
            Value::Stream(stream) => stream.parts().len(),
        }
    }

    /// How many bytes its string or its elements have in a snapshot.
    #[inline]
    pub(crate) fn bytes(&self) -> u64 {
        match self {
            Value::String(bytes) => bytes.len() as u64,
            Value::Chunked(chunked) => (chunked.len() + LENGTH * chunked.count()) as u64,
            Value::List(list) => list.elements().bytes(),
            Value::Hash(hash) => hash.bytes(),
            Value::Set(set) => set.members().bytes(),
            Value::Sorted(sorted) => sorted.bytes(),
            Value::Stream(stream) => stream.parts().bytes(),
        }
    }

    /// The deadlines of its fields, if it is a hash that has some.
    #[inline]
    pub(crate) fn deadlines(&self) -> Option<&Deadlines> {
        Hash::of(self)?.deadlines()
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

    /// Loads up to `TOGETHER` fields or members of a large collection, for commands that `write` or not.
    pub(crate) fn prefetch_elements<'a>(
        &self,
        names: impl Iterator<Item = &'a [u8]>,
        writes: bool,
    ) {
        match self {
            Value::Hash(hash) => _ = prefetch_names(hash.fields(), names, writes),
            Value::Set(set) => _ = prefetch_names(set.members(), names, writes),
            Value::Sorted(sorted) => sorted.prefetch_members(names, writes),
            _ => {}
        }
    }

    /// The digest of its content.
    pub(crate) fn digest(&self) -> u64 {
        match self {
            Value::String(bytes) => hash_of(bytes),
            Value::Chunked(chunked) => chunked.digest(),
            Value::List(list) => list.digest(),
            Value::Hash(hash) => hash.digest(),
            Value::Set(set) => set.digest(),
            Value::Sorted(sorted) => sorted.digest(),
            Value::Stream(stream) => stream.digest(),
        }
    }
}

/// Prefetches in rows that are sorted by [`Name`], if they are many. Returns the rows that it has seen.
fn prefetch_names<'r, 'a, T: Row<Key = Name>>(
    rows: Rows<'r, T>,
    names: impl Iterator<Item = &'a [u8]>,
    inserts: bool,
) -> Option<[Option<&'r T>; TOGETHER]> {
    let tree = match rows {
        Rows::Tree(tree) if !tree.is_cached() => tree,
        _ => return None,
    };
    let keys: Together<_> = names.map(|it| SortKey::new(hash_of(it), it)).collect();
    Some(tree.prefetch(&keys, inserts).items)
}

/// A name with its hash: a field of a hash, or a member of a set. Trees that are sorted by
/// the hash can be scanned by a cursor that is a number, while names come and go.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Name {
    pub(crate) hash: u64,
    pub(crate) bytes: ShortBytes,
}

impl Name {
    pub(crate) fn new(bytes: &[u8]) -> Name {
        Name {
            hash: hash_of(bytes),
            bytes: bytes.into(),
        }
    }
}

impl Key for Name {
    #[inline]
    fn sort_key(&self) -> SortKey<'_> {
        SortKey::new(self.hash, &self.bytes)
    }
}

impl Item for Name {
    type Key = Name;

    fn key(&self) -> &Name {
        self
    }

    fn bytes(&self) -> u64 {
        (LENGTH + self.bytes.len()) as u64
    }
}

impl Row for Name {
    type View<'a> = &'a [u8];
    const CELLS: usize = 1;

    fn view(&self) -> &[u8] {
        &self.bytes
    }

    fn own(view: &[u8]) -> Name {
        Name::new(view)
    }

    fn unpack<'a>(cells: &mut Cells<'a>) -> Option<&'a [u8]> {
        cells.next()
    }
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

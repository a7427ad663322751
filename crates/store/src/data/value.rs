//! The values of keys: strings, lists, hashes, sets, sorted sets and streams. Clones share
//! their elements, so a clone of the largest value costs as little as one of the smallest.
//!
//! Each has a digest of its content that follows every change in time that doesn't grow with it.

mod deadlines;
mod hash;
mod list;
mod packed;
mod set;
mod short;
mod sorted;
mod stream;

use std::cmp::Ordering;
use std::hash::Hasher;

use siphasher::sip::SipHasher13;

use super::tree::Item;

use packed::Cells;

pub(crate) use deadlines::{Deadline, Deadlines};
pub(crate) use hash::Hash;
pub(crate) use list::{End, List};
pub(crate) use packed::{Row, Rows};
pub(crate) use set::Set;
pub(crate) use short::{Probe, ShortBytes};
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

/// A type of values.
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
    String = Bytes;
    List = List;
    Hash = Hash;
    Set = Set;
    Sorted = Sorted;
    Stream = Stream;
}

impl Value {
    /// The name of its type, as TYPE answers it.
    pub(crate) fn type_name(&self) -> &'static str {
        match self {
            Value::String(_) => "string",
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
            Value::String(_) => 1,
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

    /// The digest of its content.
    pub(crate) fn digest(&self) -> u64 {
        match self {
            Value::String(bytes) => hash_of(bytes),
            Value::List(list) => list.digest(),
            Value::Hash(hash) => hash.digest(),
            Value::Set(set) => set.digest(),
            Value::Sorted(sorted) => sorted.digest(),
            Value::Stream(stream) => stream.digest(),
        }
    }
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

/// Compares a name with one that has this hash.
fn by_name(hash: u64, name: &[u8]) -> impl Fn(&Name) -> Ordering {
    move |known| known.hash.cmp(&hash).then_with(|| (*known.bytes).cmp(name))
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

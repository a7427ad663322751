//! An element's record in a snapshot, on its way into a value or only into that value's digest.

use super::{DEADLINE, MARK, name, number};
use crate::data::value::{
    Chunked, Earlier, End, Hash, LENGTH, List, Part, Score, Set, Sorted, Source, Stream, Value,
};
use crate::level;

const CUT_OFF: &str = "an element is cut off";

#[derive(Clone, Copy, Debug)]
pub(crate) enum Item<'a> {
    Chunk(&'a [u8]),
    Element(&'a [u8]),
    /// A field and its value.
    Field(&'a [u8], &'a [u8]),
    Deadline(u64, &'a [u8]),
    Member(&'a [u8]),
    Scored(&'a [u8], Score),
    Part {
        key: &'a [u8],
        value: &'a [u8],
        is_marked: bool,
    },
}

impl<'a> Item<'a> {
    /// Reads a record for a value of this type. Only a hash that `has_deadlines` takes those.
    #[inline]
    pub(super) fn read(
        value: &Value,
        record: &'a [u8],
        has_deadlines: bool,
    ) -> Result<Item<'a>, &'static str> {
        Ok(match value {
            Value::String(_) => return Err("a string has no elements"),
            Value::Chunked(_) => Item::Chunk(record),
            Value::List(_) => Item::Element(record),
            Value::Hash(_) if has_deadlines && let Some(rest) = record.strip_prefix(&DEADLINE) => {
                let (expires, field) = number(rest).ok_or("a deadline is cut off")?;
                Item::Deadline(expires, field)
            }
            Value::Hash(_) => {
                let (field, value) = name(record).ok_or(CUT_OFF)?;
                Item::Field(field, value)
            }
            Value::Set(_) => Item::Member(record),
            Value::Sorted(_) => {
                let (score, member) = record.split_first_chunk().ok_or(CUT_OFF)?;
                let score = Score::new(f64::from_le_bytes(*score)).ok_or("a score is no number")?;
                Item::Scored(member, score)
            }
            Value::Stream(_) => {
                let (&(mut length), rest) = record.split_first_chunk::<LENGTH>().ok_or(CUT_OFF)?;
                let is_marked = length[LENGTH - 1] & MARK != 0;
                length[LENGTH - 1] &= !MARK;
                let length = u32::from_le_bytes(length) as usize;
                let (key, value) = rest.split_at_checked(length).ok_or(CUT_OFF)?;
                if !Part::may_have(key) {
                    return Err("a stream has no such part");
                }
                Item::Part {
                    key,
                    value,
                    is_marked,
                }
            }
        })
    }

    /// Adds it to the value for which it was read.
    #[inline]
    pub(super) fn add_to(self, value: &mut Value) -> Result<(), &'static str> {
        let is_new = match (value, self) {
            (Value::Chunked(chunked), Item::Chunk(chunk)) => {
                return chunked.push(chunk).ok_or("a chunk doesn't fit its string");
            }
            (Value::List(list), Item::Element(element)) => {
                list.push_from(Source::Snapshot, End::Right, element);
                true
            }
            (Value::Hash(hash), Item::Field(field, value)) => {
                hash.set_from(Source::Snapshot, level::BATCHES, field, value) == Earlier::Missing
            }
            (Value::Hash(hash), Item::Deadline(expires, field)) => {
                if expires == 0
                    || hash.view().value(field).is_none()
                    || hash.view().deadline(field) != 0
                {
                    return Err("a deadline doesn't fit its hash");
                }
                hash.set_deadlines_from(Source::Snapshot, [field].into_iter(), expires);
                true
            }
            (Value::Set(set), Item::Member(member)) => set.add_from(Source::Snapshot, member),
            (Value::Sorted(sorted), Item::Scored(member, score)) => {
                sorted.set_from(Source::Snapshot, member, score).is_none()
            }
            (
                Value::Stream(stream),
                Item::Part {
                    key,
                    value,
                    is_marked,
                },
            ) => {
                if is_marked {
                    stream.set_marked(key, value)
                } else {
                    stream.set(key, value)
                }
            }
            _ => unreachable!("it was read for this value"),
        };
        is_new.ok_or("an element comes twice")
    }

    /// What it adds to its value's digest, as the element at this position.
    pub(crate) fn term(self, position: usize) -> u64 {
        match self {
            Item::Chunk(chunk) => Chunked::term(position, chunk),
            Item::Element(element) => List::term(position, element),
            Item::Field(field, value) => Hash::term(field, value),
            Item::Deadline(expires, field) => Hash::deadline_term(field, expires),
            Item::Member(member) => Set::term(member),
            Item::Scored(member, score) => Sorted::term(member, score),
            Item::Part { key, value, .. } => Stream::term(key, value),
        }
    }
}
